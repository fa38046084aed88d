// Follows a bucket's change feed across connections and nodes.
'use strict';

const { performance } = require('node:perf_hooks');
const { errorFromProblem, expected, UnavailableError } = require('./errors.js');
const { EventParser } = require('./events.js');
const { networkError } = require('./exchange.js');
const { itemFromJson } = require('./item.js');
const { READ, withOptions, withParameter } = require('./options.js');
const { backoff, blamesAddress, blamesCredentials, isRefusal, isTransient } = require('./retry.js');

/**
 * - `change`: an item was written, or deleted if it does not exist. Changes can repeat.
 * - `checkpoint`: all earlier changes were delivered. Pass it as `since` to resume.
 * - `reset`: a scan of all items begins. Discard the items received before it.
 * @template T
 * @typedef {{type: 'change', item: import('./item.js').Item<T>} | {type: 'checkpoint', checkpoint: string} |
 *   {type: 'reset'}} FeedEvent
 */
/**
 * @typedef {object} WatchOptions
 * @property {string | Date} [since] A checkpoint, a time, or `beginning`. The default is the call of `watch`.
 * @property {import('./encoding.js').Bytes} [prefix] Selects partition keys.
 * @property {import('./options.js').Level} [r] The consistency of the scan after `beginning`.
 * @property {boolean} [strict] Applies to that scan, as does `sloppy`.
 * @property {boolean} [sloppy]
 * @property {AbortSignal} [signal]
 */

const HEARTBEAT_MS = 1000;
const SILENCE_MS = 3 * HEARTBEAT_MS;

/**
 * Yields the complete server-sent events of a response, and closes it.
 * @param {import('node:http').IncomingMessage} incoming @param {import('./scope.js').Scope} scope
 * @param {string} origin
 * @returns {AsyncGenerator<Record<string, string>>}
 */
async function* readEvents(incoming, scope, origin) {
  const giveUp = () => incoming.destroy(new Error('the feed is silent'));
  const unsubscribe = scope.onAbort(giveUp);
  let timer = setTimeout(giveUp, SILENCE_MS);
  const parser = new EventParser();
  try {
    for await (const text of incoming.setEncoding('utf8')) {
      clearTimeout(timer); // a slow consumer is not a silent node
      yield* parser.push(text);
      timer = setTimeout(giveUp, SILENCE_MS);
    }
  } catch (cause) {
    throw networkError(origin, /** @type {Error} */ (cause));
  } finally {
    clearTimeout(timer);
    unsubscribe();
    incoming.destroy();
  }
  throw new UnavailableError('UNREACHABLE', `${origin} ended the feed`);
}

/** @param {string} since */
const isScan = (since) => since === 'beginning' || since.startsWith('scan.');

/**
 * @template T
 * @param {import('./dispatcher.js').Dispatcher} dispatcher @param {string} route
 * @param {import('./codecs.js').Codec<T>} codec @param {WatchOptions} options
 * @returns {AsyncGenerator<FeedEvent<T>, void, undefined>}
 */
async function* follow(dispatcher, route, codec, options, calledAt = performance.now()) {
  const { since, r, strict, sloppy, signal } = options;
  const { cluster } = dispatcher;
  if (since === undefined) cluster.clock.invalidate(); // an old estimate may have drifted
  const askedAt = performance.now();
  await dispatcher.discover(dispatcher.scope({ signal }));
  // Without a fixed start, a reconnection before the first checkpoint would miss changes.
  const start = since ?? new Date(cluster.clock.time(calledAt));
  let position = typeof start === 'string' ? start : start.toISOString();
  // That estimate lags by up to a round trip, so it can precede the creation of a new bucket.
  let latestStart = since ? undefined : new Date(cluster.clock.time(calledAt + performance.now() - askedAt) + 1);
  const scope = dispatcher.scope({ signal, timeout: Infinity });
  let failures = 0;
  while (!scope.aborted) {
    let url = withParameter(`${route}&heartbeat=${HEARTBEAT_MS}ms`, 'since', position);
    if (isScan(position)) url = withOptions(url, { r, strict, sloppy }, READ);
    let reply;
    try {
      reply = await dispatcher.call(
        { operation: 'watch', kind: 'read', holdMs: HEARTBEAT_MS, method: 'GET', url, events: true, stream: true },
        {}, scope);
      latestStart = undefined;
      for await (const { event, data, id } of readEvents(reply.incoming, scope, reply.endpoint.origin)) {
        if (scope.aborted) break;
        if (event === 'problem') throw errorFromProblem(JSON.parse(data));
        if (event === 'reset') yield { type: 'reset' };
        if (event === 'change') yield { type: 'change', item: itemFromJson(codec, JSON.parse(data)) };
        if (!id) continue;
        position = id;
        failures = 0;
        yield { type: 'checkpoint', checkpoint: id };
      }
    } catch (caught) {
      if (scope.aborted) break;
      const error = expected(caught);
      if (latestStart && error.reason === 'WATCH_TOO_OLD') {
        [position, latestStart] = [latestStart.toISOString(), undefined];
        continue;
      }
      if (reply && blamesAddress(error)) cluster.noteFailure(reply.endpoint, error.reason);
      // An open stream has only one address and its first token. The call above tries the others, and the current one.
      if (!isTransient(error) && !(reply && (isRefusal(error) || blamesCredentials(error)))) throw error;
      await scope.sleep((Number(error.metadata.retry_after_ms) || 0) + backoff(failures++, Math.random()));
    }
  }
  throw scope.error();
}

module.exports = { follow, isScan };
