/**
 * A string stands for its UTF-8 encoding.
 */
export type Bytes = string | Uint8Array;
export type Key = Bytes | readonly [partitionKey: Bytes, sortKey: Bytes];
/**
 * A string must have the format of RFC 3339.
 */
export type Time = Date | string;
/**
 * Milliseconds, or text such as `90s` or `7d`.
 */
export type Duration = number | string;
/** @param {Bytes} bytes */
export function base64(bytes: Bytes): string;
/** @param {Bytes} bytes */
export function base64url(bytes: Bytes): string;
/** @param {string} name */
export function bucketPath(name: string): string;
/**
 * Reads a JSON field that has a `_base64` variant. The result is a string if it is valid UTF-8.
 * @param {Record<string, any>} object @param {string} name @returns {string | Buffer}
 */
export function bytesField(object: Record<string, any>, name: string): string | Buffer;
/** @param {Duration} value */
export function duration(value: Duration): string;
/** @param {bigint} value */
export function fitsInt64(value: bigint): boolean;
/** @param {string | string[] | undefined} header A comma-separated list. */
export function headerList(header: string | string[] | undefined): string[];
/** @param {number | bigint} value */
export function int64(value: number | bigint): bigint;
/** @param {Key} key */
export function keyFields(key: Key): {
    partition_key_base64: string;
    sort_key_base64: string;
};
/** @param {Bytes} key */
export function keySegment(key: Bytes): string;
/** @param {string} route @param {Key} key */
export function keyUrl(route: string, key: Key): string;
/** @param {string} name The name of a bucket or an index. */
export function nameSegment(name: string): string;
/** @param {Key} key @returns {readonly [Bytes, Bytes]} */
export function splitKey(key: Key): readonly [Bytes, Bytes];
/** @param {Time} value */
export function timestamp(value: Time): string;
/**
 * Returns a copy, so that a retry sends the same bytes even if the caller reuses its buffer.
 * @param {Bytes} bytes
 */
export function toBuffer(bytes: Bytes): Buffer;
/** @typedef {string | Uint8Array} Bytes A string stands for its UTF-8 encoding. */
/** @typedef {Bytes | readonly [partitionKey: Bytes, sortKey: Bytes]} Key */
/** @typedef {Date | string} Time A string must have the format of RFC 3339. */
/** @typedef {number | string} Duration Milliseconds, or text such as `90s` or `7d`. */
/** @param {unknown} text */
export function wellFormed(text: unknown): string;
