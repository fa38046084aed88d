// Sets and maps, in buckets with the conflict policy `merge`. Each element or field is an item.
'use strict';

const { bytesField, keyUrl, toBuffer } = require('./encoding.js');
const { outcomeUnknown } = require('./errors.js');
const { EXPIRY, RANGE, READ, withOptions, withParameter, WRITE } = require('./options.js');

/** @typedef {import('./encoding.js').Bytes} Bytes */
/** @typedef {import('./options.js').InSession} InSession */
/** @typedef {import('./options.js').RangeOptions} RangeOptions */
/** @typedef {import('./options.js').ReadOptions & InSession} GetOptions */
/** @typedef {import('./options.js').WriteOptions & import('./options.js').Expiry & InSession} PutOptions */
/** @typedef {import('./options.js').WriteOptions & import('./options.js').ReadOptions} DeleteOptions */

/** The requests that sets and maps have in common. */
class Entries {
  #dispatcher;
  #path;

  /** @param {import('./dispatcher.js').Dispatcher} dispatcher @param {string} path */
  constructor(dispatcher, path) {
    this.#dispatcher = dispatcher;
    this.#path = path;
  }

  /** @param {Bytes} name @param {object} options @param {string[]} allowed */
  #url(name, options, allowed) {
    return withOptions(keyUrl(this.#path, [name, '']), options, [...allowed, 'session']);
  }

  /** @param {Bytes} name @param {GetOptions} options */
  async get(name, options) {
    const url = this.#url(name, options, READ);
    const reply = await this.#dispatcher.call({ kind: 'read', method: 'GET', url, raw: true, absentOk: true }, options);
    return reply.status === 404 ? undefined : reply.body;
  }

  /** @param {Bytes} name @param {Buffer | undefined} body @param {PutOptions} options */
  async put(name, body, options) {
    const url = this.#url(name, options, [...WRITE, ...EXPIRY]);
    await this.#dispatcher.call({ kind: 'flagged', method: 'PUT', url, body }, options);
  }

  /** @param {Bytes} name @param {DeleteOptions & InSession} options */
  async delete(name, options) {
    const url = this.#url(name, options, [...WRITE, 'r']);
    await this.#dispatcher.call({ kind: 'flagged', method: 'DELETE', url }, options);
  }

  /** @param {DeleteOptions} options */
  async clear(options) {
    const all = withOptions(`${this.#path}?encoding=base64url&all=true`, options, [...WRITE, 'r']);
    const scope = this.#dispatcher.scope(options);
    for (let url = all; ;) {
      const { status, json } = await this.#dispatcher.call({ kind: 'once', method: 'DELETE', url }, options, scope)
        .catch((error) => { throw url !== all && error.outcome === 'rejected' ? outcomeUnknown(error) : error; });
      if (status !== 202) return;
      url = withParameter(all, 'page_token', json.next_page_token);
    }
  }

  /** @template T @param {RangeOptions} options @param {string} list @param {(entry: any) => T} convert */
  list(options, list, convert) {
    const url = withOptions(`${this.#path}?encoding=base64url`, options, RANGE);
    return this.#dispatcher.pages(url, options, list, convert);
  }
}

/** A set of strings or byte strings. An addition wins over a concurrent deletion. */
class ReplicatedSet {
  #entries;

  /**
   * Use `Bucket.setOf`.
   * @param {Entries} entries
   */
  constructor(entries) {
    this.#entries = entries;
  }

  /** @param {Bytes} element @param {PutOptions} options */
  add(element, options = {}) {
    return this.#entries.put(element, undefined, options);
  }

  /** @param {Bytes} element @param {GetOptions} options */
  async has(element, options = {}) {
    return (await this.#entries.get(element, options)) !== undefined;
  }

  /** @param {Bytes} element @param {DeleteOptions & InSession} options */
  delete(element, options = {}) {
    return this.#entries.delete(element, options);
  }

  /**
   * Deletes all elements, but not atomically.
   * @param {DeleteOptions} options
   */
  clear(options = {}) {
    return this.#entries.clear(options);
  }

  /**
   * Iterates in byte order. An element is a string if it is valid UTF-8.
   * @param {RangeOptions} options
   */
  values(options = {}) {
    return this.#entries.list(options, 'elements', (entry) => bytesField(entry, 'name'));
  }

  [Symbol.asyncIterator]() {
    return this.values();
  }
}

/**
 * A map whose fields are written independently. The last write to a field wins.
 * @template T
 */
class ReplicatedMap {
  #entries;
  #codec;

  /**
   * Use `Bucket.mapOf`.
   * @param {Entries} entries @param {import('./codecs.js').Codec<T>} codec
   */
  constructor(entries, codec) {
    this.#entries = entries;
    this.#codec = codec;
  }

  /** @param {Bytes} field @param {GetOptions} options @returns {Promise<T | undefined>} */
  async get(field, options = {}) {
    const bytes = await this.#entries.get(field, options);
    return bytes && this.#codec.decode(bytes);
  }

  /** @param {Bytes} field @param {import('./codecs.js').Input<T>} value @param {PutOptions} options */
  async set(field, value, options = {}) {
    await this.#entries.put(field, toBuffer(this.#codec.encode(value)), options);
  }

  /** @param {Bytes} field @param {DeleteOptions & InSession} options */
  delete(field, options = {}) {
    return this.#entries.delete(field, options);
  }

  /**
   * Deletes all fields, but not atomically.
   * @param {DeleteOptions} options
   */
  clear(options = {}) {
    return this.#entries.clear(options);
  }

  /**
   * Iterates in byte order. A field is a string if it is valid UTF-8.
   * @param {RangeOptions} options @returns {AsyncGenerator<[string | Buffer, T], void, undefined>}
   */
  entries(options = {}) {
    return this.#entries.list(options, 'fields', (entry) =>
      [bytesField(entry, 'name'), this.#codec.decode(Buffer.from(bytesField(entry, 'value')))]);
  }

  [Symbol.asyncIterator]() {
    return this.entries();
  }
}

module.exports = { Entries, ReplicatedMap, ReplicatedSet };
