// The rules for attempts, as docs/develop/other-languages.md specifies them. This file uses no clock,
// randomness or I/O.
'use strict';

/** @typedef {import('./errors.js').StarlingError} StarlingError */
/**
 * What follows a failed attempt. After `wait`, the other attempts decide.
 * @typedef {'fail' | 'wait' | 'next-node' | 'each-node-once' | 'back-off' | 'await-quota' | 'new-id' |
 *   'new-credentials'} Action
 */
/**
 * How an operation can be repeated:
 * - `read`: it has no effect.
 * - `idempotent`: a repetition has no further effect.
 * - `identified`: nodes recognize a repetition by its request ID.
 * - `flagged`: like `identified`, and a repetition also carries the retry flag.
 * - `once`: only after a rejection.
 * @typedef {'read' | 'idempotent' | 'identified' | 'flagged' | 'once'} Kind
 */
/**
 * @typedef {object} Policy
 * @property {string} operation Names the call for hooks and diagnostics.
 * @property {string} url
 * @property {Kind} kind
 * @property {Buffer} [body]
 * @property {boolean} [promises] A late attempt could undo a later write; see promises.js.
 * @property {boolean} [postsToProxies] A proxy must not repeat the request. `promises` implies this.
 * @property {boolean} [bulk] The request may take much longer than one for a single item.
 * @property {boolean} [urgent] The request keeps a lease, and waits neither for other calls nor for the clock.
 * @property {string} [awaitedRejection] The caller acts on this reason, but only if every attempt was rejected.
 * @property {boolean} [frequent] A request of kind `once` is too frequent to get a new connection.
 * @property {number} [holdMs] A healthy node may stay silent for this long, while it waits for a change.
 */

const MAX_ATTEMPT_MS = 60_000;
const MIN_HEDGE_DELAY_MS = 50;
const RECENT_DURATIONS = 16;

/** @type {Record<string, Action | undefined>} */
const ACTION_BY_REASON = {
  UNREACHABLE: 'next-node',
  NOT_READY: 'next-node',
  TIMEOUT: 'next-node',
  TLS_FAILED: 'each-node-once',
  UNKNOWN_ROUTE: 'each-node-once',
  QUORUM_UNAVAILABLE: 'each-node-once',
  DISK_FULL: 'each-node-once',
  OVERLOADED: 'back-off',
  QUORUM_NOT_REACHED: 'back-off',
  OUTCOME_UNKNOWN: 'back-off',
  STALE_EPOCH: 'back-off',
  SESSION_BEHIND: 'back-off',
  TRANSACTION_CONFLICT: 'back-off',
  RATE_QUOTA: 'await-quota',
  REQUEST_TOO_OLD: 'new-id',
  CLOCK_OFFSET: 'new-id',
};

/** @param {StarlingError} error Reports whether the address leads to no node of the cluster. */
const isMisdirected = ({ reason, status = 0 }) => status === 421 || (reason === 'UNEXPECTED_RESPONSE' && status < 400);

/** @param {StarlingError} error @returns {Action} */
function actionFor(error) {
  // The request ID remains valid, and only the promise was too short.
  if (error.metadata.unproven) return 'back-off';
  if (error.metadata.too_old) return 'fail';
  return isMisdirected(error) ? 'each-node-once' : ACTION_BY_REASON[error.reason] ?? 'fail';
}

/** @param {StarlingError} error Reports whether the node will refuse this client again. */
const isRefusal = (error) => isMisdirected(error) || error.reason === 'TLS_FAILED';

/** @param {StarlingError} error Reports whether a feed or a lease should outlast the error. */
const isTransient = (error) => actionFor(error) !== 'fail' && !isRefusal(error);

/** @param {StarlingError} error Reports whether other calls should avoid the address. */
const blamesAddress = (error) =>
  actionFor(error) === 'next-node' || isRefusal(error) || error.reason === 'QUORUM_UNAVAILABLE';

/** @param {StarlingError} error Reports whether newer credentials could succeed. */
const blamesCredentials = ({ reason }) => reason === 'UNAUTHENTICATED' || reason === 'TLS_FAILED';

/** @param {number} round From 0. @param {number} random From 0 to 1. */
const backoff = (round, random) => Math.min(25 * 2 ** round, 1000) * (0.5 + random);

/** @param {Buffer} [body] Returns the milliseconds that it takes at an assumed 4 MiB per second. */
const uploadTime = (body) => 1000 * (body?.length ?? 0) / 2 ** 22;

/**
 * Returns the milliseconds of silence after which the next attempt starts.
 * @param {Policy} policy
 * @param {number} remaining The call's remaining time when the silence began.
 * @param {number} attempts The number of attempts so far.
 * @param {number} median The median duration of recent attempts.
 */
function hedgeDelay({ kind, bulk, urgent, body, holdMs = 0 }, remaining, attempts, median) {
  if (kind === 'once') return Infinity;
  const available = Math.min(remaining, MAX_ATTEMPT_MS);
  const usual = (1000 + uploadTime(body)) * 2 ** Math.max(attempts - 3, 0);
  const delay = bulk ? available / 2 : Math.min(usual, available / 3);
  // Slow transfers of large values raise the median, which must not cost a lease its second attempt.
  return holdMs + Math.max(delay, MIN_HEDGE_DELAY_MS, urgent ? 0 : 2 * median);
}

/**
 * Returns an attempt's `timeout` parameter. The node gives up first, so that it can still report the reason.
 * @param {Policy} policy @param {number} remaining
 */
function nodeTimeout({ holdMs }, remaining) {
  const available = Math.min(remaining, MAX_ATTEMPT_MS);
  // A node waits for a change during three quarters of the timeout.
  return Math.ceil(Math.min(available - Math.min(available / 10, 250), holdMs ? holdMs * 4 / 3 : Infinity));
}

/** The durations of the latest successful attempts on single items. */
class Durations {
  /** The lower median, or 0 before the first success. */
  median = 0;
  /** @type {number[]} */
  #recent = [];
  #sorted = new Float64Array(RECENT_DURATIONS);
  #next = 0;

  /** @param {number} ms */
  add(ms) {
    this.#recent[this.#next] = ms;
    this.#next = (this.#next + 1) % RECENT_DURATIONS;
    this.#sorted.fill(Infinity).set(this.#recent);
    this.median = this.#sorted.sort()[(this.#recent.length - 1) >> 1];
  }
}

module.exports = {
  actionFor, backoff, blamesAddress, blamesCredentials, Durations, hedgeDelay, isRefusal, isTransient, MAX_ATTEMPT_MS,
  nodeTimeout, uploadTime,
};
