// Acquires leases, and releases those that are granted after their caller has given up.
'use strict';

const { bucketPath, keyUrl } = require('./encoding.js');
const { expected, lastFailure, LeaseHeldError, LeaseLostError, withCallerStack } = require('./errors.js');
const { Lease, timeLeft } = require('./lease.js');
const { checkOptions, withOptions } = require('./options.js');
const { Outcome } = require('./outcome.js');
const { backoff, isTransient } = require('./retry.js');

/** @typedef {import('./dispatcher.js').Dispatcher} Dispatcher */
/** @typedef {import('./request.js').Result} Result */

/** @param {string} name @param {string} bucket */
const leaseUrl = (name, bucket = 'leases') => keyUrl(`${bucketPath(bucket)}/leases`, [name, '']);

/** The requests of one acquisition. They have one key, by which nodes recognize a grant whose reply was lost. */
class Acquisition {
  outcome = new Outcome('idempotent');
  #dispatcher;
  #leaseUrl;
  /** @type {import('./request.js').Request} */
  #request;
  /** @type {Promise<Result> | undefined} The call that was still running when the caller gave up. */
  #orphan;

  /**
   * @param {Dispatcher} dispatcher @param {string} leaseUrl @param {string} url The former, with the options.
   * @param {boolean} waits Another request follows a refusal, and finds what an open attempt has obtained.
   */
  constructor(dispatcher, leaseUrl, url, waits) {
    this.#dispatcher = dispatcher;
    this.#leaseUrl = leaseUrl;
    const headers = { 'idempotency-key': dispatcher.cluster.clock.newId() };
    const awaitedRejection = waits ? undefined : 'LEASE_HELD';
    this.#request = { operation: 'lease.acquire', kind: 'idempotent', awaitedRejection, method: 'POST', url, headers };
  }

  /**
   * Asks once. An abort leaves a request that was sent running, because only its reply has the token
   * that releases the lease.
   * @param {import('./scope.js').Scope} abortable
   */
  async ask(abortable) {
    const unsent = new AbortController();
    let sent = false;
    const lateQuery = () => {
      sent = true;
      return '';
    };
    if (abortable.aborted) throw abortable.error();
    const unsubscribe = abortable.onAbort(() => sent || unsent.abort());
    const call = this.#dispatcher.call({ ...this.#request, lateQuery }, { signal: unsent.signal });
    try {
      const grant = await abortable.race(call);
      this.outcome.maybeApplied = true;
      if (abortable.aborted) throw abortable.error();
      return grant;
    } catch (caught) {
      const isOrphan = sent && abortable.aborted;
      if (isOrphan) this.#orphan = call;
      if (isOrphan || expected(caught).outcome === 'unknown') this.outcome.maybeApplied = true;
      throw abortable.aborted ? abortable.error() : caught;
    } finally {
      unsubscribe();
    }
  }

  /** Releases the lease if a request may have acquired it. If that fails too, the lease expires. */
  async cleanUp() {
    const dispatcher = this.#dispatcher;
    const scope = dispatcher.scope({});
    try {
      const grant = await this.#orphan?.catch((caught) => {
        if (lastFailure(caught) instanceof LeaseHeldError && caught.outcome === 'rejected') throw caught;
      }) ?? await dispatcher.call(this.#request, {}, scope);
      const url = `${this.#leaseUrl}&token=${grant.json.token}`;
      await dispatcher.call(
        { operation: 'lease.release', kind: 'idempotent', urgent: true, method: 'DELETE', url }, {});
    } catch {
      // The caller has its error already.
    }
  }
}

/** @param {Dispatcher} dispatcher @param {string} name @param {import('./lease.js').LeaseOptions} options */
async function acquire(dispatcher, name, options) {
  checkOptions(options, ['ttl', 'wait', 'label', 'bucket', 'signal']);
  const { ttl, label, signal, bucket, wait = Infinity } = options;
  const base = leaseUrl(name, bucket);
  const url = withOptions(base, { ttl, label }, ['ttl', 'label']);
  const waiting = dispatcher.scope({ signal, timeout: wait });
  const abortable = dispatcher.scope({ signal, timeout: Infinity });
  await dispatcher.discover(dispatcher.scope({ signal }))
    .catch((caught) => { throw Object.assign(expected(caught), { outcome: 'rejected' }); });
  const acquisition = new Acquisition(dispatcher, base, url, wait > 0);
  const { outcome } = acquisition;
  let round = 0;
  do {
    try {
      const grant = await acquisition.ask(abortable);
      if (timeLeft(grant) > 0) return new Lease(dispatcher, base, grant);
    } catch (caught) {
      const error = lastFailure(caught);
      outcome.remember(error);
      const contended = error instanceof LeaseHeldError || error instanceof LeaseLostError;
      if (!contended && !isTransient(error)) break;
    }
    await waiting.sleep(backoff(round++, Math.random()) / 2);
  } while (!waiting.ended);
  if (outcome.maybeApplied) dispatcher.track(() => acquisition.cleanUp());
  throw withCallerStack(outcome.finalError(waiting.error()));
}

module.exports = { acquire, leaseUrl };
