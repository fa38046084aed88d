/// <reference types="node" />
export type Bytes = import('./encoding.js').Bytes;
export type Version = {
    bytes?: Buffer;
    version?: string;
    expires?: string;
};
export type Written = {
    /**
     * Absent if the write was retried and has been replaced since.
     */
    version?: string | undefined;
    /**
     * The context with which a further put replaces this write.
     */
    context?: string | undefined;
    expires?: Date | undefined;
};
/**
 * Reports whether too few owners answered a get.
 * @param {import('./exchange.js').Reply} reply
 */
export function isStale({ incoming }: import('./exchange.js').Reply): boolean;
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
export class Item<T> {
    /**
     * @param {import('./codecs.js').Codec<T>} codec @param {readonly [Bytes, Bytes]} key
     * @param {Version[]} versions @param {string | undefined} context @param {boolean} stale
     */
    constructor(codec: import('./codecs.js').Codec<T>, key: readonly [Bytes, Bytes], versions: Version[], context: string | undefined, stale?: boolean);
    /** The partition key and the sort key. A key from the cluster is a string if it is valid UTF-8. */
    key: readonly [import("./encoding.js").Bytes, import("./encoding.js").Bytes];
    exists: boolean;
    /** Pass this to `put` or `delete` to replace exactly these values. Items of a feed have none. */
    context: string | undefined;
    /** True if too few owners answered a get, so the item may lack acknowledged writes. */
    stale: boolean;
    /** The version of the only value, for `ifVersion`. */
    version: string | undefined;
    /** The expiration time of the only value. */
    expires: Date | undefined;
    /**
     * After a read with `at`, the kinds of the archive's notices for that time, such as `rounded`.
     * @type {string[] | undefined}
     */
    notices: string[] | undefined;
    /** All values. They are decoded on first use, so that a malformed one does not end a scan or a feed. */
    get values(): T[];
    /**
     * The value, or undefined if there is none. Throws a SiblingsError if there are several with different bytes.
     * @returns {T | undefined}
     */
    get value(): T | undefined;
    toJSON(): {
        stale?: true | undefined;
        key: readonly [import("./encoding.js").Bytes, import("./encoding.js").Bytes];
        values: T[];
        version: string | undefined;
        expires: Date | undefined;
        context: string | undefined;
    };
    [inspect.custom](): {
        stale?: true | undefined;
        key: readonly [import("./encoding.js").Bytes, import("./encoding.js").Bytes];
        values: T[];
        version: string | undefined;
        expires: Date | undefined;
        context: string | undefined;
    } | {
        key: readonly [import("./encoding.js").Bytes, import("./encoding.js").Bytes];
        undecodable: Version[];
    };
    #private;
}
/** @template T @param {import('./codecs.js').Codec<T>} codec @param {Record<string, any>} json @returns {Item<T>} */
export function itemFromJson<T>(codec: import("./codecs.js").Codec<T>, json: Record<string, any>): Item<T>;
/**
 * @template T
 * @param {import('./codecs.js').Codec<T>} codec @param {readonly [Bytes, Bytes]} key
 * @param {import('./exchange.js').Reply} reply @returns {Item<T>}
 */
export function itemFromReply<T>(codec: import("./codecs.js").Codec<T>, key: readonly [Bytes, Bytes], reply: import('./exchange.js').Reply): Item<T>;
/** @param {Record<string, any>[]} versions @returns {Version[]} */
export function liveVersions(versions: Record<string, any>[]): Version[];
/** @param {Record<string, any>} json @returns {Written} */
export function writtenFromJson({ version, context, expires }: Record<string, any>): Written;
import { inspect } from "util";
