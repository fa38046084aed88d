export type Bytes = import('./encoding.js').Bytes;
export type Duration = import('./encoding.js').Duration;
/**
 * A consistency level.
 */
export type Level = 'one' | 'quorum' | 'all' | number | (string & {});
export type CallOptions = {
    /**
     * Milliseconds for the call and its retries, or for each page of an iterator.
     */
    timeout?: number | undefined;
    signal?: AbortSignal | undefined;
};
export type ReadOptions = CallOptions & {
    r?: Level;
    strict?: boolean;
    sloppy?: boolean;
};
export type WriteOptions = CallOptions & {
    w?: Level;
    strict?: boolean;
    sloppy?: boolean;
    durability?: string;
};
export type InSession = {
    session?: import('./session.js').Session;
};
/**
 * `onStale` runs if the result may be out of date; see `Item.stale`.
 */
export type OnStale = {
    onStale?: () => void;
};
export type Expiry = {
    /**
     * Milliseconds, text such as `7d`, or `none` to override the bucket's TTL.
     */
    ttl?: import("./encoding.js").Duration | undefined;
    /**
     * Keeps the item's current expiration time.
     */
    keepTtl?: boolean | undefined;
};
/**
 * Conditions require a linearizable bucket. `fence` is the token of a lease.
 */
export type Conditions<T> = {
    ifAbsent?: boolean;
    ifPresent?: boolean;
    ifVersion?: string;
    ifAtLeast?: number | bigint;
    ifValue?: import('./codecs.js').Input<T>;
    fence?: string;
};
/**
 * `limit` bounds the total number of results.
 */
export type Paging = {
    limit?: number;
    pageSize?: number;
};
export type RangeOptions = ReadOptions & Paging & {
    prefix?: Bytes;
    from?: Bytes;
    to?: Bytes;
    reverse?: boolean;
};
/** @typedef {import('./encoding.js').Bytes} Bytes */
/** @typedef {import('./encoding.js').Duration} Duration */
/** @typedef {'one' | 'quorum' | 'all' | number | (string & {})} Level A consistency level. */
/**
 * @typedef {object} CallOptions
 * @property {number} [timeout] Milliseconds for the call and its retries, or for each page of an iterator.
 * @property {AbortSignal} [signal]
 */
/** @typedef {CallOptions & {r?: Level, strict?: boolean, sloppy?: boolean}} ReadOptions */
/** @typedef {CallOptions & {w?: Level, strict?: boolean, sloppy?: boolean, durability?: string}} WriteOptions */
/** @typedef {{session?: import('./session.js').Session}} InSession */
/** @typedef {{onStale?: () => void}} OnStale `onStale` runs if the result may be out of date; see `Item.stale`. */
/**
 * @typedef {object} Expiry
 * @property {Duration} [ttl] Milliseconds, text such as `7d`, or `none` to override the bucket's TTL.
 * @property {boolean} [keepTtl] Keeps the item's current expiration time.
 */
/**
 * Conditions require a linearizable bucket. `fence` is the token of a lease.
 * @template T
 * @typedef {{ifAbsent?: boolean, ifPresent?: boolean, ifVersion?: string, ifAtLeast?: number | bigint,
 *   ifValue?: import('./codecs.js').Input<T>, fence?: string}} Conditions
 */
/** @typedef {{limit?: number, pageSize?: number}} Paging `limit` bounds the total number of results. */
/** @typedef {ReadOptions & Paging & {prefix?: Bytes, from?: Bytes, to?: Bytes, reverse?: boolean}} RangeOptions */
export const CALL: string[];
/** @param {Record<string, any>} options @param {string[]} allowed */
export function checkOptions(options: Record<string, any>, allowed: string[]): void;
/** @param {Conditions<unknown> & {context?: string}} options */
export function conditionHeaders({ context, ifAbsent, ifPresent, ifVersion }: Conditions<unknown> & {
    context?: string;
}): Record<string, string>;
export const CONDITIONS: string[];
export const EXPIRY: string[];
export const PAGING: string[];
export const RANGE: string[];
export const READ: string[];
/**
 * Checks the options, and appends those that are query parameters to a URL.
 * @param {string} url @param {Record<string, any>} options @param {string[]} allowed
 */
export function withOptions(url: string, options: Record<string, any>, allowed: string[]): string;
/** @param {string} url @param {string} name @param {unknown} value */
export function withParameter(url: string, name: string, value: unknown): string;
export const WRITE: string[];
