// Splits a batch into requests, and retries only the items that failed.
'use strict';

const { BatchError, errorFromProblem, expected } = require('./errors.js');
const { Outcome } = require('./outcome.js');
const { actionFor } = require('./retry.js');

/** @typedef {import('./errors.js').StarlingError} StarlingError */
/** @typedef {import('./route.js').Failure} Failure */
/**
 * @typedef {{partition_key_base64: string, sort_key_base64: string, value_base64?: string, context?: string,
 *   ttl?: string}} Fields
 */
/**
 * `refusal` is set while the entry waits for its turn with a new request ID.
 * @typedef {{fields: Fields, outcome: Outcome, result?: any, error?: StarlingError, refusal?: StarlingError}} Entry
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

  /** @returns {import('./call.js').Sending} */
  begin() {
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
    return {
      message: { method: 'POST', url, headers, body: Buffer.from(JSON.stringify({ items })) },
      succeed: ({ json }) => this.#next(entries.map((entry, i) => {
        const { item, written, error: problem } = json?.results?.[i] ?? {};
        if (!(item ?? written)) {
          const error = errorFromProblem(problem ?? MISSING_RESULT);
          return record(entry, tickets[i], { action: actionFor(error), error });
        }
        [entry.result, entry.error] = [item ?? written, undefined];
        return undefined;
      })),
      fail: (failure) => this.#next(entries.map((entry, i) => record(entry, tickets[i], failure))),
      abandon: (sent) => entries.forEach(({ outcome }) => outcome.end(sent)),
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
 * @param {Entry} entry @param {import('./outcome.js').Ticket} ticket @param {Failure} failure
 * @returns {Failure | undefined}
 */
function record(entry, ticket, { action: alone, error }) {
  if (!isPending(entry)) return undefined;
  const action = entry.outcome.fail(ticket, error, alone);
  if (action === 'fail') entry.error = entry.outcome.finalError(error);
  if (action === 'new-id') entry.refusal = error;
  return { action, error };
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
  for (const chunk of chunks(byKey.values())) {
    try {
      await dispatcher.run({ ...target, bulk: true }, scope, new Chunk(target, chunk, dispatcher.cluster.clock));
    } catch (caught) {
      for (const entry of chunk.filter(isPending)) entry.error = entry.outcome.finalError(expected(caught));
    }
  }
  const entries = items.map((fields) => /** @type {Entry} */ (byKey.get(identity(fields))));
  if (entries.every(({ error }) => !error)) return entries.map(({ result }) => convert(result));
  throw new BatchError(entries.map(({ result, error }) =>
    (error ? { status: 'rejected', reason: error } : { status: 'fulfilled', value: convert(result) })));
}

module.exports = { identity, runBatch };
