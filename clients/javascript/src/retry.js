// The rules for retries. This file uses no clock, randomness or I/O.
'use strict';

const { AbortError, outcomeUnknown, PreconditionError } = require('./errors.js');

/** @typedef {import('./errors.js').StarlingError} StarlingError */
/** @typedef {'fail' | 'next-node' | 'each-node-once' | 'back-off' | 'await-quota' | 'new-id'} Action */
/**
 * How an operation can be repeated:
 * - `read`: it has no effect.
 * - `idempotent`: a repetition has no further effect.
 * - `identified`: nodes recognize a repetition by its request ID.
 * - `flagged`: like `identified`, and a repetition also carries the retry flag.
 * - `once`: only after a rejection.
 * @typedef {'read' | 'idempotent' | 'identified' | 'flagged' | 'once'} Kind
 */

const MAX_NEW_IDS = 5;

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

/** @param {StarlingError} error */
const isMisdirected = (error) => error.status === 421;

/** @param {StarlingError} error @returns {Action} */
function actionFor(error) {
  if (error.metadata.too_old) return 'fail';
  return isMisdirected(error) ? 'each-node-once' : ACTION_BY_REASON[error.reason] ?? 'fail';
}

/** @param {StarlingError} error Reports whether the node will refuse this client again. */
const isRefusal = (error) => isMisdirected(error) || error.reason === 'TLS_FAILED';

/** @param {StarlingError} error Reports whether a feed or a lease should outlast the error. */
const isTransient = (error) => actionFor(error) !== 'fail' && !isRefusal(error);

/** @param {number} round From 0. @param {number} random From 0 to 1. */
const backoff = (round, random) => Math.min(25 * 2 ** round, 1000) * (0.5 + random);

/**
 * Returns the milliseconds for an attempt that leave time to try another node.
 * @param {{bulk?: boolean, body?: Buffer}} request
 * @param {number} remaining
 * @param {number} timeouts The number of earlier attempts that timed out.
 */
function attemptTimeout({ bulk, body }, remaining, timeouts) {
  const share = remaining < 400 ? remaining : remaining / 2;
  return bulk ? share : Math.min(share, 1000 * (1 + (body?.length ?? 0) / 2 ** 22) * 2 ** timeouts);
}

/** The failed attempts of one call, or of one item of a batch. */
class Attempts {
  /** @type {string | undefined} */
  requestId;
  /** Once true, this stays true: a rejected retry does not reveal the outcome of earlier attempts. */
  maybeApplied = false;
  /** @type {StarlingError | undefined} */
  #error;
  #newIds = 0;
  #kind;

  /** @param {Kind} kind */
  constructor(kind) {
    this.#kind = kind;
  }

  /** @param {StarlingError} error @returns {Action} */
  record(error) {
    if (error.outcome === 'unknown' && this.#kind !== 'read') this.maybeApplied = true;
    // A stray node, or a last attempt that had little time, should not hide the actual problem.
    const saysLittle = isRefusal(error) || error.reason === 'TIMEOUT';
    if (!this.#error || isRefusal(this.#error) || !saysLittle) this.#error = error;
    if (this.maybeApplied && this.#kind === 'once') return 'fail';
    const action = actionFor(error);
    if (action !== 'new-id') return action;
    if (this.maybeApplied || !this.requestId || ++this.#newIds > MAX_NEW_IDS) return 'fail';
    this.requestId = undefined;
    return action;
  }

  /** @param {StarlingError} ending The error with which the retries ended. */
  finalError(ending) {
    const error = ending instanceof AbortError ? ending : this.#error ?? ending;
    // A retry fails its condition only if no attempt was applied. The node first commits the request
    // ID as rejected, so an attempt that arrives later fails too.
    const settled = this.#kind === 'flagged' && error instanceof PreconditionError;
    if (this.maybeApplied && !settled) return outcomeUnknown(error);
    error.outcome = this.#kind === 'read' ? undefined : 'rejected';
    return error;
  }
}

module.exports = { actionFor, Attempts, attemptTimeout, backoff, isRefusal, isTransient };
