'use strict';

const { acquire, leaseUrl } = require('./acquisition.js');
const { Bucket } = require('./bucket.js');
const { Cluster } = require('./cluster.js');
const { resolveCodec } = require('./codecs.js');
const { createBucket, ensureBucket } = require('./creation.js');
const { Dispatcher } = require('./dispatcher.js');
const { base64url, bucketPath, duration, headerList, keyFields } = require('./encoding.js');
const { LeaseLostError } = require('./errors.js');
const { itemFromJson } = require('./item.js');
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
 * @property {string | (() => string | Promise<string>)} [token] A user's bearer token. It requires https. A
 *   function is called for each call, and again if a node refuses the token.
 * @property {string} [tokenFile] A file with the token, which the client reads again when it changes.
 * @property {import('./credentials.js').TlsOptions} [tls]
 * @property {import('./diagnostics.js').AttemptHook} [onAttempt] Runs before each attempt, in the caller's async
 *   context. If it returns a function, that function runs once when the attempt ends.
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
    checkOptions(options, ['timeout', 'discover', 'datacenter', 'clusterId', 'token', 'tokenFile', 'tls', 'onAttempt']);
    const cluster = new Cluster([addresses].flat(), options);
    this.#dispatcher = new Dispatcher(cluster, options.timeout ?? 10_000, options.onAttempt);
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
   * Creates a bucket. With `existOk`, it may already exist, if it has the same conflict policy and the
   * settings that the call names. That case needs neither a majority nor the `manage` permission.
   * @template {CodecChoice} [C='bytes']
   * @param {string} name @param {BucketSettings & CallOptions & {codec?: C, existOk?: boolean}} options
   * @returns {Promise<Bucket<import('./codecs.js').ValueOf<C>>>}
   */
  async createBucket(name, options = {}) {
    checkOptions(options, [...BUCKET_SETTINGS, ...CALL, 'codec', 'existOk']);
    const { codec, existOk, timeout, signal, ttl, maxBytes, ...settings } = options;
    const bucket = this.bucket(name, { codec });
    const json = { ...settings, ttl: ttl === undefined ? undefined : duration(ttl), max_bytes: maxBytes };
    const dispatcher = this.#dispatcher;
    const scope = dispatcher.scope({ timeout, signal });
    await dispatcher.track(() => (existOk ? ensureBucket : createBucket)(dispatcher, name, json, scope));
    return bucket;
  }

  /**
   * Deletes a bucket and all its items. `onMissedNodes` receives the names of any nodes that have not
   * confirmed the drop, and may serve the bucket until they learn of it.
   * @param {string} name @param {CallOptions & {onMissedNodes?: (names: string[]) => void}} options
   */
  async dropBucket(name, options = {}) {
    checkOptions(options, [...CALL, 'onMissedNodes']);
    const path = bucketPath(name);
    const { incoming } = await this.#dispatcher.call(
      { operation: 'dropBucket', kind: 'once', method: 'DELETE', url: withParameter(path, 'confirm', name) }, options);
    for (const url of this.#writers.keys()) {
      if (url.startsWith(`${path}/`)) this.#writers.delete(url);
    }
    const missed = headerList(incoming.headers['starling-missed-nodes']);
    if (missed.length > 0) options.onMissedNodes?.(missed);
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
   * Reports whether this user has committed a transaction with a token in the last ten minutes. A delayed
   * request can still commit afterward.
   * @param {string} token @param {CallOptions} options @returns {Promise<boolean>}
   */
  async isCommitted(token, options = {}) {
    checkOptions(options, CALL);
    if (token === '') throw new TypeError('a token must not be empty');
    const url = `/v1/transactions/tokens/${base64url(token)}?encoding=base64url`;
    const { json } = await this.#dispatcher.call(
      { operation: 'isCommitted', kind: 'read', method: 'GET', url }, options);
    return json.committed;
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
    const { json } = await this.#dispatcher.call(
      { operation: 'snapshot', kind: 'read', bulk: true, method: 'POST', url, body }, options);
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
    return this.#dispatcher.track(() => this.#hold(name, work, options));
  }

  /**
   * @template T
   * @param {string} name @param {(lease: import('./lease.js').Lease) => T | Promise<T>} work
   * @param {LeaseOptions} options @returns {Promise<T>}
   */
  async #hold(name, work, options) {
    const lease = await this.acquireLease(name, options);
    const isLost = () => lease.signal.reason instanceof LeaseLostError;
    try {
      const result = await work(lease);
      if (!isLost()) return result;
    } catch (error) {
      if (!(isLost() && /** @type {Error | undefined} */ (error)?.name === 'AbortError')) throw error;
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
    return this.#dispatcher.track(() => acquire(this.#dispatcher, name, options));
  }

  /**
   * Describes the holder of a lease, or returns undefined if the lease is free.
   * @param {string} name @param {CallOptions & {bucket?: string}} options
   * @returns {Promise<{token: string, label?: string, since: Date, expires?: Date} | undefined>}
   */
  async leaseHolder(name, options = {}) {
    checkOptions(options, [...CALL, 'bucket']);
    const url = leaseUrl(name, options.bucket);
    const { status, json } = await this.#dispatcher.call(
      { operation: 'leaseHolder', kind: 'read', method: 'GET', url, absentOk: true }, options);
    if (status === 404) return undefined;
    const { token, label, since, expires } = json;
    return { token, label, since: new Date(since), expires: expires && new Date(expires) };
  }

  /**
   * Aborts all calls, feeds and leases. A process can exit without closing an idle client.
   *
   * With `drain`, it first waits until no call is running, and returns a promise. That includes calls
   * that start meanwhile, the callbacks of `lease`, and the releases after aborted acquisitions, but not
   * feeds or `waitChange`. `timeout` and `signal` end that wait early; by default it is unlimited.
   * @template {boolean} [D=false]
   * @param {CallOptions & {drain?: D}} [options]
   * @returns {D extends true ? Promise<void> : void}
   */
  close(options) {
    const dispatcher = this.#dispatcher;
    if (!options?.drain) return /** @type {any} */ (dispatcher.cluster.close());
    checkOptions(options, [...CALL, 'drain']);
    const scope = dispatcher.scope({ timeout: options.timeout ?? Infinity, signal: options.signal });
    return /** @type {any} */ (dispatcher.drain(scope).then(() => dispatcher.cluster.close()));
  }

  /** Closes the client after its calls have finished. */
  async [Symbol.asyncDispose]() {
    await this.close({ drain: true });
  }
}

module.exports = { Client };
