// Splits a batch into requests, and retries only the items that failed.
'use strict';

const { BatchError, errorFromProblem, expected } = require('./errors.js');
const { Attempts } = require('./retry.js');

/** @typedef {import('./dispatcher.js').Dispatcher} Dispatcher */
/** @typedef {import('./errors.js').StarlingError} StarlingError */
/** @typedef {{partition_key_base64: string, sort_key_base64: string, value_base64?: string}} Fields */
/** @typedef {{fields: Fields, attempts: Attempts, result?: any, error?: StarlingError}} Entry */
/** @typedef {{url: string, kind: 'read' | 'flagged'}} Route */

const MAX_ITEMS = 1000;
const MAX_BYTES = 3 << 20; // leaves 1 MiB of a request for field names and request IDs

/** @param {Fields} fields */
const identity = (fields) => `${fields.partition_key_base64} ${fields.sort_key_base64}`;

/** @param {Iterable<Entry>} entries */
function* chunks(entries) {
  let chunk = [];
  let bytes = 0;
  for (const entry of entries) {
    const size = identity(entry.fields).length + (entry.fields.value_base64?.length ?? 0);
    if (chunk.length === MAX_ITEMS || (chunk.length > 0 && bytes + size > MAX_BYTES)) {
      yield chunk;
      chunk = [];
      bytes = 0;
    }
    chunk.push(entry);
    bytes += size;
  }
  if (chunk.length > 0) yield chunk;
}

/** @param {Route} route @param {Entry[]} entries @param {import('./clock.js').ClusterClock} clock */
function encode({ url, kind }, entries, clock) {
  /** @type {Record<string, string>} */
  const headers = {};
  if (kind === 'flagged') {
    for (const { attempts } of entries) attempts.requestId ??= clock.newId();
    headers['starling-attempt'] = entries.some(({ attempts }) => attempts.maybeApplied) ? 'retry' : 'first';
  }
  const items = entries.map(({ fields, attempts }) => ({ ...fields, request_id: attempts.requestId }));
  return { method: 'POST', url, headers, body: Buffer.from(JSON.stringify({ items })) };
}

/**
 * Gives each entry a result or an error.
 * @param {Dispatcher} dispatcher @param {Route} route @param {import('./scope.js').Scope} scope
 * @param {Entry[]} pending
 */
async function settle(dispatcher, route, scope, pending) {
  const { cluster } = dispatcher;
  /** @type {{action: import('./retry.js').Action, error: StarlingError}} The failure that steers the retry. */
  let steering;
  /** @param {Entry} entry @param {StarlingError} error */
  const record = (entry, error) => {
    const action = entry.attempts.record(error);
    if (action === 'fail') entry.error = entry.attempts.finalError(error);
    else steering = { action, error };
  };
  /** @param {import('./endpoint.js').Endpoint} endpoint @param {number} timeout */
  const attempt = async (endpoint, timeout) => {
    try {
      const { json } = await cluster.exchange(endpoint, encode(route, pending, cluster.clock), scope, timeout);
      pending.forEach((entry, i) => {
        const { item, written, error } = json.results[i];
        if (error) record(entry, errorFromProblem(error));
        else entry.result = item ?? written;
      });
    } catch (caught) {
      for (const entry of pending) record(entry, expected(caught));
    }
    pending = pending.filter((entry) => !entry.result && !entry.error);
    if (pending.length > 0) throw steering.error;
  };
  try {
    await dispatcher.discover(scope);
    await dispatcher.slots.run(scope, () =>
      dispatcher.retry({ kind: route.kind, bulk: true }, scope, { record: () => steering.action }, attempt));
  } catch (caught) {
    for (const entry of pending) entry.error = entry.attempts.finalError(expected(caught));
  }
}

/**
 * @template T
 * @param {Dispatcher} dispatcher @param {Route} route @param {Fields[]} items
 * @param {import('./options.js').CallOptions} options @param {(json: any) => T} convert
 */
async function runBatch(dispatcher, route, items, options, convert) {
  const scope = dispatcher.scope(options);
  // Only the last write to a key is sent, because the retry of an earlier one could overtake it.
  /** @type {Map<string, Entry>} */
  const byKey = new Map(items.map((fields) => [identity(fields), { fields, attempts: new Attempts(route.kind) }]));
  for (const chunk of chunks(byKey.values())) await settle(dispatcher, route, scope, chunk);
  const entries = items.map((fields) => /** @type {Entry} */ (byKey.get(identity(fields))));
  if (entries.every(({ error }) => !error)) return entries.map(({ result }) => convert(result));
  throw new BatchError(entries.map(({ result, error }) =>
    (error ? { status: 'rejected', reason: error } : { status: 'fulfilled', value: convert(result) })));
}

module.exports = { runBatch };
