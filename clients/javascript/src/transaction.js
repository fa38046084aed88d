'use strict';

const { base64, duration, int64, keyFields } = require('./encoding.js');
const { CALL, checkOptions, CONDITIONS, EXPIRY } = require('./options.js');

/** @typedef {import('./encoding.js').Key} Key */
/** @typedef {import('./options.js').Expiry} Expiry */
/** @template T @typedef {import('./bucket.js').Bucket<T>} Bucket */
/** @template T @typedef {import('./options.js').Conditions<T> & {context?: string}} Conditions */

/** Collects up to 100 actions on items of linearizable buckets. `commit` applies all or none. */
class Transaction {
  #dispatcher;
  /** @type {object[]} */
  #actions = [];

  /**
   * Use `Client.transaction`.
   * @param {import('./dispatcher.js').Dispatcher} dispatcher
   */
  constructor(dispatcher) {
    this.#dispatcher = dispatcher;
  }

  /**
   * @template T
   * @param {Bucket<T>} bucket @param {Key} key @param {import('./codecs.js').Input<T>} value
   * @param {Conditions<T> & Expiry} options
   */
  set(bucket, key, value, options = {}) {
    return this.#push({ op: 'put', value_base64: base64(bucket.codec.encode(value)) }, bucket, key, options, EXPIRY);
  }

  /**
   * @template T
   * @param {Bucket<T>} bucket @param {Key} key @param {number | bigint} delta @param {Conditions<T> & Expiry} options
   */
  increment(bucket, key, delta = 1, options = {}) {
    return this.#push({ op: 'add', delta: String(int64(delta)) }, bucket, key, options, EXPIRY);
  }

  /** @template T @param {Bucket<T>} bucket @param {Key} key @param {Conditions<T>} options */
  delete(bucket, key, options = {}) {
    return this.#push({ op: 'delete' }, bucket, key, options, []);
  }

  /**
   * Changes an item's TTL without rewriting its value. The TTL `none` makes it permanent.
   * @template T
   * @param {Bucket<T>} bucket @param {Key} key @param {import('./encoding.js').Duration} ttl
   * @param {Conditions<T>} options
   */
  touch(bucket, key, ttl, options = {}) {
    checkOptions(options, [...CONDITIONS, 'context']);
    return this.#push({ op: 'touch' }, bucket, key, { ...options, ttl: duration(ttl) }, ['ttl']);
  }

  /**
   * Requires a condition of an item without changing the item.
   * @template T @param {Bucket<T>} bucket @param {Key} key @param {Conditions<T>} condition
   */
  check(bucket, key, condition) {
    return this.#push({ op: 'check' }, bucket, key, condition, []);
  }

  /**
   * If a condition is not met, the PreconditionError has the action's position in `metadata.action`.
   * Transactions with the same `token` commit at most once in ten minutes.
   * @param {import('./options.js').CallOptions & {token?: string}} options
   * @returns {Promise<{numbers: (bigint | undefined)[], repeated: boolean}>} The sums of increments, by position.
   */
  async commit(options = {}) {
    checkOptions(options, [...CALL, 'token']);
    const url = '/v1/transactions/write?int64=string';
    const body = Buffer.from(JSON.stringify({ actions: this.#actions, token: options.token }));
    const numbers = new Array(this.#actions.length).fill(undefined);
    const reply = await this.#dispatcher.call(
      { operation: 'transaction', kind: 'flagged', bulk: true, method: 'POST', url, body }, options);
    for (const { action, value } of reply.json.numbers ?? []) numbers[action] = BigInt(value);
    return { numbers, repeated: reply.json.repeated };
  }

  /**
   * @template T
   * @param {object} operation @param {Bucket<T>} bucket @param {Key} key
   * @param {Conditions<T> & Expiry} options @param {string[]} allowed
   */
  #push(operation, bucket, key, options, allowed) {
    checkOptions(options, [...CONDITIONS, 'context', ...allowed]);
    const { ttl, ifValue, ifAtLeast } = options;
    this.#actions.push({
      ...operation,
      ...keyFields(key),
      bucket: bucket.name,
      context: options.context,
      fence: options.fence,
      ttl: ttl === undefined ? undefined : duration(ttl),
      keep_ttl: options.keepTtl || undefined,
      if_absent: options.ifAbsent || undefined,
      if_present: options.ifPresent || undefined,
      if_version: options.ifVersion,
      if_value_base64: ifValue === undefined ? undefined : base64(bucket.codec.encode(ifValue)),
      if_at_least: ifAtLeast === undefined ? undefined : String(int64(ifAtLeast)),
    });
    return this;
  }
}

module.exports = { Transaction };
