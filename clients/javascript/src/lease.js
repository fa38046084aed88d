'use strict';

const { AbortError, expected, lastFailure, LeaseLostError } = require('./errors.js');

/** @typedef {import('./dispatcher.js').Dispatcher} Dispatcher */
/** @typedef {import('./request.js').Result} Result */
/**
 * @typedef {object} LeaseOptions
 * @property {import('./encoding.js').Duration} [ttl] How long the lease outlasts its last renewal; 15 s by default.
 * @property {number} [wait] Milliseconds after which no new attempt starts; unlimited by default.
 * @property {string} [label] Describes the holder to others.
 * @property {string} [bucket] The default is `leases`. It is created if necessary.
 * @property {AbortSignal} [signal] Ends the wait, and releases a lease that is granted too late. It has no
 *   effect once the lease is held.
 */

// Timers stop while the machine is suspended, so a holder reads the clocks at least this often.
const CHECK_INTERVAL_MS = 1000;

/**
 * The node cannot have granted the lease before the request was sent.
 * @param {Result} grant @returns {number}
 */
const timeLeft = (grant) => Math.max(grant.json.valid_for_ms - grant.sinceSent(), 0);

/** A lease that renews itself, and keeps the process running, until it is released or lost. */
class Lease {
  #dispatcher;
  #url;
  #controller = new AbortController();
  #grant;
  /** @type {NodeJS.Timeout | undefined} */
  #expiry;
  /** @type {unknown} */
  #renewalError;
  #renewals;

  /**
   * Use `Client.lease`.
   * @param {Dispatcher} dispatcher @param {string} url @param {Result} grant
   */
  constructor(dispatcher, url, grant) {
    /**
     * The fencing token, for the option `fence`. Later holders have greater tokens.
     * @type {string}
     */
    this.token = grant.json.token;
    this.#dispatcher = dispatcher;
    this.#url = `${url}&token=${this.token}`;
    this.#grant = grant;
    this.#watchExpiry();
    this.#renewals = this.#keepAlive().catch((cause) => this.#lose(cause));
  }

  /**
   * Aborts when the lease ends. The reason is a LeaseLostError unless it was released.
   * @returns {AbortSignal}
   */
  get signal() {
    // A blocked event loop delays the timer.
    if (timeLeft(this.#grant) === 0) this.#lose(this.#renewalError);
    return this.#controller.signal;
  }

  get held() {
    return !this.signal.aborted;
  }

  /** Ends the lease. If the cluster cannot be told, others must wait until the lease expires. */
  async release() {
    if (!this.held) return;
    this.#end(new AbortError('ABORTED', 'the lease was released'));
    await this.#renewals;
    const timeout = Math.min(timeLeft(this.#grant), this.#dispatcher.scope({}).remaining);
    await this.#call('DELETE', { timeout }).catch(expected);
  }

  /** @param {string} method @param {import('./options.js').CallOptions} options */
  #call(method, options) {
    const operation = method === 'PUT' ? 'lease.renew' : 'lease.release';
    return this.#dispatcher.call({ operation, kind: 'idempotent', urgent: true, method, url: this.#url }, options);
  }

  async #keepAlive() {
    const { signal } = this.#controller;
    const scope = this.#dispatcher.scope({ signal, timeout: Infinity });
    while (this.held) {
      const renewAt = timeLeft(this.#grant) * 2 / 3;
      do {
        await scope.sleep(Math.min(Math.max(timeLeft(this.#grant) - renewAt, 25), CHECK_INTERVAL_MS));
      } while (!scope.aborted && timeLeft(this.#grant) > renewAt);
      try {
        const grant = await this.#call('PUT', { signal, timeout: timeLeft(this.#grant) });
        if (this.held) [this.#grant, this.#renewalError] = [grant, undefined];
      } catch (caught) {
        const error = lastFailure(caught);
        if (error instanceof LeaseLostError || scope.aborted) throw error;
        this.#renewalError = error;
      }
    }
  }

  #watchExpiry() {
    if (!this.held) return;
    this.#expiry = setTimeout(() => this.#watchExpiry(), Math.min(timeLeft(this.#grant), CHECK_INTERVAL_MS));
  }

  /** @param {unknown} cause */
  #lose(cause) {
    this.#end(new LeaseLostError('LEASE_LOST', 'the lease could not be renewed', { cause }));
  }

  /** @param {Error} reason */
  #end(reason) {
    clearTimeout(this.#expiry);
    this.#controller.abort(reason);
  }
}

module.exports = { Lease, timeLeft };
