export type HistoryEntry<T> = {
    kind: 'state' | 'written' | 'deleted' | 'expired' | 'ttl-changed' | 'bucket-dropped';
    /**
     * The first whole second with this state. As the option `at`, it reads this entry's item.
     */
    time: Date;
    /**
     * When the change happened. As the option `at`, it can read the state before.
     */
    happenedAt: Date;
    /**
     * The item after the change. It has no context.
     */
    item: Item<T>;
    /**
     * The archive is inexact or has a gap at this time.
     */
    uncertain: boolean;
};
export type HistoryNotice = {
    kind: 'inexact' | 'gap' | 'denied' | 'warning';
    from: Date;
    to: Date;
    message: string;
};
/**
 * The entries are oldest first. The notices name the periods in which entries may be missing, and
 * `until` is the end of the period that the archive covers.
 */
export type History<T> = {
    entries: HistoryEntry<T>[];
    notices: HistoryNotice[];
    until: Date;
};
/**
 * @template T
 * @typedef {object} HistoryEntry
 * @property {'state' | 'written' | 'deleted' | 'expired' | 'ttl-changed' | 'bucket-dropped'} kind
 * @property {Date} time The first whole second with this state. As the option `at`, it reads this entry's item.
 * @property {Date} happenedAt When the change happened. As the option `at`, it can read the state before.
 * @property {Item<T>} item The item after the change. It has no context.
 * @property {boolean} uncertain The archive is inexact or has a gap at this time.
 */
/** @typedef {{kind: 'inexact' | 'gap' | 'denied' | 'warning', from: Date, to: Date, message: string}} HistoryNotice */
/**
 * The entries are oldest first. The notices name the periods in which entries may be missing, and
 * `until` is the end of the period that the archive covers.
 * @template T
 * @typedef {{entries: HistoryEntry<T>[], notices: HistoryNotice[], until: Date}} History
 */
/**
 * Converts a whole response. A failure within it is returned, so that the call can make another attempt.
 * @template T
 * @param {import('./codecs.js').Codec<T>} codec
 * @param {readonly [import('./encoding.js').Bytes, import('./encoding.js').Bytes]} key @param {Buffer} body
 * @returns {History<T> | import('./errors.js').StarlingError}
 */
export function parseHistory<T>(codec: import("./codecs.js").Codec<T>, key: readonly [import('./encoding.js').Bytes, import('./encoding.js').Bytes], body: Buffer): import("./errors.js").StarlingError | History<T>;
import { Item } from "./item.js";
