'use strict';

const { Bucket } = require('./bucket.js');
const { Cluster } = require('./cluster.js');
const { resolveCodec } = require('./codecs.js');
const { Dispatcher } = require('./dispatcher.js');
const { bucketPath, keyFields, duration } = require('./encoding.js');
const { BucketExistsError, LeaseLostError } = require('./errors.js');
const { itemFromJson } = require('./item.js');
const { acquire } = require('./lease.js');
const { CALL, checkOptions, withParameter } = require('./options.js');
const { Session } = require('./session.js');
const { Transaction } = require('./transaction.js');

/** @typedef {import('./codecs.js').CodecChoice} CodecChoice */
/** @typedef {import('./lease.js').LeaseOptions} LeaseOptions */
/** @typedef {import('./options.js').CallOptions} CallOptions */
/**
 * @typedef {object} ClientOptions
 * @property {number} [timeout] Milliseconds for each call and its retries; 10,000 by default.
 * @property {boolean} [discover] If false, the client uses only the given addresses, such as a proxy.
 * @property {string} [datacenter] The datacenter to prefer; by default that of the first node to answer.
 * @property {string} [clusterId] The cluster to accept; by default that of the first node to answer.
 * @property {string} [token] A user's bearer token. It requires https.
 * @property {Pick<import('node:tls').ConnectionOptions,
 *   'ca' | 'cert' | 'key' | 'pfx' | 'passphrase' | 'servername'>} [tls]
 */
/**
 * @typedef {object} BucketSettings
 * @property {'siblings' | 'lww' | 'merge' | 'counter' | 'linearizable'} [conflict]
 * @property {number} [n] The number of replicas.
 * @property {Record<string, number>} [datacenters] The number of replicas in each datacenter.
 * @property {import('./options.js').Level} [r]
 * @property {import('./options.js').Level} [w]
 * @property {string} [durability]
 * @property {import('./encoding.js').Duration} [ttl]
 * @property {number} [maxBytes]
 * @property {boolean} [strict] Makes strict quorums the default, which a call overrides with `sloppy`.
 */

const BUCKET_SETTINGS = ['conflict', 'n', 'datacenters', 'r', 'w', 'durability', 'ttl', 'maxBytes', 'strict'];

/** A client of one cluster. Share it: it connects on first use, and reuses its connections. */
class Client {
  #dispatcher;
  /** @type {Map<string, import('./counter.js').Writer>} */
  #writers = new Map();

  /**
   * @param {string | URL | readonly (string | URL)[]} addresses The HTTP API of one or more nodes.
   * @param {ClientOptions} options
   */
  constructor(addresses, options = {}) {
    checkOptions(options, ['timeout', 'discover', 'datacenter', 'clusterId', 'token', 'tls']);
    this.#dispatcher = new Dispatcher(new Cluster([addresses].flat(), options), options.timeout ?? 10_000);
  }

  /**
   * Returns an existing bucket, without a request. Its values are bytes unless `codec` is set.
   * @template {CodecChoice} [C='bytes']
   * @param {string} name @param {{codec?: C}} options
   * @returns {Bucket<import('./codecs.js').ValueOf<C>>}
   */
  bucket(name, options = {}) {
    checkOptions(options, ['codec']);
    return new Bucket(this.#dispatcher, this.#writers, name, resolveCodec(options.codec));
  }

  /**
   * Creates a bucket. With `existOk`, it may already exist, but only with the same settings.
   * @template {CodecChoice} [C='bytes']
   * @param {string} name @param {BucketSettings & CallOptions & {codec?: C, existOk?: boolean}} options
   * @returns {Promise<Bucket<import('./codecs.js').ValueOf<C>>>}
   */
  async createBucket(name, options = {}) {
    checkOptions(options, [...BUCKET_SETTINGS, ...CALL, 'codec', 'existOk']);
    const { codec, existOk, timeout, signal, ttl, maxBytes, ...settings } = options;
    const bucket = this.bucket(name, { codec });
    const json = { ...settings, ttl: ttl === undefined ? undefined : duration(ttl), max_bytes: maxBytes };
    const { status, retried } = await this.#dispatcher.call(
      { kind: 'idempotent', bulk: true, method: 'PUT', url: bucketPath(name), body: Buffer.from(JSON.stringify(json)) },
      { timeout, signal },
    );
    if (status === 201 || retried || existOk) return bucket;
    throw new BucketExistsError('BUCKET_EXISTS', `bucket "${name}" exists; set existOk to use it`, {
      outcome: 'rejected',
    });
  }

  /**
   * Deletes a bucket and all its items.
   * @param {string} name @param {CallOptions} options
   */
  async dropBucket(name, options = {}) {
    checkOptions(options, CALL);
    const path = bucketPath(name);
    await this.#dispatcher.call({ kind: 'once', method: 'DELETE', url: withParameter(path, 'confirm', name) }, options);
    for (const url of this.#writers.keys()) {
      if (url.startsWith(`${path}/`)) this.#writers.delete(url);
    }
  }

  /**
   * Starts a session, or continues one. Pass it to calls as the option `session`.
   * @param {string} [token]
   */
  session(token) {
    return new Session(token);
  }

  /** Starts a list of writes to commit atomically. */
  transaction() {
    return new Transaction(this.#dispatcher);
  }

  /**
   * Reads up to 100 items of linearizable buckets as of one instant.
   * @template T
   * @param {Iterable<readonly [Bucket<T>, import('./encoding.js').Key]>} references @param {CallOptions} options
   * @returns {Promise<import('./item.js').Item<T>[]>}
   */
  async snapshot(references, options = {}) {
    checkOptions(options, CALL);
    const list = [...references];
    const items = list.map(([bucket, key]) => ({ bucket: bucket.name, ...keyFields(key) }));
    const body = Buffer.from(JSON.stringify({ items }));
    const url = '/v1/transactions/get';
    const { json } = await this.#dispatcher.call({ kind: 'read', bulk: true, method: 'POST', url, body }, options);
    return list.map(([bucket], i) => itemFromJson(bucket.codec, json.items[i]));
  }

  /**
   * Waits for a lease, and holds it while `work` runs. If the lease is lost, its signal aborts, and
   * the call fails with a LeaseLostError once `work` has returned or has thrown an AbortError.
   * @template T
   * @param {string} name @param {(lease: import('./lease.js').Lease) => T | Promise<T>} work
   * @param {LeaseOptions} options @returns {Promise<T>}
   */
  async lease(name, work, options = {}) {
    if (typeof work !== 'function') throw new TypeError('expected lease(name, callback, options)');
    const lease = await this.acquireLease(name, options);
    const isLost = () => lease.signal.reason instanceof LeaseLostError;
    try {
      const result = await work(lease);
      if (!isLost()) return result;
    } catch (error) {
      if (!(isLost() && error instanceof Error && error.name === 'AbortError')) throw error;
    } finally {
      await lease.release();
    }
    throw lease.signal.reason;
  }

  /**
   * Waits for a lease, which the caller must release.
   * @param {string} name @param {LeaseOptions} options
   */
  acquireLease(name, options = {}) {
    return acquire(this.#dispatcher, name, options);
  }

  /** Aborts all calls, feeds and leases. A process can exit without closing an idle client. */
  close() {
    this.#dispatcher.cluster.close();
  }
}

module.exports = { Client };
