// Counts and deletes ranges of sort keys, which can take several requests.
'use strict';

const { outcomeUnknown } = require('./errors.js');
const { READ, withOptions, withParameter, WRITE } = require('./options.js');

/** @typedef {import('./dispatcher.js').Dispatcher} Dispatcher */
/** @typedef {import('./encoding.js').Bytes} Bytes */
/** @typedef {{prefix?: Bytes, from?: Bytes, to?: Bytes}} Bounds `from` and `to` are inclusive. */
/** @typedef {import('./options.js').ReadOptions & Bounds} CountOptions */
/** @typedef {import('./options.js').WriteOptions & CountOptions} DeleteOptions */

const BOUNDS = /** @type {const} */ (['prefix', 'from', 'to']);
const headers = { 'starling-partial': 'true' };

/** @param {Dispatcher} dispatcher @param {string} operation @param {string} route @param {CountOptions} options */
async function countRange(dispatcher, operation, route, options) {
  const first = withOptions(route, options, [...READ, ...BOUNDS]);
  let count = 0;
  for (let url = first; ;) {
    const { json } = await dispatcher.call(
      { operation, kind: 'read', bulk: true, method: 'GET', url, headers }, options);
    count += json.count;
    if (json.complete) return count;
    url = withParameter(first, 'page_token', json.next_page_token);
  }
}

/**
 * @param {Dispatcher} dispatcher @param {string} operation @param {string} route
 * @param {DeleteOptions & {all?: boolean}} options
 * @param {import('./scope.js').Scope} [scope] Without it, the timeout applies to each request.
 */
async function deleteRange(dispatcher, operation, route, options, scope) {
  const first = withOptions(route, options, [...WRITE, 'r', ...BOUNDS, 'all']);
  for (const bound of BOUNDS) {
    // Ignoring the bound would silently widen the range.
    if (bound in options && options[bound] === undefined) throw new TypeError(`${bound} is undefined; omit it`);
  }
  const total = { deleted: 0, spared: 0 };
  for (let url = first; ;) {
    // A repetition, by the client or a proxy, would also delete the writes that were made since.
    const { status, json } = await dispatcher
      .call({ operation, kind: 'once', postsToProxies: true, method: 'DELETE', url, headers }, options, scope)
      .catch((error) => { throw url !== first && error.outcome === 'rejected' ? outcomeUnknown(error) : error; });
    total.deleted += json.deleted;
    total.spared += json.spared;
    if (status !== 202) return total;
    url = withParameter(first, 'page_token', json.next_page_token);
  }
}

module.exports = { countRange, deleteRange };
