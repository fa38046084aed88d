// Keeps a delayed attempt of a write from undoing a later write.
//
// Each attempt carries an expiry, until which a node applies it without asking whether its call has returned.
// In exchange, the client promises to report no success before its other attempts have expired. A write that
// begins after the success is therefore newer than anything that those attempts can do.
'use strict';

const { performance } = require('node:perf_hooks');
const { StarlingError, TimeoutError } = require('./errors.js');
const { withParameter } = require('./options.js');
const { uploadTime } = require('./retry.js');

const LIFETIME_MS = 500;
const MAX_LIFETIME_MS = 60_000; // nodes reject a longer one
const MS_PER_ITEM = 1;
const MAX_LATENCY_MS = 2000;
const PLACEHOLDER = Buffer.from('-');

/**
 * Returns the milliseconds until an attempt expires. Any value is safe. An attempt that outlives it costs a
 * lookup, and a lost one delays its call by it.
 * @param {Buffer | undefined} body @param {number} batchItems
 * @param {number} median The median duration of recent attempts. @param {number} factor See Outcome.
 */
function lifetime(body, batchItems, median, factor) {
  // A node may withhold a reply until the expiry, so an unlimited allowance could feed on itself.
  const latency = Math.min(2 * median, MAX_LATENCY_MS);
  const usual = LIFETIME_MS + uploadTime(body) + batchItems * MS_PER_ITEM + latency;
  return Math.floor(Math.min(usual * factor, MAX_LIFETIME_MS));
}

/**
 * Returns what to add to an expiry for the monotonic time by which every node's clock has passed it, or
 * -Infinity if the write's other attempts are harmless. The result rests on the node's time and the bound on
 * the nodes' clocks, so the client's estimate of the cluster's time may be wrong.
 * @param {import('node:http').IncomingMessage} incoming A successful response.
 */
function settleOffset({ headers: { 'starling-settle': header } }) {
  if (header === undefined) return -Infinity;
  const match = /^(\d+), *(\d+)$/.exec(String(header));
  if (!match) return Infinity; // no wait is known to suffice
  return performance.now() - Number(match[1]) + Number(match[2]) + 1;
}

/**
 * Waits until a monotonic time. It throws if the scope ends first, and at once if its deadline would.
 * @param {number} time @param {import('./scope.js').Scope} scope
 */
async function outwait(time, scope) {
  while (performance.now() < time) { // timers can fire early
    if (scope.aborted) throw scope.error();
    if (time > scope.deadline || scope.ended) throw unsettled();
    await scope.sleep(time - performance.now());
  }
}

const unsettled = () => new TimeoutError('TIMEOUT',
  'one attempt succeeded, but another could take effect after the deadline; use a longer timeout');

/**
 * Turns a write into its POST form. A proxy may repeat a PUT or a DELETE, and the client cannot outwait a copy
 * that it does not know of. Proxies that are written in Go also repeat a POST that has an Idempotency-Key,
 * unless it has a body.
 * @param {import('./exchange.js').Message} message
 */
function usePostForm(message) {
  message.postForm = true;
  if (message.method !== 'POST') message.url = withParameter(message.url, 'method', message.method);
  if (message.body?.length) return;
  message.url = withParameter(message.url, 'ignore_body', 'true');
  message.body = PLACEHOLDER;
}

/**
 * Replaces the errors with which release 0.8 rejects a POST form.
 * @param {StarlingError} error
 */
function explainPostForm(error) {
  const { reason, message, status } = error;
  if (reason !== 'UNKNOWN_ROUTE' && !message.endsWith('does not accept a request body')) return error;
  return new StarlingError('UNKNOWN_ROUTE', 'the node runs Starling 0.8, to which this library cannot write ' +
    'through a proxy or without discovery; upgrade the nodes first', { status, outcome: 'rejected' });
}

module.exports = { explainPostForm, lifetime, outwait, settleOffset, unsettled, usePostForm };
