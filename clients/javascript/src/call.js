// Runs the attempts of one call, which overlap while a node is silent.
'use strict';

const { performance } = require('node:perf_hooks');
const { setImmediate } = require('node:timers/promises');
const { bucketOf, callHook, publish } = require('./diagnostics.js');
const { StarlingError, TimeoutError } = require('./errors.js');
const { withParameter } = require('./options.js');
const { usePostForm } = require('./promises.js');
const { actionFor, blamesCredentials, hedgeDelay, MAX_ATTEMPT_MS, nodeTimeout } = require('./retry.js');
const { Route } = require('./route.js');

/** @typedef {import('./exchange.js').Reply} Reply */
/** @typedef {import('./route.js').Failure} Failure */
/** @typedef {Failure | {action: 'wait'} | undefined} Step What follows an attempt; nothing if the call is complete. */
/**
 * The side of an attempt that knows what the request means.
 * @typedef {object} Sending
 * @property {import('./exchange.js').Message} message
 * @property {(reply: Reply) => Step} succeed
 * @property {(failure: Failure) => Step} fail
 * @property {(sent: boolean) => void} abandon
 */
/**
 * One request, or the items of a batch. `median` is the median duration of recent attempts.
 * @typedef {{canSend: boolean, begin(median: number): Sending}} Work
 */
/**
 * @typedef {object} Attempt
 * @property {number} number
 * @property {import('./endpoint.js').Endpoint} endpoint
 * @property {import('./exchange.js').Exchange} exchange
 * @property {Sending} sending
 * @property {import('./credentials.js').Identity} identity
 * @property {import('./diagnostics.js').EndHook} [onEnd]
 */

const MAX_OPEN_ATTEMPTS = 4;
// A token function may return a new token each time, and the nodes may accept none of them.
const MAX_CREDENTIAL_RETRIES = 2;
const FINAL_SILENCE_MS = 1000;

class Call {
  #dispatcher;
  #cluster;
  #policy;
  #scope;
  #work;
  #route = new Route();
  /** @type {Attempt[]} Oldest first. */
  #open = [];
  /** @type {Attempt | undefined} */
  #latest;
  /** @type {{at: number, error: StarlingError} | undefined} The plan after a failure. */
  #retry;
  /** @type {string | undefined} The result of the application's token function. */
  #token;
  #credentialRetries = 0;
  /** @type {import('./scope.js').Sleepers} */
  #sleepers = new Set();

  /**
   * @param {import('./dispatcher.js').Dispatcher} dispatcher @param {import('./retry.js').Policy} policy
   * @param {import('./scope.js').Scope} scope @param {Work} work
   */
  constructor(dispatcher, policy, scope, work) {
    this.#dispatcher = dispatcher;
    this.#cluster = dispatcher.cluster;
    this.#policy = policy;
    this.#scope = scope;
    this.#work = work;
  }

  /**
   * Returns when the work is complete, and leaves no attempt open. Socket events only wake this loop, so
   * hooks run in the caller's async context.
   */
  async run() {
    const scope = this.#scope;
    const { credentials } = this.#cluster;
    try {
      if (credentials.hasTokenFunction) this.#token = await credentials.requestToken(scope);
      for (;;) {
        const ended = this.#takeEnded();
        if (ended) {
          const { result } = ended.exchange;
          const failure = result instanceof StarlingError
            ? await this.#failed(ended, result) : this.#succeeded(ended, /** @type {Reply} */ (result));
          if (!failure) return;
          if (failure.action !== 'wait') await this.#plan(ended, failure);
          continue;
        }
        if (scope.ended) throw this.#expire();
        const woken = await scope.sleep(this.#advance(), this.#sleepers);
        // Timers run before I/O. If this process was busy, a reply may be waiting already.
        if (!woken && !scope.aborted) await setImmediate();
      }
    } finally {
      while (this.#open.length > 0) this.#abandon(0, scope.ended ? scope.error().reason : 'ABANDONED');
    }
  }

  /** Removes an attempt that has a result. A success goes first, because an error could end the call. */
  #takeEnded() {
    let i = this.#open.findIndex(({ exchange: { result } }) => result && !(result instanceof StarlingError));
    if (i < 0) i = this.#open.findIndex(({ exchange }) => exchange.result);
    return i < 0 ? undefined : this.#open.splice(i, 1)[0];
  }

  /** Does what is due, and returns the milliseconds until more can be. */
  #advance() {
    const now = performance.now();
    if (this.#open.length === 0 && this.#retry?.at === Infinity) throw this.#retry.error;
    if (this.#open.length > 1 && this.#policy.kind === 'read') this.#keepOneResponse();
    if (this.#nextStart() <= now) this.#start();
    let next = this.#nextStart();
    for (const { endpoint, exchange } of this.#open) {
      const limit = exchange.progressAt + MAX_ATTEMPT_MS;
      if (limit <= now) exchange.fail(new TimeoutError('TIMEOUT', `${endpoint.origin} did not answer in time`));
      next = Math.min(next, limit);
    }
    return Math.max(next - now, 0);
  }

  /** Closes the rivals of a response that has begun, whose copies of it would compete for the link. */
  #keepOneResponse() {
    const { startedAt } = this.#open[this.#open.length - 1].exchange;
    // A response that began before the latest attempt has stalled, or that attempt would not exist.
    const receiving = this.#open.find(({ exchange }) => exchange.respondedAt >= startedAt);
    if (!receiving) return;
    this.#noteOvertaken(receiving);
    for (let i = this.#open.length - 1; i >= 0; i--) {
      if (this.#open[i] !== receiving) this.#abandon(i, 'ABANDONED');
    }
    this.#retry = undefined;
  }

  /** Returns the monotonic time at which the next attempt is due. */
  #nextStart() {
    if (!this.#work.canSend) return Infinity;
    if (this.#retry) return this.#retry.at;
    if (!this.#latest || this.#open.length === 0) return 0;
    let silentSince = 0;
    for (const { exchange } of this.#open) silentSince = Math.max(silentSince, exchange.progressAt);
    const remaining = this.#scope.deadline - silentSince;
    return silentSince + hedgeDelay(this.#policy, remaining, this.#latest.number, this.#dispatcher.durations.median);
  }

  #start() {
    const [cluster, policy, previous] = [this.#cluster, this.#policy, this.#latest];
    const busy = this.#open.map(({ endpoint }) => endpoint);
    // The oldest attempt is the closest to an answer if the cluster is only slow.
    if (this.#open.length === MAX_OPEN_ATTEMPTS) this.#abandon(1, 'ABANDONED');
    const once = policy.kind === 'once';
    const endpoint = cluster.pick(this.#route.avoid(cluster.endpoints, busy), { isRetry: Boolean(previous), once });
    // A stale connection would leave the outcome unknown, and a request of kind `once` cannot be repeated.
    if (this.#route.visit(endpoint, busy) || (once && !policy.frequent)) endpoint.closeIdleConnections();

    const number = (previous?.number ?? 0) + 1;
    if (previous) {
      const reason = this.#retry?.error.reason ?? 'SILENT';
      const event = endpoint === previous.endpoint ? 'retry' : 'failover';
      publish({ event, ...this.#describe(endpoint, number), previousAddress: previous.endpoint.origin, reason });
    }
    const { onAttempt } = this.#dispatcher;
    const hooked = onAttempt && callHook(onAttempt, this.#describe(endpoint, number));
    const sending = this.#work.begin(this.#dispatcher.durations.median);
    const message = { ...sending.message, headers: { ...hooked?.headers, ...sending.message.headers } };
    if (!endpoint.member) prepareForProxy(message, policy);
    const timeout = nodeTimeout(policy, Math.max(this.#scope.remaining, 1));
    if (!message.events) message.url = withParameter(message.url, 'timeout', `${timeout}ms`);
    const identity = cluster.credentials.current(this.#token);
    try {
      const exchange = cluster.send(endpoint, message, identity, () => this.#sleepers.forEach((wake) => wake(true)));
      this.#latest = { number, endpoint, exchange, sending, identity, onEnd: hooked?.onEnd };
    } catch (error) { // Node refuses a malformed header before it sends anything
      sending.abandon(false);
      hooked?.onEnd?.({ reason: 'INVALID_ARGUMENT' });
      throw error;
    }
    this.#open.push(this.#latest);
    this.#retry = undefined;
  }

  /** @param {import('./endpoint.js').Endpoint} endpoint @param {number} number */
  #describe(endpoint, number) {
    const { operation, url } = this.#policy;
    return { operation, bucket: bucketOf(url), address: endpoint.origin, attempt: number };
  }

  /** @param {Attempt} attempt @param {Reply} reply */
  #succeeded(attempt, reply) {
    const { endpoint, exchange } = attempt;
    const { bulk, holdMs, kind, frequent, operation } = this.#policy;
    const isSingleItem = !bulk && !holdMs && (kind !== 'once' || frequent) && operation !== 'discover';
    if (isSingleItem) this.#dispatcher.durations.add(exchange.progressAt - exchange.startedAt);
    this.#noteOvertaken(attempt);
    this.#cluster.noteAnswer(endpoint, exchange.startedAt);
    attempt.onEnd?.({ status: reply.status });
    return attempt.sending.succeed(reply);
  }

  /** @param {Attempt} attempt @param {StarlingError} error */
  async #failed(attempt, error) {
    attempt.onEnd?.({ status: error.status, reason: error.reason });
    if (blamesCredentials(error) && await this.#renewCredentials(attempt.identity)) {
      return attempt.sending.fail({ action: 'new-credentials', error });
    }
    const action = actionFor(error);
    if (action === 'fail') this.#noteOvertaken(attempt);
    this.#cluster.noteError(attempt.endpoint, error, attempt.exchange.startedAt);
    return attempt.sending.fail({ action, error });
  }

  /**
   * Reports whether the next attempt would have other credentials than a failed one.
   * @param {import('./credentials.js').Identity} used
   */
  async #renewCredentials(used) {
    if (this.#credentialRetries === MAX_CREDENTIAL_RETRIES) return false;
    const { credentials } = this.#cluster;
    credentials.reload();
    if (credentials.hasTokenFunction) this.#token = await credentials.requestToken(this.#scope).catch(() => used.token);
    const { token, context } = credentials.current(this.#token);
    if (token === used.token && context === used.context) return false;
    this.#credentialRetries++;
    return true;
  }

  /** @param {Attempt} attempt @param {Failure} failure */
  async #plan(attempt, failure) {
    const { action, error } = failure;
    if (action === 'fail') throw error;
    this.#route.record(attempt.endpoint, failure);
    if (action === 'new-id' && !error.metadata.evicted) {
      this.#cluster.clock.invalidate();
      await this.#dispatcher.discover(this.#scope);
    }
    // An attempt that has begun or advanced since this one began takes its place, until it falls silent.
    const isReplaced = this.#open.some(({ exchange }) => exchange.progressAt > attempt.exchange.startedAt);
    if (isReplaced) return;
    this.#retry = { at: performance.now() + this.#route.pause(failure, this.#cluster.endpoints, Math.random()), error };
  }

  /** @param {Attempt} winner */
  #noteOvertaken(winner) {
    for (let i = this.#open.length - 1; i >= 0; i--) {
      const { endpoint, exchange } = this.#open[i];
      if (exchange.progressAt > winner.exchange.startedAt) continue;
      if (endpoint !== winner.endpoint) this.#cluster.noteFailure(endpoint, 'SILENT');
      // A refused write waits for its open attempts, but one that is still connecting has had no effect.
      if (!exchange.sent) this.#abandon(i, 'ABANDONED');
    }
  }

  /** Blames the addresses that stayed silent until the end of the scope, and returns the call's error. */
  #expire() {
    const silentSince = performance.now() - FINAL_SILENCE_MS - (this.#policy.holdMs ?? 0);
    for (const { endpoint, exchange } of this.#open) {
      if (exchange.progressAt <= silentSince) this.#cluster.noteFailure(endpoint, 'SILENT');
    }
    if (this.#scope.aborted || this.#open.length === 0) return this.#scope.error();
    return new TimeoutError('TIMEOUT', `${this.#open[0].endpoint.origin} did not answer in time`);
  }

  /** @param {number} index @param {string} reason */
  #abandon(index, reason) {
    const [{ exchange, sending, onEnd }] = this.#open.splice(index, 1);
    exchange.close();
    sending.abandon(exchange.sent);
    onEnd?.({ reason });
  }
}

/**
 * Adapts a request to an address that discovery has not returned, which could be a proxy.
 * @param {import('./exchange.js').Message & {headers: Record<string, string>}} message
 * @param {import('./retry.js').Policy} policy
 */
function prepareForProxy(message, { promises, postsToProxies }) {
  if (promises || postsToProxies) usePostForm(message);
  // A proxy would copy the claim of a first attempt into its repetition of the request.
  else if (message.headers['starling-attempt'] === 'first') delete message.headers['starling-attempt'];
}

module.exports = { Call };
