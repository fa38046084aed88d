// Deadlines and cancellation. Every wait in the library ends with its scope.
'use strict';

const { performance } = require('node:perf_hooks');
const { AbortError, TimeoutError } = require('./errors.js');

const MAX_TIMER_MS = 2 ** 31 - 1;

/** @typedef {{closed: boolean, callbacks: Set<() => void>}} Lifetime A client runs the callbacks when it closes. */

/** @type {WeakMap<AbortSignal, {callbacks: Set<() => void>, listener: () => void}>} */
const subscriptions = new WeakMap();

/**
 * Calls that share a signal also share a listener, because Node warns about more than ten.
 * @param {AbortSignal} signal @param {() => void} callback
 */
function subscribe(signal, callback) {
  let subscription = subscriptions.get(signal);
  if (!subscription) {
    const callbacks = new Set();
    subscription = { callbacks, listener: () => callbacks.forEach((each) => each()) };
    subscriptions.set(signal, subscription);
  }
  const { callbacks, listener } = subscription;
  if (callbacks.size === 0) signal.addEventListener('abort', listener);
  callbacks.add(callback);
  return () => {
    callbacks.delete(callback);
    if (callbacks.size === 0) signal.removeEventListener('abort', listener);
  };
}

/** A scope ends at its deadline, when its signal aborts, or when the client closes. */
class Scope {
  #lifetime;
  #deadline;
  #signal;

  /** @param {Lifetime} lifetime @param {number} timeout @param {AbortSignal} [signal] */
  constructor(lifetime, timeout, signal) {
    if (signal !== undefined && typeof signal?.addEventListener !== 'function') {
      throw new TypeError('signal must be an AbortSignal');
    }
    this.#lifetime = lifetime;
    this.#deadline = performance.now() + timeout;
    this.#signal = signal;
  }

  get remaining() {
    return Math.max(this.#deadline - performance.now(), 0);
  }

  get aborted() {
    return this.#lifetime.closed || Boolean(this.#signal?.aborted);
  }

  get ended() {
    return this.aborted || this.remaining < 1;
  }

  /** Describes why the scope has ended. */
  error() {
    if (this.#lifetime.closed) return new AbortError('CLOSED', 'the client is closed');
    if (this.#signal?.aborted) return new AbortError('ABORTED', 'the call was aborted', { cause: this.#signal.reason });
    return new TimeoutError('TIMEOUT', 'the call timed out');
  }

  /** @param {() => void} callback @returns {() => void} Removes the callback. */
  onAbort(callback) {
    const unsubscribe = this.#signal && subscribe(this.#signal, callback);
    this.#lifetime.callbacks.add(callback);
    return () => {
      unsubscribe?.();
      this.#lifetime.callbacks.delete(callback);
    };
  }

  /**
   * Resolves after `ms`, or earlier if the scope ends.
   * @param {number} ms
   * @param {Set<() => void>} [sleepers] Holds a function that ends the sleep, for as long as it lasts.
   * @returns {Promise<void>}
   */
  sleep(ms, sleepers) {
    if (this.ended) return Promise.resolve();
    return new Promise((resolve) => {
      const wake = () => {
        clearTimeout(timer);
        unsubscribe();
        sleepers?.delete(wake);
        resolve();
      };
      const timer = setTimeout(wake, Math.ceil(Math.min(ms, this.remaining, MAX_TIMER_MS)));
      const unsubscribe = this.onAbort(wake);
      sleepers?.add(wake);
    });
  }
}

/** Bounds the number of tasks that run at once. The deadlines of the waiting tasks bound the queue. */
class Semaphore {
  #free;
  /** @type {Set<() => void>} */
  #sleepers = new Set();

  /** @param {number} size */
  constructor(size) {
    this.#free = size;
  }

  /** @template T @param {Scope} scope @param {() => Promise<T>} task */
  async run(scope, task) {
    while (this.#free === 0) {
      if (scope.ended) throw scope.error();
      await scope.sleep(Infinity, this.#sleepers);
    }
    this.#free--;
    try {
      return await task();
    } finally {
      this.#free++;
      const [wake] = this.#sleepers;
      wake?.();
    }
  }
}

module.exports = { Scope, Semaphore };
