'use strict';

const { randomUUID } = require('node:crypto');
const { performance } = require('node:perf_hooks');

const MAX_JUMP_MS = 1000;

/**
 * Returns a function that never underestimates the milliseconds since this call. It needs both clocks:
 * the monotonic one stops while the machine is suspended, and the wall clock can be set back.
 */
function stopwatch() {
  const monotonic = performance.now();
  const wall = Date.now();
  return () => Math.max(performance.now() - monotonic, Date.now() - wall);
}

/** Estimates the cluster's time from the monotonic clock, so that the local time may be wrong. */
class ClusterClock {
  #offset = 0;
  #wallOffset = Infinity;

  /**
   * @param {number} time A node's Unix time in milliseconds.
   * @param {number} [askedAt] The monotonic time of the request. With it, the reply only bounds a valid
   *   estimate, because it may have waited for a busy process.
   */
  set(time, askedAt) {
    const lowest = time - performance.now();
    const isBound = askedAt !== undefined && this.valid;
    this.#offset = isBound ? Math.min(Math.max(this.#offset, lowest), time - askedAt) : lowest;
    this.#wallOffset = Date.now() - performance.now();
  }

  invalidate() {
    this.#wallOffset = Infinity;
  }

  /** The monotonic clock stops while the machine is suspended, which shows as a jump of the wall clock. */
  get valid() {
    return Math.abs(Date.now() - performance.now() - this.#wallOffset) < MAX_JUMP_MS;
  }

  /** Returns the cluster's Unix time in milliseconds at a monotonic time, by default now. */
  time(monotonic = performance.now()) {
    return Math.floor(monotonic + this.#offset);
  }

  /** Returns a UUIDv7. */
  newId(time = this.time()) {
    const hex = time.toString(16).padStart(12, '0');
    return `${hex.slice(0, 8)}-${hex.slice(8)}-7${randomUUID().slice(15)}`;
  }
}

module.exports = { ClusterClock, stopwatch };
