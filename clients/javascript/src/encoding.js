// Converts keys, integers and durations to and from their wire formats, without loss.
'use strict';

const { isUtf8 } = require('node:buffer');
// These checks also work across realms, as under Jest, where `instanceof` does not.
const { isDate, isUint8Array } = require('node:util').types;

/** @typedef {string | Uint8Array} Bytes A string stands for its UTF-8 encoding. */
/** @typedef {Bytes | readonly [partitionKey: Bytes, sortKey: Bytes]} Key */
/** @typedef {Date | string} Time A string must have the format of RFC 3339. */
/** @typedef {number | string} Duration Milliseconds, or text such as `90s` or `7d`. */

/** @param {unknown} text */
function wellFormed(text) {
  if (typeof text !== 'string') throw new TypeError(`expected a string, got ${typeof text}`);
  if (/\p{Surrogate}/u.test(text)) throw new TypeError('the string has a lone surrogate, which UTF-8 cannot encode');
  return text;
}

/**
 * Returns a copy, so that a retry sends the same bytes even if the caller reuses its buffer.
 * @param {Bytes} bytes
 */
function toBuffer(bytes) {
  if (isUint8Array(bytes)) return Buffer.from(bytes);
  if (typeof bytes === 'string') return Buffer.from(wellFormed(bytes));
  throw new TypeError(`expected a string or a Uint8Array, got ${typeof bytes}`);
}

/** @param {Bytes} bytes */
const base64url = (bytes) => toBuffer(bytes).toString('base64url');

/** @param {Bytes} bytes */
const base64 = (bytes) => toBuffer(bytes).toString('base64');

/** @param {Bytes} key */
function keySegment(key) {
  const segment = base64url(key);
  if (!segment) throw new TypeError('a partition key, element, field or lease name must not be empty');
  return segment;
}

/** @param {string} name The name of a bucket or an index. */
function nameSegment(name) {
  if (/^\.{0,2}$/.test(wellFormed(name))) throw new TypeError(`invalid name "${name}"`);
  return encodeURIComponent(name);
}

/** @param {string} name */
const bucketPath = (name) => `/v1/buckets/${nameSegment(name)}`;

/** @param {Key} key @returns {readonly [Bytes, Bytes]} */
function splitKey(key) {
  if (typeof key === 'string' || isUint8Array(key)) return [key, ''];
  if (Array.isArray(key) && key.length === 2) return key;
  throw new TypeError('a key must be a string, a Uint8Array or [partitionKey, sortKey]');
}

/** @param {string} route @param {Key} key */
function keyUrl(route, key) {
  const [partition, sort] = splitKey(key);
  const url = `${route}/${keySegment(partition)}?encoding=base64url`;
  return sort === '' ? url : `${url}&sort=${base64url(sort)}`;
}

/** @param {Key} key */
function keyFields(key) {
  const [partition, sort] = splitKey(key);
  return { partition_key_base64: base64(partition), sort_key_base64: base64(sort) };
}

/**
 * Reads a JSON field that has a `_base64` variant. The result is a string if it is valid UTF-8.
 * @param {Record<string, any>} object @param {string} name @returns {string | Buffer}
 */
function bytesField(object, name) {
  if (name in object) return object[name];
  const bytes = Buffer.from(object[`${name}_base64`] ?? '', 'base64');
  return isUtf8(bytes) ? bytes.toString() : bytes;
}

/** @param {string | string[] | undefined} header A comma-separated list. */
const headerList = (header) => (header ? String(header).split(/,\s*/) : []);

/** @param {bigint} value */
const fitsInt64 = (value) => BigInt.asIntN(64, value) === value;

/** @param {number | bigint} value */
function int64(value) {
  if (typeof value === 'bigint' ? fitsInt64(value) : Number.isSafeInteger(value)) return BigInt(value);
  throw new TypeError(`expected a safe integer or a 64-bit bigint, got ${typeof value} ${value}`);
}

/** @param {Duration} value */
function duration(value) {
  if (typeof value === 'string') return value;
  if (Number.isFinite(value) && value > 0) return `${Math.ceil(value)}ms`;
  throw new TypeError(`expected a positive number of milliseconds or text such as "7d", got ${value}`);
}

/** @param {Time} value */
function timestamp(value) {
  if (typeof value === 'string') return wellFormed(value);
  if (isDate(value) && !Number.isNaN(value.getTime())) return value.toISOString();
  throw new TypeError(`expected a valid Date or an RFC 3339 time, got ${value}`);
}

module.exports = {
  base64, base64url, bucketPath, bytesField, duration, fitsInt64, headerList, int64, keyFields, keySegment, keyUrl,
  nameSegment, splitKey, timestamp, toBuffer, wellFormed,
};
