// Deadlines and cancellation. Every wait in the library ends with its scope.
'use strict';

const { performance } = require('node:perf_hooks');
const { AbortError, TimeoutError } = require('./errors.js');

const MAX_TIMER_MS = 2 ** 31 - 1;

/** @typedef {{closed: boolean, callbacks: Set<() => void>}} Lifetime A client runs the callbacks when it closes. */

/** @typedef {Set<(result?: boolean) => void>} Sleepers Each function ends a sleep with its argument. */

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
  #signal;
  #background;

  /**
   * @param {Lifetime} lifetime @param {number} timeout @param {AbortSignal} [signal]
   * @param {boolean} [background] The scope's timers do not keep the process running.
   */
  constructor(lifetime, timeout, signal, background) {
    if (signal !== undefined && typeof signal?.addEventListener !== 'function') {
      throw new TypeError('signal must be an AbortSignal');
    }
    this.#lifetime = lifetime;
    /** A monotonic time. */
    this.deadline = performance.now() + timeout;
    this.#signal = signal;
    this.#background = background;
  }

  get remaining() {
    return Math.max(this.deadline - performance.now(), 0);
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
   * @param {Sleepers} [sleepers] Holds a function that ends the sleep, for as long as it lasts.
   * @returns {Promise<boolean | undefined>} The argument of that function.
   */
  sleep(ms, sleepers) {
    const { remaining } = this;
    if (this.aborted || remaining < 1) return Promise.resolve(undefined);
    return new Promise((resolve) => {
      /** @param {boolean} [result] */
      const wake = (result) => {
        clearTimeout(timer);
        unsubscribe();
        sleepers?.delete(wake);
        resolve(result);
      };
      const timer = setTimeout(wake, Math.ceil(Math.min(ms, remaining, MAX_TIMER_MS)));
      if (this.#background) timer.unref();
      const unsubscribe = this.onAbort(wake);
      sleepers?.add(wake);
    });
  }

  /**
   * Waits for a promise, but throws if the scope ends first.
   * @template T @param {Promise<T>} promise
   */
  async race(promise) {
    /** @type {Sleepers} */
    const sleepers = new Set();
    let settled = false;
    const onSettled = () => {
      settled = true;
      for (const wake of sleepers) wake();
    };
    promise.then(onSettled, onSettled);
    while (!settled) {
      if (this.ended) throw this.error();
      await this.sleep(Infinity, sleepers);
    }
    return promise;
  }
}

/** Bounds the number of tasks that run at once. The others wait in order, and their deadlines bound the queue. */
class Semaphore {
  #size;
  #free;
  /** @type {Sleepers} */
  #sleepers = new Set();

  /** @param {number} size */
  constructor(size) {
    this.#size = this.#free = size;
  }

  /**
   * Admits fewer holders from now on. The current ones continue.
   * @param {number} size
   */
  shrink(size) {
    this.#free -= this.#size - size;
    this.#size = size;
  }

  tryAcquire() {
    if (this.#free <= 0) return false;
    this.#free--;
    return true;
  }

  /** @param {Scope} scope */
  async acquire(scope) {
    while (!this.tryAcquire()) {
      if (scope.ended) throw scope.error();
      if (await scope.sleep(Infinity, this.#sleepers)) return;
    }
  }

  /** Passes the slot straight to the first waiter, so that a newcomer cannot take it. */
  release() {
    const [wake] = this.#sleepers;
    if (wake && this.#free >= 0) wake(true);
    else this.#free++;
  }
}

module.exports = { Scope, Semaphore };
