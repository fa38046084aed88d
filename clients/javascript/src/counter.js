'use strict';

const { fitsInt64, int64 } = require('./encoding.js');
const { expected, lastFailure, outcomeUnknown, StarlingError } = require('./errors.js');
const { isStale } = require('./item.js');
const { READ, withOptions, WRITE } = require('./options.js');

/** @typedef {import('./options.js').InSession} InSession */
/** @typedef {import('./options.js').WriteOptions & InSession} WriteOptions */
/**
 * An increment sends its writer's running total. Nodes keep the total with the highest sequence
 * number, so requests can be repeated and reordered.
 * @typedef {object} Writer
 * @property {string} id
 * @property {number} expires 0 if the writer must not be used again.
 * @property {number} sequence
 * @property {bigint} total
 * @property {string} [bucketId]
 * @property {Set<number>} inFlight Sequence numbers.
 * @property {number} lastMaybeApplied The highest sequence number whose call ended without a rejection.
 * @property {Map<string, number>} acknowledged The highest sequence number that succeeded, by URL with options.
 * @property {Set<() => void>} sleepers The calls that wait for those in flight.
 */

const MAX_WRITERS = 10_000;
// A writer occupies the counter until it expires, so the first one only outlives its call by this time.
const WRITER_LIFETIME_MS = 60_000;
// Its successors last as long as those of nodes, because no writer leaves a counter while a node is down.
const SUCCESSOR_LIFETIME_MS = 540_000;
const EXPIRY_MARGIN_MS = 2000;

/** A counter in a bucket with the conflict policy `counter`. */
class Counter {
  #dispatcher;
  #writers;
  #url;

  /**
   * Use `Bucket.counter`.
   * @param {import('./dispatcher.js').Dispatcher} dispatcher @param {Map<string, Writer>} writers @param {string} url
   */
  constructor(dispatcher, writers, url) {
    this.#dispatcher = dispatcher;
    this.#writers = writers;
    this.#url = url;
  }

  /**
   * Returns the sum, which is 0n for a new counter.
   * @param {import('./options.js').ReadOptions & InSession & import('./options.js').OnStale} options
   */
  async get(options = {}) {
    const url = withOptions(`${this.#url}&int64=string`, options, [...READ, 'session', 'onStale']);
    const reply = await this.#dispatcher.call({ operation: 'counter.get', kind: 'read', method: 'GET', url }, options);
    if (isStale(reply)) options.onStale?.();
    return BigInt(reply.json.value);
  }

  /**
   * Adds `delta`, which may be negative. It counts once, however often the client retries.
   * @param {number | bigint} delta @param {WriteOptions} options
   */
  async add(delta = 1, options = {}) {
    const url = withOptions(this.#url, options, [...WRITE, 'session']);
    const scope = this.#dispatcher.scope(options);
    try {
      await this.#send(url, int64(delta), options, scope);
    } catch (caught) {
      if (!refusesWriter(expected(caught))) throw caught;
      await this.#send(url, int64(delta), options, scope);
    }
  }

  /**
   * Removes the increments that it observes. Concurrent increments survive.
   * @param {WriteOptions & import('./options.js').ReadOptions} options
   */
  async reset(options = {}) {
    const url = withOptions(this.#url, options, [...WRITE, 'r', 'session']);
    this.#writers.delete(this.#url); // its total may include increments that no node has seen
    await this.#dispatcher.call(
      { operation: 'counter.reset', kind: 'flagged', promises: true, method: 'DELETE', url }, options);
  }

  /**
   * @param {string} url @param {bigint} delta @param {WriteOptions} options
   * @param {import('./scope.js').Scope} scope
   */
  async #send(url, delta, options, scope) {
    let writer = /** @type {Writer | undefined} */ (undefined);
    let sequence = 0;
    const lateQuery = () => {
      writer = this.#writerFor(delta, scope.remaining);
      sequence = ++writer.sequence;
      writer.total += delta;
      writer.inFlight.add(sequence);
      const query = `&writer=${writer.id}&sequence=${sequence}&total=${writer.total}`;
      return writer.bucketId ? `${query}&bucket_id=${writer.bucketId}` : query;
    };
    try {
      const reply = await this.#dispatcher.call({
        operation: 'counter.add', kind: 'idempotent', awaitedRejection: 'TOO_MANY_SIBLINGS', method: 'POST', url,
        lateQuery,
      }, options, scope);
      if (!writer) return;
      writer.acknowledged.set(url, Math.max(writer.acknowledged.get(url) ?? 0, sequence));
      finish(writer, sequence, true);
      writer.bucketId = reply.json.bucket_id;
    } catch (caught) {
      if (writer) finish(writer, sequence, !(caught instanceof StarlingError && caught.outcome === 'rejected'));
      const error = expected(caught);
      if (!writer) throw error;
      if (refusesWriter(lastFailure(error))) {
        writer.expires = 0;
        this.#dispatcher.cluster.clock.invalidate();
      }
      if (error.outcome === 'unknown') throw error;
      if (error.reason === 'TOO_MANY_SIBLINGS') {
        // The counter is full. Later totals include this delta too, so it can leave the writer only if
        // all of them are rejected and no more follow.
        writer.expires = 0;
        const isRejected = await laterTotalsRejected(writer, sequence, scope);
        // A fallback node can accept a later total, which then counts this increment. Only a reply of its own
        // would add the increment to a session.
        if ((writer.acknowledged.get(url) ?? 0) > sequence && !options.session) return;
        if (!isRejected) throw outcomeUnknown(error);
        const plain = `${url}&delta=${delta}`;
        await this.#dispatcher.call(
          { operation: 'counter.add', kind: 'once', frequent: true, method: 'POST', url: plain }, options, scope);
        return;
      }
      // The total of a later increment includes this delta, so it is too late to withdraw it.
      if (writer.sequence !== sequence) throw outcomeUnknown(error);
      writer.total -= delta;
      throw error;
    }
  }

  /**
   * Returns a writer that outlives the call, and evicts the least recently used one if necessary.
   * @param {bigint} delta @param {number} timeout
   */
  #writerFor(delta, timeout) {
    const { clock } = this.#dispatcher.cluster;
    const deadline = clock.time() + Math.ceil(Math.min(timeout, WRITER_LIFETIME_MS));
    let writer = this.#writers.get(this.#url);
    if (!writer || writer.expires < deadline + EXPIRY_MARGIN_MS || !fitsInt64(writer.total + delta)) {
      const expires = writer?.expires ? clock.time() + SUCCESSOR_LIFETIME_MS : deadline + WRITER_LIFETIME_MS;
      writer = {
        id: clock.newId(expires), expires, sequence: 0, total: 0n,
        inFlight: new Set(), lastMaybeApplied: 0, acknowledged: new Map(), sleepers: new Set(),
      };
    }
    this.#writers.delete(this.#url);
    this.#writers.set(this.#url, writer);
    if (this.#writers.size > MAX_WRITERS) this.#writers.delete(this.#writers.keys().next().value);
    return writer;
  }
}

/**
 * Records the end of the call that sent a total.
 * @param {Writer} writer @param {number} sequence @param {boolean} maybeApplied
 */
function finish(writer, sequence, maybeApplied) {
  writer.inFlight.delete(sequence);
  if (maybeApplied) writer.lastMaybeApplied = Math.max(writer.lastMaybeApplied, sequence);
  for (const wake of writer.sleepers) wake();
}

/**
 * Waits for the calls with later totals, and reports whether all were rejected before the scope ended.
 * @param {Writer} writer @param {number} sequence @param {import('./scope.js').Scope} scope
 */
async function laterTotalsRejected(writer, sequence, scope) {
  while (Math.max(...writer.inFlight) > sequence) {
    if (scope.ended) return false;
    await scope.sleep(Infinity, writer.sleepers);
  }
  return writer.lastMaybeApplied < sequence;
}

/** @param {StarlingError} error */
function refusesWriter({ reason }) {
  return ['WRITER_CLOSED', 'REQUEST_TOO_OLD', 'CLOCK_OFFSET'].includes(reason);
}

module.exports = { Counter };
