// Creates a bucket, or accepts an existing one.
'use strict';

const { bucketPath } = require('./encoding.js');
const { BucketExistsError, expected, lastFailure } = require('./errors.js');
const { backoff } = require('./retry.js');
const { differences } = require('./settings.js');

/** @typedef {import('./dispatcher.js').Dispatcher} Dispatcher */
/** @typedef {import('./scope.js').Scope} Scope */
/** @typedef {Record<string, unknown>} Settings As in the HTTP API. */

const operation = 'createBucket';

/** @param {string} message */
const exists = (message) => new BucketExistsError('BUCKET_EXISTS', message, { outcome: 'rejected', status: 409 });

/** @param {Dispatcher} dispatcher @param {string} name @param {Settings} settings @param {Scope} scope */
function put(dispatcher, name, settings, scope) {
  const [url, body] = [bucketPath(name), Buffer.from(JSON.stringify(settings))];
  return dispatcher.call({ operation, kind: 'idempotent', bulk: true, method: 'PUT', url, body }, {}, scope);
}

/** @param {Dispatcher} dispatcher @param {string} name @param {Settings} settings @param {Scope} scope */
async function createBucket(dispatcher, name, settings, scope) {
  const { status, retried } = await put(dispatcher, name, settings, scope);
  if (status !== 201 && !retried) throw exists(`bucket "${name}" exists; set existOk to use it`);
}

/**
 * Reads before it writes, because a read needs neither a majority nor the `manage` permission.
 * @param {Dispatcher} dispatcher @param {string} name @param {Settings} settings @param {Scope} scope
 */
async function ensureBucket(dispatcher, name, settings, scope) {
  /** @type {import('./errors.js').StarlingError | undefined} */
  let refusal;
  for (let round = 0; ; round++) {
    let actual;
    try {
      const url = bucketPath(name);
      actual = (await dispatcher.call({ operation, kind: 'read', method: 'GET', url }, {}, scope)).json;
    } catch (caught) {
      const error = expected(caught);
      if (error.reason !== 'UNKNOWN_BUCKET') throw refusal ?? Object.assign(error, { outcome: 'rejected' });
    }
    if (actual) {
      const found = differences(settings, actual);
      if (found.length === 0) return;
      throw exists(`bucket "${name}" exists with other settings: ${found.join('; ')}`);
    }
    try {
      await put(dispatcher, name, settings, scope);
      return;
    } catch (caught) {
      // Another client has won a race, and the node has compared more settings than this call names.
      if (lastFailure(caught).reason !== 'BUCKET_EXISTS') throw refusal?.outcome === 'unknown' ? refusal : caught;
      if (refusal?.outcome !== 'unknown') refusal = expected(caught);
    }
    await scope.sleep(backoff(round, Math.random()));
  }
}

module.exports = { createBucket, ensureBucket };
