// Splits a batch into requests, and retries only the items that failed.
'use strict';

const { performance } = require('node:perf_hooks');
const { BatchError, errorFromProblem, expected, outcomeUnknown } = require('./errors.js');
const { Outcome } = require('./outcome.js');
const { lifetime, outwait, settleOffset, unsettled } = require('./promises.js');
const { actionFor } = require('./retry.js');

/** @typedef {import('./errors.js').StarlingError} StarlingError */
/** @typedef {import('./route.js').Failure} Failure */
/**
 * @typedef {{partition_key_base64: string, sort_key_base64: string, value_base64?: string, context?: string,
 *   ttl?: string}} Fields
 */
/**
 * `refusal` is set while the entry waits for its turn with a new request ID. `settleOffset` comes from the
 * response that had the result.
 * @typedef {{fields: Fields, outcome: Outcome, result?: any, settleOffset?: number, error?: StarlingError,
 *   refusal?: StarlingError}} Entry
 */
/** @typedef {{operation: string, url: string, kind: 'read' | 'flagged'}} Target */

const MAX_ITEMS = 1000;
const MAX_BODY_BYTES = 1_000_000; // nginx accepts 1 MiB by default, and other proxies read "1 MB" as decimal
const EMPTY_BODY_BYTES = '{"items":[]}'.length;
const REQUEST_ID_BYTES = ',"request_id":""'.length + 36;
// If items fail differently, the most patient action applies to all of them.
const STEERING = ['await-quota', 'back-off', 'new-credentials', 'next-node', 'each-node-once'];
const MISSING_RESULT = {
  reason: 'UNEXPECTED_RESPONSE', status: 200, outcome: 'unknown', detail: 'the response has no result for the item',
};

/** @param {Fields} fields */
const identity = (fields) => `${fields.partition_key_base64} ${fields.sort_key_base64}`;

/**
 * Splits a batch in order. An entry that exceeds the limit by itself is alone in its chunk.
 * @param {Iterable<Entry>} entries
 */
function* chunks(entries) {
  let chunk = [];
  let bytes = EMPTY_BODY_BYTES;
  for (const entry of entries) {
    const size = Buffer.byteLength(JSON.stringify(entry.fields)) + REQUEST_ID_BYTES + ','.length;
    if (chunk.length === MAX_ITEMS || (chunk.length > 0 && bytes + size > MAX_BODY_BYTES)) {
      yield chunk;
      chunk = [];
      bytes = EMPTY_BODY_BYTES;
    }
    chunk.push(entry);
    bytes += size;
  }
  if (chunk.length > 0) yield chunk;
}

/** @param {Entry} entry */
const isPending = ({ result, error }) => !result && !error;

/** @param {Entry} entry */
const isDue = (entry) => isPending(entry) && !entry.refusal && entry.outcome.canSend;

/** The work of one request's items. Each item has its own outcome, because attempts carry different items. */
class Chunk {
  #target;
  #entries;
  #clock;

  /** @param {Target} target @param {Entry[]} entries @param {import('./clock.js').ClusterClock} clock */
  constructor(target, entries, clock) {
    this.#target = target;
    this.#entries = entries;
    this.#clock = clock;
  }

  get canSend() {
    return this.#entries.some(isDue);
  }

  /** @param {number} median @returns {import('./call.js').Sending} */
  begin(median) {
    const { url, kind } = this.#target;
    const entries = this.#entries.filter(isDue);
    const tickets = entries.map(({ outcome }) => outcome.begin());
    /** @type {Record<string, string>} */
    const headers = {};
    if (kind === 'flagged') {
      for (const { outcome } of entries) outcome.requestId ??= this.#clock.newId();
      headers['starling-attempt'] = tickets.some(({ isRetry }) => isRetry) ? 'retry' : 'first';
    }
    const items = entries.map(({ fields, outcome }) => ({ ...fields, request_id: outcome.requestId }));
    const body = Buffer.from(JSON.stringify({ items }));
    if (kind === 'flagged') {
      const factor = entries.reduce((highest, { outcome }) => Math.max(highest, outcome.lifetimeFactor), 1);
      const expiry = this.#clock.time() + lifetime(body, entries.length, median, factor);
      for (const ticket of tickets) ticket.expiry = expiry;
      headers['starling-promise'] = String(expiry);
    }
    return {
      message: { method: 'POST', url, headers, body },
      succeed: ({ json, incoming }) => {
        const offset = settleOffset(incoming);
        return this.#next(entries.map((entry, i) => recordResult(entry, tickets[i], json?.results?.[i] ?? {}, offset)));
      },
      fail: (failure) => this.#next(entries.map((entry, i) => record(entry, tickets[i], failure))),
      abandon: (sent) => entries.forEach(({ outcome }, i) => outcome.end(tickets[i], sent)),
    };
  }

  /**
   * Returns the failure that steers the next attempt, or nothing if all items have ended.
   * @param {(Failure | undefined)[]} failures @returns {import('./call.js').Step}
   */
  #next(failures) {
    const pending = this.#entries.filter(isPending);
    if (pending.length === 0) return undefined;
    // The retry flag covers a whole request, and would turn another refusal into an unknown outcome.
    // Items with new IDs therefore wait until no other item remains.
    if (pending.every(({ refusal }) => refusal)) {
      const { refusal } = pending.find((entry) => !entry.refusal?.metadata.evicted) ?? pending[0];
      for (const entry of pending) entry.refusal = undefined;
      return { action: 'new-id', error: expected(refusal) };
    }
    const steering = STEERING.flatMap((action) => failures.find((failure) => failure?.action === action) ?? []);
    return steering[0] ?? { action: 'wait' };
  }
}

/**
 * @param {Entry} entry @param {import('./outcome.js').Ticket} ticket @param {any} json The item's result.
 * @param {number} offset @returns {Failure | undefined}
 */
function recordResult(entry, ticket, { item, written, error: problem }, offset) {
  if (!(item ?? written)) {
    const error = errorFromProblem(problem ?? MISSING_RESULT);
    return record(entry, ticket, { action: actionFor(error), error });
  }
  entry.result = item ?? written;
  entry.settleOffset = offset;
  entry.error = undefined;
  return undefined;
}

/**
 * @param {Entry} entry @param {import('./outcome.js').Ticket} ticket @param {Failure} failure
 * @returns {Failure | undefined}
 */
function record(entry, ticket, { action: alone, error }) {
  if (!isPending(entry)) {
    // The attempt can still take effect, even if another has succeeded.
    entry.outcome.end(ticket, error.outcome === 'unknown');
    return undefined;
  }
  const action = entry.outcome.fail(ticket, error, alone);
  if (action === 'fail') entry.error = entry.outcome.finalError(error);
  if (action === 'new-id') entry.refusal = error;
  return { action, error };
}

/**
 * Waits until the lost attempts of the written entries have expired, and fails those for which it cannot.
 * @param {Entry[]} entries @param {import('./scope.js').Scope} scope
 */
async function settle(entries, scope) {
  const settledAt = (/** @type {Entry} */ entry) => entry.outcome.lostExpiry + (entry.settleOffset ?? -Infinity);
  const latest = entries.map(settledAt).reduce((a, b) => (b <= scope.deadline ? Math.max(a, b) : a), -Infinity);
  const cause = await outwait(latest, scope).then(unsettled, expected);
  const now = performance.now();
  for (const entry of entries) {
    if (settledAt(entry) > now) entry.error = outcomeUnknown(cause);
  }
}

/**
 * @template T
 * @param {import('./dispatcher.js').Dispatcher} dispatcher @param {Target} target @param {Fields[]} items
 * @param {import('./options.js').CallOptions} options @param {(json: any) => T} convert
 */
async function runBatch(dispatcher, target, items, options, convert) {
  const scope = dispatcher.scope(options);
  // Only the last write to a key is sent, because the retry of an earlier one could overtake it.
  /** @type {Map<string, Entry>} */
  const byKey = new Map(items.map((fields) => [identity(fields), { fields, outcome: new Outcome(target.kind) }]));
  const policy = { ...target, bulk: true, promises: target.kind === 'flagged' };
  for (const chunk of chunks(byKey.values())) {
    try {
      await dispatcher.run(policy, scope, new Chunk(target, chunk, dispatcher.cluster.clock));
    } catch (caught) {
      for (const entry of chunk.filter(isPending)) entry.error = entry.outcome.finalError(expected(caught));
    }
  }
  const entries = items.map((fields) => /** @type {Entry} */ (byKey.get(identity(fields))));
  const retried = entries.filter(({ outcome }) => outcome.lostExpiry);
  if (retried.length > 0) await dispatcher.track(() => settle(retried, scope));
  if (entries.every(({ error }) => !error)) return entries.map(({ result }) => convert(result));
  throw new BatchError(entries.map(({ result, error }) =>
    (error ? { status: 'rejected', reason: error } : { status: 'fulfilled', value: convert(result) })));
}

module.exports = { identity, runBatch };
