// Compares the settings that a call names with those of an existing bucket. This file does no I/O.
'use strict';

const NANOSECONDS = /** @type {Record<string, number>} */ (
  { ns: 1, us: 1e3, 'µs': 1e3, 'μs': 1e3, ms: 1e6, s: 1e9, m: 60e9, h: 3600e9, d: 86_400e9 });
const DURATION_PART = /(\d+\.?\d*|\.\d+)(ns|[uµμm]s|[smhd])/g;

/** @param {unknown} value */
const lowercase = (value) => String(value).toLowerCase();

/** @param {unknown} value */
const level = (value) => ['one', 'two', 'three'].indexOf(lowercase(value)) + 1 || Number(value) || lowercase(value);

/**
 * Returns whole milliseconds, which nodes store. Text that is not a duration equals only itself.
 * @param {string} text
 */
function ttl(text) {
  if (text.replace(/^\+/, '').replace(DURATION_PART, '') !== '') return text;
  let sum = 0;
  for (const [, amount, unit] of text.matchAll(DURATION_PART)) sum += Number(amount) * NANOSECONDS[unit];
  return Math.round(sum / 1e6);
}

/** @type {Record<string, (value: any) => unknown>} Gives all spellings of a setting one form. */
const MEANINGS = {
  conflict: (value) => lowercase(value).replace(/^linear$/, 'linearizable'),
  n: Number,
  datacenters: (value) => JSON.stringify(Object.entries(value ?? {}).sort()),
  r: level,
  w: level,
  durability: lowercase,
  ttl: (value) => ttl(value ?? 'none'),
  max_bytes: (value) => value ?? 0,
  strict: Boolean,
};

/**
 * Describes the settings that differ. The conflict policy counts even if the call omits it, because it
 * decides what the application's writes mean.
 * @param {Record<string, unknown>} wanted @param {Record<string, unknown>} actual Both as in the HTTP API.
 */
function differences(wanted, actual) {
  // As in the HTTP API, an empty string and an `n` of 0 select the default.
  const named = Object.entries({ ...wanted, conflict: wanted.conflict || 'siblings' })
    .filter(([name, value]) => (value ?? '') !== '' && !(name === 'n' && value === 0));
  const different = named.filter(([name, value]) => MEANINGS[name](value) !== MEANINGS[name](actual[name]));
  return different.map(([name, value]) => {
    const option = name === 'max_bytes' ? 'maxBytes' : name;
    return `${option} is ${JSON.stringify(actual[name]) ?? 'not set'} instead of ${JSON.stringify(value)}`;
  });
}

module.exports = { differences };
