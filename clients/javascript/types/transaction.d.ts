export type Key = import('./encoding.js').Key;
export type Expiry = import('./options.js').Expiry;
export type Bucket<T> = import('./bucket.js').Bucket<T>;
export type Conditions<T> = import('./options.js').Conditions<T> & {
    context?: string;
};
/** @typedef {import('./encoding.js').Key} Key */
/** @typedef {import('./options.js').Expiry} Expiry */
/** @template T @typedef {import('./bucket.js').Bucket<T>} Bucket */
/** @template T @typedef {import('./options.js').Conditions<T> & {context?: string}} Conditions */
/** Collects up to 100 actions on items of linearizable buckets. `commit` applies all or none. */
export class Transaction {
    /**
     * Use `Client.transaction`.
     * @param {import('./dispatcher.js').Dispatcher} dispatcher
     */
    constructor(dispatcher: import('./dispatcher.js').Dispatcher);
    /**
     * @template T
     * @param {Bucket<T>} bucket @param {Key} key @param {import('./codecs.js').Input<T>} value
     * @param {Conditions<T> & Expiry} options
     */
    set<T>(bucket: import("./bucket.js").Bucket<T>, key: Key, value: import("./codecs.js").Input<T>, options?: import("./options.js").Conditions<T> & {
        context?: string | undefined;
    } & import("./options.js").Expiry): Transaction;
    /**
     * @template T
     * @param {Bucket<T>} bucket @param {Key} key @param {number | bigint} delta @param {Conditions<T> & Expiry} options
     */
    increment<T_1>(bucket: import("./bucket.js").Bucket<T_1>, key: Key, delta?: number | bigint, options?: import("./options.js").Conditions<T_1> & {
        context?: string | undefined;
    } & import("./options.js").Expiry): Transaction;
    /** @template T @param {Bucket<T>} bucket @param {Key} key @param {Conditions<T>} options */
    delete<T_2>(bucket: import("./bucket.js").Bucket<T_2>, key: Key, options?: Conditions<T_2>): Transaction;
    /**
     * Changes an item's TTL without rewriting its value. The TTL `none` makes it permanent.
     * @template T
     * @param {Bucket<T>} bucket @param {Key} key @param {import('./encoding.js').Duration} ttl
     * @param {Conditions<T>} options
     */
    touch<T_3>(bucket: import("./bucket.js").Bucket<T_3>, key: Key, ttl: import('./encoding.js').Duration, options?: Conditions<T_3>): Transaction;
    /**
     * Requires a condition of an item without changing the item.
     * @template T @param {Bucket<T>} bucket @param {Key} key @param {Conditions<T>} condition
     */
    check<T_4>(bucket: import("./bucket.js").Bucket<T_4>, key: Key, condition: Conditions<T_4>): Transaction;
    /**
     * If a condition is not met, the PreconditionError has the action's position in `metadata.action`.
     * Transactions with the same `token` commit at most once in ten minutes.
     * @param {import('./options.js').CallOptions & {token?: string}} options
     * @returns {Promise<{numbers: (bigint | undefined)[], repeated: boolean}>} The sums of increments, by position.
     */
    commit(options?: import('./options.js').CallOptions & {
        token?: string;
    }): Promise<{
        numbers: (bigint | undefined)[];
        repeated: boolean;
    }>;
    #private;
}
