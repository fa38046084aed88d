// A clock that tests move by hand, so that no result depends on the speed of the machine.
'use strict';

const { performance } = require('node:perf_hooks');
const { setImmediate: nextTurn } = require('node:timers/promises');

// The pauses between attempts are this short, and pass by themselves. Hedge delays are longer.
const MAX_AUTOMATIC_MS = 200;

/** Lets the library react to what has happened so far. It does not wait for the network. */
async function settle() {
  for (let i = 0; i < 5; i++) await nextTurn();
}

/** Waits until a condition holds. */
async function until(condition) {
  const deadline = process.uptime() + 120;
  while (!condition()) {
    if (process.uptime() > deadline) throw new Error(`gave up waiting for ${condition}`);
    await nextTurn();
  }
}

/** Replaces the clocks and timers for one test. Returns a function that advances them. */
function useClock(t) {
  const [timers, monotonic, wall] = [new Set(), Math.ceil(performance.now()), Date.now()];
  let now = 0;
  const moveTo = (time) => {
    now = Math.max(now, time);
    for (const timer of [...timers].sort((a, b) => a.at - b.at)) {
      if (timer.at <= now && timers.delete(timer)) timer.callback();
    }
  };
  const replace = (object, name, replacement) => {
    const original = object[name];
    object[name] = replacement;
    return () => { object[name] = original; };
  };
  const restorers = [
    replace(performance, 'now', () => monotonic + now),
    replace(Date, 'now', () => wall + now),
    replace(global, 'clearTimeout', (timer) => timers.delete(timer)),
    replace(global, 'setTimeout', (callback, ms) => {
      const timer = { callback, at: now + ms, unref() {} };
      timers.add(timer);
      if (ms <= MAX_AUTOMATIC_MS) setImmediate(() => timers.has(timer) && moveTo(timer.at));
      return timer;
    }),
  ];
  t.after(() => restorers.forEach((restore) => restore()));
  return async (ms) => {
    await settle();
    moveTo(now + ms);
    await settle();
  };
}

module.exports = { settle, until, useClock };
