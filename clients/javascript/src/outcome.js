// Decides what the failures of overlapping attempts prove. This file uses no clock, randomness or I/O.
'use strict';

const { AbortError, outcomeUnknown, PreconditionError } = require('./errors.js');
const { isRefusal } = require('./retry.js');

/** @typedef {import('./errors.js').StarlingError} StarlingError */
/** @typedef {import('./retry.js').Action} Action */
/**
 * Identifies an attempt. `expiry` is that of its promise, in the cluster's time, or 0.
 * @typedef {{number: number, isRetry: boolean, expiry: number}} Ticket
 */

const MAX_NEW_IDS = 5;

/** What is known about one call, or about one item of a batch. */
class Outcome {
  /** @type {string | undefined} */
  requestId;
  /** An attempt has ended without a rejection. A rejected retry does not undo this. */
  maybeApplied = false;
  /** The latest expiry of such an attempt. */
  lostExpiry = 0;
  /** Doubles each time that an attempt was too late for its promise. */
  lifetimeFactor = 1;
  /** @type {StarlingError | undefined} */
  #error;
  #begun = 0;
  #open = 0;
  #newIds = 0;
  #refused = false;
  #settled = false;
  #kind;
  #awaitedRejection;

  /** @param {import('./retry.js').Kind} kind @param {string} [awaitedRejection] See Policy. */
  constructor(kind, awaitedRejection) {
    this.#kind = kind;
    this.#awaitedRejection = awaitedRejection;
  }

  /** After a refusal of the request ID, or an awaited rejection, only the open attempts can still succeed. */
  get canSend() {
    return !this.#refused || this.#open === 0;
  }

  get #uncertain() {
    return this.#kind !== 'read' && (this.maybeApplied || this.#open > 0);
  }

  /** @returns {Ticket} */
  begin() {
    const isRetry = this.#uncertain;
    this.#open++;
    this.#refused = false;
    return { number: ++this.#begun, isRetry, expiry: 0 };
  }

  /**
   * Records the end of an attempt that did not succeed.
   * @param {Ticket} ticket @param {boolean} maybeApplied
   */
  end({ expiry }, maybeApplied) {
    this.#open--;
    if (!maybeApplied || this.#kind === 'read') return;
    this.maybeApplied = true;
    this.lostExpiry = Math.max(this.lostExpiry, expiry);
  }

  /**
   * Records a failed attempt, and returns what follows.
   * @param {Ticket} ticket @param {StarlingError} error
   * @param {Action} action What would follow if this attempt were the only one.
   * @returns {Action}
   */
  fail(ticket, error, action) {
    this.end(ticket, error.outcome === 'unknown');
    if (error.metadata.unproven) this.lifetimeFactor *= 2;
    this.remember(error);
    if (this.maybeApplied && this.#kind === 'once') return 'fail';
    if (action !== 'fail' && action !== 'new-id') return action;
    // A declared retry fails its condition only if no attempt was applied. The node first commits the
    // request ID as rejected, so an attempt that arrives later fails too.
    this.#settled = this.#kind === 'flagged' && ticket.isRetry && error instanceof PreconditionError;
    if (this.#settled) return 'fail';
    if (this.#uncertain) {
      // A later attempt may be the very reason for the error of an earlier one.
      if (ticket.number < this.#begun) return 'wait';
      this.#refused = action === 'new-id' || Boolean(error.metadata.too_old) || error.reason === this.#awaitedRejection;
      return this.canSend ? 'fail' : 'wait';
    }
    if (action === 'fail' || !this.requestId || ++this.#newIds > MAX_NEW_IDS) return 'fail';
    this.requestId = undefined;
    return 'new-id';
  }

  /**
   * Keeps the error that explains the failure best.
   * @param {StarlingError} error
   */
  remember(error) {
    if (!this.#error || relevance(error) >= relevance(this.#error)) this.#error = error;
  }

  /** @param {StarlingError} ending The error with which the attempts ended. */
  finalError(ending) {
    const error = ending instanceof AbortError ? ending : this.#error ?? ending;
    if (this.#uncertain && !this.#settled) return outcomeUnknown(error);
    error.outcome = this.#kind === 'read' ? undefined : 'rejected';
    return error;
  }
}

/**
 * A stray node, a last attempt that had little time, or a dead node should not hide the actual problem.
 * @param {StarlingError} error
 */
function relevance(error) {
  if (isRefusal(error)) return 0;
  if (error.reason === 'TIMEOUT') return 1;
  return error.reason === 'UNREACHABLE' ? 2 : 3;
}

module.exports = { Outcome };
