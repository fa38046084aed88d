// Runs calls: discovery first, and then attempts until the rules in retry.js or the scope end them.
'use strict';

const { stopwatch } = require('./clock.js');
const { expected } = require('./errors.js');
const { withParameter } = require('./options.js');
const { Attempts, attemptTimeout, backoff, isRefusal } = require('./retry.js');
const { Scope, Semaphore } = require('./scope.js');
const { sessionState } = require('./session.js');

/** @typedef {import('./endpoint.js').Endpoint} Endpoint */
/** @typedef {import('./options.js').CallOptions} CallOptions */
/**
 * @typedef {object} Policy
 * @property {import('./retry.js').Kind} kind
 * @property {boolean} [bulk] The request may take much longer than one for a single item.
 * @property {boolean} [urgent] The request waits neither for other calls nor for the clock.
 * @property {boolean} [frequent] A request of kind `once` is too frequent to get a new connection.
 * @property {() => string} [lateQuery] Returns more of the URL, once, just before the first attempt.
 */
/** @typedef {import('./endpoint.js').Message & Policy} Request */
/** @typedef {import('./endpoint.js').Reply & {sinceSent: () => number, retried: boolean}} Result */

const MAX_ATTEMPT_MS = 60_000;
const MAX_CALLS_IN_FLIGHT = 128;

class Dispatcher {
  slots = new Semaphore(MAX_CALLS_IN_FLIGHT);
  #discovery = new Semaphore(1);
  #timeout;

  /** @param {import('./cluster.js').Cluster} cluster @param {number} timeout */
  constructor(cluster, timeout) {
    this.cluster = cluster;
    this.#timeout = timeout;
  }

  /** @param {CallOptions} options */
  scope({ timeout = this.#timeout, signal }) {
    return new Scope(this.cluster.lifetime, timeout, signal);
  }

  /**
   * @param {Request} request @param {CallOptions & import('./options.js').InSession} options
   * @returns {Promise<Result>}
   */
  async call(request, options, scope = this.scope(options)) {
    const attempts = new Attempts(request.kind);
    const session = options.session === undefined ? undefined : sessionState(options.session);
    const send = () => this.#send(request, scope, attempts, session);
    try {
      if (request.urgent) return await send();
      if (!this.cluster.clock.valid) await this.discover(scope);
      if (session) return await session.slots.run(scope, () => this.slots.run(scope, send));
      return await this.slots.run(scope, send);
    } catch (caught) {
      throw attempts.finalError(expected(caught));
    }
  }

  /**
   * @param {Request} request @param {Scope} scope @param {Attempts} attempts
   * @param {import('./session.js').SessionState} [session]
   */
  #send(request, scope, attempts, session) {
    const { kind } = request;
    const headers = { ...request.headers };
    /** @type {Request | undefined} */
    let message;
    return this.retry(request, scope, attempts, async (endpoint, timeout) => {
      message ??= { ...request, headers, url: request.url + (request.lateQuery?.() ?? '') };
      if (kind === 'identified' || kind === 'flagged') {
        attempts.requestId ??= this.cluster.clock.newId();
        headers['idempotency-key'] = attempts.requestId;
      }
      if (kind === 'flagged') headers['starling-attempt'] = attempts.maybeApplied ? 'retry' : 'first';
      // A stale connection would leave the outcome unknown, and this request cannot be repeated.
      if (kind === 'once' && !request.frequent) endpoint.closeIdleConnections();
      const observe = session?.attach(headers);
      const sinceSent = stopwatch();
      const { status, incoming, body, json } = await this.cluster.exchange(endpoint, message, scope, timeout);
      observe?.(incoming.headers);
      return { status, incoming, body, json, sinceSent, retried: attempts.maybeApplied };
    });
  }

  /**
   * Fetches the cluster's identity, time and nodes, unless they are known.
   * @param {Scope} scope @returns {Promise<void>}
   */
  discover(scope) {
    return this.#discovery.run(scope, async () => {
      if (this.cluster.clock.valid) return;
      const attempts = new Attempts('read');
      await this.retry({ kind: 'read' }, scope, attempts, (node, timeout) => this.cluster.refresh(node, scope, timeout))
        .catch((caught) => { throw attempts.finalError(expected(caught)); });
    });
  }

  /**
   * @template T
   * @param {Policy} policy @param {Scope} scope @param {Pick<Attempts, 'record'>} attempts
   * @param {(endpoint: Endpoint, timeout: number) => Promise<T>} attempt
   * @returns {Promise<T>}
   */
  async retry(policy, scope, attempts, attempt) {
    const { cluster } = this;
    /** @type {Endpoint[]} */
    let tried = [];
    let endpoint = cluster.pick(tried, policy.kind === 'once');
    let [pauses, timeouts, refusals, unable] = [0, 0, 0, false];
    while (!scope.ended) {
      const canFailOver = cluster.endpoints.length > 1 && policy.kind !== 'once';
      const timeout = canFailOver ? attemptTimeout(policy, scope.remaining, timeouts) : scope.remaining;
      let error;
      try {
        return await attempt(endpoint, Math.min(Math.ceil(timeout), MAX_ATTEMPT_MS));
      } catch (caught) {
        error = expected(caught);
      }

      const action = attempts.record(error);
      if (action === 'fail') throw error;
      if (action === 'await-quota') {
        await scope.sleep((Number(error.metadata.retry_after_ms) || 0) + backoff(pauses++, Math.random()));
        continue;
      }
      if (action === 'new-id' && !error.metadata.evicted) {
        cluster.clock.invalidate();
        await this.discover(scope);
      }
      if (['TIMEOUT', 'OUTCOME_UNKNOWN', 'QUORUM_NOT_REACHED'].includes(error.reason)) timeouts++;
      if (isRefusal(error)) refusals++;
      else if (action === 'each-node-once') unable = true;

      const roundIsOver = tried.push(endpoint) >= cluster.endpoints.length;
      if (roundIsOver) {
        if (unable || refusals === tried.length) throw error;
        tried = [];
        refusals = 0;
      }
      if (roundIsOver || action === 'back-off') await scope.sleep(backoff(pauses++, Math.random()));
      endpoint = cluster.pick(tried);
    }
    throw scope.error();
  }

  /**
   * Iterates over a paged list, and fetches each page when it is needed.
   * @template T
   * @param {string} url @param {CallOptions & import('./options.js').Paging} options
   * @param {string} list The name of the list in a page. @param {(entry: any) => T} convert
   * @returns {AsyncGenerator<T, void, undefined>}
   */
  async *pages(url, options, list, convert) {
    let left = options.limit ?? Infinity;
    let token;
    while (left > 0) {
      const sized = withParameter(url, 'limit', Math.min(left, options.pageSize ?? 1000));
      const scope = this.scope(options);
      /** @type {Request} */
      const request = { kind: 'read', bulk: true, method: 'GET', url: withParameter(sized, 'page_token', token) };
      const { json } = await this.call(request, options, scope);
      for (const entry of json[list].slice(0, left)) {
        if (scope.aborted) throw scope.error();
        yield convert(entry);
      }
      token = json.next_page_token;
      left = token ? left - json[list].length : 0;
    }
  }
}

module.exports = { Dispatcher };
