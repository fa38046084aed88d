'use strict';

const { inspect } = require('node:util');
const { bytesField } = require('./encoding.js');
const { SiblingsError } = require('./errors.js');

/** @typedef {import('./encoding.js').Bytes} Bytes */
/** @typedef {{bytes?: Buffer, version?: string, expires?: string}} Version */
/**
 * @typedef {object} Written
 * @property {string} [version] Absent if the write was retried and has been replaced since.
 * @property {string} [context] The context with which a further put replaces this write.
 * @property {Date} [expires]
 */

/**
 * An item as a read found it: with no value, one value, or several concurrent values (siblings).
 * @template T
 */
class Item {
  #codec;
  #versions;
  /** @type {T[] | undefined} */
  #values;

  /**
   * @param {import('./codecs.js').Codec<T>} codec @param {readonly [Bytes, Bytes]} key
   * @param {Version[]} versions @param {string | undefined} context @param {boolean} stale
   */
  constructor(codec, key, versions, context, stale = false) {
    this.#codec = codec;
    this.#versions = versions;
    /** The partition key and the sort key. A key from the cluster is a string if it is valid UTF-8. */
    this.key = key;
    this.exists = versions.length > 0;
    /** Pass this to `put` or `delete` to replace exactly these values. Items of a feed have none. */
    this.context = context;
    /** True if too few owners answered a get, so the item may lack acknowledged writes. */
    this.stale = stale;
    const only = versions.length === 1 ? versions[0] : undefined;
    /** The version of the only value, for `ifVersion`. */
    this.version = only?.version;
    /** The expiration time of the only value. */
    this.expires = only?.expires ? new Date(only.expires) : undefined;
    /**
     * After a read with `at`, the kinds of the archive's notices for that time, such as `rounded`.
     * @type {string[] | undefined}
     */
    this.notices = undefined;
  }

  /** All values. They are decoded on first use, so that a malformed one does not end a scan or a feed. */
  get values() {
    this.#values ??= this.#versions.flatMap(({ bytes }) => (bytes ? [this.#codec.decode(bytes)] : []));
    return this.#values;
  }

  /**
   * The value, or undefined if there is none. Throws a SiblingsError if there are several with different bytes.
   * @returns {T | undefined}
   */
  get value() {
    const { values } = this;
    const first = this.#versions[0]?.bytes;
    if (values.length <= 1 || this.#versions.every(({ bytes }) => bytes && first?.equals(bytes))) return values[0];
    throw new SiblingsError('SIBLINGS', `the item has ${values.length} siblings; use values, or update with merge`);
  }

  toJSON() {
    const { key, values, version, expires, context, stale } = this;
    return { key, values, version, expires, context, ...(stale && { stale }) };
  }

  [inspect.custom]() {
    try {
      return this.toJSON();
    } catch {
      return { key: this.key, undecodable: this.#versions };
    }
  }
}

/** @param {Record<string, any>[]} versions @returns {Version[]} */
function liveVersions(versions) {
  return versions.filter(({ tombstone }) => !tombstone).map((json) => ({
    bytes: 'value' in json || 'value_base64' in json ? Buffer.from(bytesField(json, 'value')) : undefined,
    version: json.version,
    expires: json.expires,
  }));
}

/** @template T @param {import('./codecs.js').Codec<T>} codec @param {Record<string, any>} json @returns {Item<T>} */
function itemFromJson(codec, json) {
  const key = /** @type {const} */ ([bytesField(json, 'partition_key'), bytesField(json, 'sort_key')]);
  return new Item(codec, key, liveVersions(json.versions), json.context, json.stale);
}

/**
 * @template T
 * @param {import('./codecs.js').Codec<T>} codec @param {readonly [Bytes, Bytes]} key
 * @param {import('./exchange.js').Reply} reply @returns {Item<T>}
 */
function itemFromReply(codec, key, reply) {
  const { status, incoming, body, json } = reply;
  const headers = /** @type {Record<string, string | undefined>} */ (incoming.headers);
  const versions = status === 200
    ? [{ bytes: body, version: headers['starling-version'], expires: headers['starling-expires'] }]
    : liveVersions(status === 300 ? json : []);
  return new Item(codec, key, versions, headers['starling-context'], isStale(reply));
}

/**
 * Reports whether too few owners answered a get.
 * @param {import('./exchange.js').Reply} reply
 */
function isStale({ incoming }) {
  return incoming.headers['starling-stale'] !== undefined;
}

/** @param {Record<string, any>} json @returns {Written} */
function writtenFromJson({ version, context, expires }) {
  return { version, context, expires: expires && new Date(expires) };
}

module.exports = { isStale, Item, itemFromJson, itemFromReply, liveVersions, writtenFromJson };
