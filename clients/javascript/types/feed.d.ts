/**
 * - `change`: an item was written, or deleted if it does not exist. Changes can repeat.
 * - `checkpoint`: all earlier changes were delivered. Pass it as `since` to resume.
 * - `reset`: a scan of all items begins. Discard the items received before it.
 */
export type FeedEvent<T> = {
    type: 'change';
    item: import('./item.js').Item<T>;
} | {
    type: 'checkpoint';
    checkpoint: string;
} | {
    type: 'reset';
};
export type WatchOptions = {
    /**
     * A checkpoint, a time, or `beginning`. The default is the call of `watch`.
     */
    since?: string | Date | undefined;
    /**
     * Selects partition keys.
     */
    prefix?: import("./encoding.js").Bytes | undefined;
    /**
     * The consistency of the scan after `beginning`.
     */
    r?: import("./options.js").Level | undefined;
    /**
     * Applies to that scan, as does `sloppy`.
     */
    strict?: boolean | undefined;
    sloppy?: boolean | undefined;
    signal?: AbortSignal | undefined;
};
/**
 * @template T
 * @param {import('./dispatcher.js').Dispatcher} dispatcher @param {string} route
 * @param {import('./codecs.js').Codec<T>} codec @param {WatchOptions} options
 * @returns {AsyncGenerator<FeedEvent<T>, void, undefined>}
 */
export function follow<T>(dispatcher: import('./dispatcher.js').Dispatcher, route: string, codec: import("./codecs.js").Codec<T>, options: WatchOptions, calledAt?: number): AsyncGenerator<FeedEvent<T>, void, undefined>;
/** @param {string} since */
export function isScan(since: string): boolean;
