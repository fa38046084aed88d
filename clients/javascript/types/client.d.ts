export type CodecChoice = import('./codecs.js').CodecChoice;
export type LeaseOptions = import('./lease.js').LeaseOptions;
export type CallOptions = import('./options.js').CallOptions;
export type ClientOptions = {
    /**
     * Milliseconds for each call and its retries; 10,000 by default.
     */
    timeout?: number | undefined;
    /**
     * If false, the client uses only the given addresses, such as a proxy.
     */
    discover?: boolean | undefined;
    /**
     * The datacenter to prefer; by default that of the first node to answer.
     */
    datacenter?: string | undefined;
    /**
     * The cluster to accept; by default that of the first node to answer.
     */
    clusterId?: string | undefined;
    /**
     * A user's bearer token. It requires https. A
     * function is called for each call, and again if a node refuses the token.
     */
    token?: string | (() => string | Promise<string>) | undefined;
    /**
     * A file with the token, which the client reads again when it changes.
     */
    tokenFile?: string | undefined;
    tls?: import("./credentials.js").TlsOptions | undefined;
    /**
     * Runs before each attempt, in the caller's async
     * context. If it returns a function, that function runs once when the attempt ends.
     */
    onAttempt?: import("./diagnostics.js").AttemptHook | undefined;
};
export type BucketSettings = {
    conflict?: "merge" | "counter" | "siblings" | "linearizable" | "lww" | undefined;
    /**
     * The number of replicas.
     */
    n?: number | undefined;
    /**
     * The number of replicas in each datacenter.
     */
    datacenters?: Record<string, number> | undefined;
    r?: import("./options.js").Level | undefined;
    w?: import("./options.js").Level | undefined;
    durability?: string | undefined;
    ttl?: import("./encoding.js").Duration | undefined;
    maxBytes?: number | undefined;
    /**
     * Makes strict quorums the default, which a call overrides with `sloppy`.
     */
    strict?: boolean | undefined;
};
/** A client of one cluster. Share it: it connects on first use, and reuses its connections. */
export class Client {
    /**
     * @param {string | URL | readonly (string | URL)[]} addresses The HTTP API of one or more nodes.
     * @param {ClientOptions} options
     */
    constructor(addresses: string | URL | readonly (string | URL)[], options?: ClientOptions);
    /**
     * Returns an existing bucket, without a request. Its values are bytes unless `codec` is set.
     * @template {CodecChoice} [C='bytes']
     * @param {string} name @param {{codec?: C}} options
     * @returns {Bucket<import('./codecs.js').ValueOf<C>>}
     */
    bucket<C extends import("./codecs.js").CodecChoice = "bytes">(name: string, options?: {
        codec?: C | undefined;
    }): Bucket<import("./codecs.js").ValueOf<C>>;
    /**
     * Creates a bucket. With `existOk`, it may already exist, if it has the same conflict policy and the
     * settings that the call names. That case needs neither a majority nor the `manage` permission.
     * @template {CodecChoice} [C='bytes']
     * @param {string} name @param {BucketSettings & CallOptions & {codec?: C, existOk?: boolean}} options
     * @returns {Promise<Bucket<import('./codecs.js').ValueOf<C>>>}
     */
    createBucket<C_1 extends import("./codecs.js").CodecChoice = "bytes">(name: string, options?: BucketSettings & import("./options.js").CallOptions & {
        codec?: C_1 | undefined;
        existOk?: boolean | undefined;
    }): Promise<Bucket<import("./codecs.js").ValueOf<C_1>>>;
    /**
     * Deletes a bucket and all its items. `onMissedNodes` receives the names of any nodes that have not
     * confirmed the drop, and may serve the bucket until they learn of it.
     * @param {string} name @param {CallOptions & {onMissedNodes?: (names: string[]) => void}} options
     */
    dropBucket(name: string, options?: import("./options.js").CallOptions & {
        onMissedNodes?: ((names: string[]) => void) | undefined;
    }): Promise<void>;
    /**
     * Starts a session, or continues one. Pass it to calls as the option `session`.
     * @param {string} [token]
     */
    session(token?: string | undefined): Session;
    /** Starts a list of writes to commit atomically. */
    transaction(): Transaction;
    /**
     * Reports whether this user has committed a transaction with a token in the last ten minutes. A delayed
     * request can still commit afterward.
     * @param {string} token @param {CallOptions} options @returns {Promise<boolean>}
     */
    isCommitted(token: string, options?: CallOptions): Promise<boolean>;
    /**
     * Reads up to 100 items of linearizable buckets as of one instant.
     * @template T
     * @param {Iterable<readonly [Bucket<T>, import('./encoding.js').Key]>} references @param {CallOptions} options
     * @returns {Promise<import('./item.js').Item<T>[]>}
     */
    snapshot<T>(references: Iterable<readonly [Bucket<T>, import("./encoding.js").Key]>, options?: CallOptions): Promise<import("./item.js").Item<T>[]>;
    /**
     * Waits for a lease, and holds it while `work` runs. If the lease is lost, its signal aborts, and
     * the call fails with a LeaseLostError once `work` has returned or has thrown an AbortError.
     * @template T
     * @param {string} name @param {(lease: import('./lease.js').Lease) => T | Promise<T>} work
     * @param {LeaseOptions} options @returns {Promise<T>}
     */
    lease<T_1>(name: string, work: (lease: import('./lease.js').Lease) => T_1 | Promise<T_1>, options?: LeaseOptions): Promise<T_1>;
    /**
     * Waits for a lease, which the caller must release.
     * @param {string} name @param {LeaseOptions} options
     */
    acquireLease(name: string, options?: LeaseOptions): Promise<import("./lease.js").Lease>;
    /**
     * Describes the holder of a lease, or returns undefined if the lease is free.
     * @param {string} name @param {CallOptions & {bucket?: string}} options
     * @returns {Promise<{token: string, label?: string, since: Date, expires?: Date} | undefined>}
     */
    leaseHolder(name: string, options?: CallOptions & {
        bucket?: string;
    }): Promise<{
        token: string;
        label?: string | undefined;
        since: Date;
        expires?: Date | undefined;
    } | undefined>;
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
    close<D extends boolean = false>(options?: (import("./options.js").CallOptions & {
        drain?: D | undefined;
    }) | undefined): D extends true ? Promise<void> : void;
    /** Closes the client after its calls have finished. */
    [Symbol.asyncDispose](): Promise<void>;
    #private;
}
import { Bucket } from "./bucket.js";
import { Session } from "./session.js";
import { Transaction } from "./transaction.js";
