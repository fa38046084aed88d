// What an operator can observe. Nothing here may carry a key, a value or a credential, so errors appear
// only as their reasons: their messages can quote a key.
'use strict';

const { channel } = require('node:diagnostics_channel');
const { validateHeaderName, validateHeaderValue } = require('node:http');

/**
 * @typedef {object} AttemptInfo
 * @property {string} operation The library's method, such as `get` or `counter.add`.
 * @property {string} [bucket]
 * @property {string} address
 * @property {number} attempt The number of the attempt within its call, from 1.
 */
/** @typedef {AttemptInfo & {headers: Record<string, string>}} Attempt The hook may add to `headers`. */
/**
 * @typedef {object} AttemptEnd
 * @property {number} [status] The HTTP status, if there was a response.
 * @property {string} [reason] Absent after a success, and `ABANDONED` if the call no longer needed the attempt.
 */
/** @typedef {(end: AttemptEnd) => void} EndHook */
/** @typedef {(attempt: Attempt) => EndHook | void} AttemptHook */
/**
 * A message on the diagnostics channel `starling-db`.
 * @typedef {({event: 'retry' | 'failover', previousAddress: string, reason: string} & AttemptInfo) |
 *   {event: 'address-failed', address: string, ip?: string, reason: string} |
 *   {event: 'address-recovered', address: string, ip?: string} |
 *   {event: 'unknown-datacenter', datacenter: string, known: string[]} |
 *   {event: 'reload-failed', files: string[], reason: string} | {event: 'hook-failed', error: unknown}} Diagnostic
 */

const diagnostics = channel('starling-db');

/** @param {Diagnostic} message */
const publish = (message) => diagnostics.publish(message);

/** @param {string} url */
function bucketOf(url) {
  const [, segment] = /^\/v1\/buckets\/([^/?]+)/.exec(url) ?? [];
  return segment && decodeURIComponent(segment);
}

/**
 * A hook's exception must not end a call, because another attempt of a write may be open.
 * @template T @param {() => T} hook
 */
function guarded(hook) {
  /** @param {unknown} error */
  const report = (error) => publish({ event: 'hook-failed', error });
  try {
    const result = hook();
    Promise.resolve(result).catch(report);
    return result;
  } catch (error) {
    report(error);
    return undefined;
  }
}

/**
 * Calls the application's hook, and returns the headers that it has set. Neither this nor `onEnd` throws.
 * @param {AttemptHook} hook @param {AttemptInfo} info
 * @returns {{headers?: Record<string, string>, onEnd?: EndHook}}
 */
function callHook(hook, info) {
  const attempt = { ...info, headers: {} };
  const onEnd = guarded(() => hook(attempt));
  const headers = guarded(() => {
    for (const [name, value] of Object.entries(attempt.headers)) {
      validateHeaderName(name);
      validateHeaderValue(name, value);
    }
    return attempt.headers;
  });
  return { headers, onEnd: typeof onEnd === 'function' ? (end) => guarded(() => onEnd(end)) : undefined };
}

module.exports = { bucketOf, callHook, publish };
