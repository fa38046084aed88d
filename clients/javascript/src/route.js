// Decides where and when a call's next attempt goes. This file uses no clock, randomness or I/O.
'use strict';

const { backoff, isRefusal } = require('./retry.js');

/** @typedef {import('./endpoint.js').Endpoint} Endpoint */
/** @typedef {{action: import('./retry.js').Action, error: import('./errors.js').StarlingError}} Failure */

const MIN_DECLINED_ATTEMPTS = 3;

/** The addresses that one call has tried. It tries them in rounds. */
class Route {
  /** @type {Endpoint[]} */
  #round = [];
  /** @type {Map<Endpoint, import('./errors.js').StarlingError>} The addresses that cannot serve this call. */
  #declined = new Map();
  #declinedAttempts = 0;
  /** @type {Set<Endpoint>} */
  #suspects = new Set();
  #pauses = 0;

  /**
   * Returns the addresses that the next attempt must avoid. At least one other remains.
   * @param {Endpoint[]} endpoints @param {Endpoint[]} busy The addresses of the open attempts.
   */
  avoid(endpoints, busy) {
    if (!covers(this.#round, endpoints)) return this.#round;
    const declined = [...this.#declined.keys()];
    const nodes = endpoints.filter(({ member }) => member);
    const lists = [declined, nodes, []];
    if (!covers([...declined, ...busy], endpoints.filter(({ down }) => !down))) lists.unshift([...declined, ...busy]);
    this.#round = lists.find((list) => !covers(list, endpoints)) ?? [];
    return this.#round;
  }

  /**
   * Records an attempt, and reports whether it needs a new connection, which may lead to another node.
   * @param {Endpoint} endpoint @param {Endpoint[]} busy
   */
  visit(endpoint, busy) {
    this.#round.push(endpoint);
    return this.#suspects.delete(endpoint) || busy.includes(endpoint);
  }

  /** @param {Endpoint} endpoint @param {Failure} failure */
  record(endpoint, { action, error }) {
    if (action === 'next-node' || action === 'each-node-once') this.#suspects.add(endpoint);
    this.#declined.delete(endpoint);
    if (action === 'each-node-once') {
      this.#declined.set(endpoint, error);
      this.#declinedAttempts++;
    } else if (action === 'new-credentials') {
      this.#declined.clear();
    }
  }

  /**
   * Returns the milliseconds until the next attempt, or Infinity if none can help.
   * @param {Failure} failure @param {Endpoint[]} endpoints @param {number} random From 0 to 1.
   */
  pause({ action, error }, endpoints, random) {
    if (action !== 'next-node' && action !== 'each-node-once') {
      // The address works, so the call need not go on to those that have failed.
      if (covers(this.#round, endpoints.filter(({ down }) => !down))) this.#round = [...endpoints];
      if (action === 'new-id' || action === 'new-credentials') return 0;
      const quota = action === 'await-quota' ? Number(error.metadata.retry_after_ms) || 0 : 0;
      return quota + backoff(this.#pauses++, random);
    }
    const allDeclined = covers([...this.#declined.keys()], endpoints);
    if (!allDeclined && !covers(this.#round, endpoints)) return 0;
    // A stray node of another cluster is no reason to give up on the addresses that are only unreachable.
    if (!allDeclined && [...this.#declined.values()].every(isRefusal)) return backoff(this.#pauses++, random);
    const mayHideNodes = endpoints.length < MIN_DECLINED_ATTEMPTS
      && [...this.#declined.keys()].some(({ member }) => !member);
    if (!mayHideNodes || this.#declinedAttempts >= MIN_DECLINED_ATTEMPTS) return Infinity;
    this.#round = endpoints.filter((endpoint) => endpoint.member || !this.#declined.has(endpoint));
    return 0;
  }
}

/** @param {Endpoint[]} list @param {Endpoint[]} endpoints */
const covers = (list, endpoints) => endpoints.every((endpoint) => list.includes(endpoint));

module.exports = { Route };
