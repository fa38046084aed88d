// The work of a call that consists of one request.
'use strict';

const { stopwatch } = require('./clock.js');
const { lifetime } = require('./promises.js');

/**
 * `lateQuery` returns more of the URL. It is called once, just before the first attempt.
 * @typedef {import('./exchange.js').Message & import('./retry.js').Policy & {lateQuery?: () => string}} Request
 */
/**
 * `sinceSent` measures from the start of the attempt that won.
 * @typedef {import('./exchange.js').Reply & {sinceSent: () => number, retried: boolean}} Result
 */

class SingleRequest {
  /** @type {Result | undefined} */
  #result;
  #request;
  #outcome;
  #clock;
  #session;
  /** @type {string | undefined} */
  #url;
  #headers;
  /** @type {((headers: import('node:http').IncomingHttpHeaders) => void) | undefined} */
  #observe;

  /**
   * @param {Request} request @param {import('./outcome.js').Outcome} outcome
   * @param {import('./clock.js').ClusterClock} clock @param {import('./session.js').SessionState} [session]
   */
  constructor(request, outcome, clock, session) {
    this.#request = request;
    this.#outcome = outcome;
    this.#clock = clock;
    this.#session = session;
    this.#headers = { ...request.headers };
  }

  get canSend() {
    return this.#outcome.canSend;
  }

  /** Read this after the call has closed the other attempts, each of which may have been applied. */
  get result() {
    const result = /** @type {Result} */ (this.#result);
    result.retried = this.#outcome.maybeApplied;
    return result;
  }

  /** @param {number} median @returns {import('./call.js').Sending} */
  begin(median) {
    const { kind, promises, method, body, raw, absentOk, events, stream, read, lateQuery } = this.#request;
    const [outcome, headers] = [this.#outcome, this.#headers];
    if (this.#url === undefined) {
      this.#url = this.#request.url + (lateQuery?.() ?? '');
      this.#observe = this.#session?.attach(headers);
    }
    const ticket = outcome.begin();
    if (kind === 'identified' || kind === 'flagged') {
      outcome.requestId ??= this.#clock.newId();
      headers['idempotency-key'] = outcome.requestId;
    }
    if (kind === 'flagged') headers['starling-attempt'] = ticket.isRetry ? 'retry' : 'first';
    if (promises) {
      ticket.expiry = this.#clock.time() + lifetime(body, 0, median, outcome.lifetimeFactor);
      headers['starling-promise'] = String(ticket.expiry);
    }
    const sinceSent = stopwatch();
    return {
      message: { method, url: this.#url, headers, body, raw, absentOk, events, stream, read },
      succeed: ({ status, incoming, body, json, endpoint }) => {
        this.#observe?.(incoming.headers);
        this.#result = { status, incoming, body, json, endpoint, sinceSent, retried: false };
        return undefined;
      },
      fail: ({ action, error }) => ({ action: outcome.fail(ticket, error, action), error }),
      abandon: (sent) => outcome.end(ticket, sent),
    };
  }
}

module.exports = { SingleRequest };
