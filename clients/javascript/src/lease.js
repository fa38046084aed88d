'use strict';

const { bucketPath, keyUrl } = require('./encoding.js');
const { AbortError, expected, lastFailure, LeaseHeldError, LeaseLostError } = require('./errors.js');
const { checkOptions, withOptions } = require('./options.js');
const { Attempts, backoff, isTransient } = require('./retry.js');

/** @typedef {import('./dispatcher.js').Dispatcher} Dispatcher */
/** @typedef {import('./dispatcher.js').Result} Result */
/**
 * @typedef {object} LeaseOptions
 * @property {import('./encoding.js').Duration} [ttl] How long the lease outlasts its last renewal; 15 s by default.
 * @property {number} [wait] Milliseconds after which no new attempt starts; unlimited by default.
 * @property {string} [label] Describes the holder to others.
 * @property {string} [bucket] The default is `leases`. It is created if necessary.
 * @property {AbortSignal} [signal] Ends the wait. It has no effect once the lease is held.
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
    return this.#dispatcher.call({ kind: 'idempotent', urgent: true, method, url: this.#url }, options);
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

/** @param {Dispatcher} dispatcher @param {string} name @param {LeaseOptions} options */
async function acquire(dispatcher, name, options) {
  checkOptions(options, ['ttl', 'wait', 'label', 'bucket', 'signal']);
  const { ttl, label, signal, bucket = 'leases', wait = Infinity } = options;
  const leaseUrl = keyUrl(`${bucketPath(bucket)}/leases`, [name, '']);
  const url = withOptions(leaseUrl, { ttl, label }, ['ttl', 'label']);
  const waiting = dispatcher.scope({ signal, timeout: wait });
  const attempts = new Attempts('idempotent');
  // All attempts have one key, so that they recognize a lease that was granted in a lost reply.
  await dispatcher.discover(dispatcher.scope({ signal })).catch((error) => { throw attempts.finalError(error); });
  const headers = { 'idempotency-key': dispatcher.cluster.clock.newId() };
  let round = 0;
  do {
    try {
      const grant = await dispatcher.call({ kind: 'idempotent', method: 'POST', url, headers }, { signal });
      if (timeLeft(grant) > 0) return new Lease(dispatcher, leaseUrl, grant);
    } catch (caught) {
      const error = lastFailure(caught);
      attempts.maybeApplied ||= expected(caught).outcome === 'unknown';
      attempts.record(error);
      const contended = error instanceof LeaseHeldError || error instanceof LeaseLostError;
      if (!contended && !isTransient(error)) break;
    }
    await waiting.sleep(backoff(round++, Math.random()) / 2);
  } while (!waiting.ended);
  throw attempts.finalError(waiting.error());
}

module.exports = { acquire, Lease };
