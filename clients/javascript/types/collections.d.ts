export type Bytes = import('./encoding.js').Bytes;
export type Bounds = import('./ranges.js').Bounds;
export type CountOptions = import('./ranges.js').CountOptions;
export type InSession = import('./options.js').InSession;
export type RangeOptions = import('./options.js').RangeOptions;
export type GetOptions = import('./options.js').ReadOptions & InSession & import('./options.js').OnStale;
export type PutOptions = import('./options.js').WriteOptions & import('./options.js').Expiry & InSession;
export type DeleteOptions = import('./options.js').WriteOptions & import('./options.js').ReadOptions;
/** @typedef {import('./encoding.js').Bytes} Bytes */
/** @typedef {import('./ranges.js').Bounds} Bounds */
/** @typedef {import('./ranges.js').CountOptions} CountOptions */
/** @typedef {import('./options.js').InSession} InSession */
/** @typedef {import('./options.js').RangeOptions} RangeOptions */
/** @typedef {import('./options.js').ReadOptions & InSession & import('./options.js').OnStale} GetOptions */
/** @typedef {import('./options.js').WriteOptions & import('./options.js').Expiry & InSession} PutOptions */
/** @typedef {import('./options.js').WriteOptions & import('./options.js').ReadOptions} DeleteOptions */
/** The requests that sets and maps have in common. */
export class Entries {
    /**
     * @param {import('./dispatcher.js').Dispatcher} dispatcher @param {string} bucketPath
     * @param {'set' | 'map'} type @param {string} segment The encoded key.
     */
    constructor(dispatcher: import('./dispatcher.js').Dispatcher, bucketPath: string, type: 'set' | 'map', segment: string);
    /** @param {Bytes} name @param {GetOptions} options */
    get(name: Bytes, options: GetOptions): Promise<Buffer | undefined>;
    /** @param {Bytes} name @param {Buffer | undefined} body @param {PutOptions} options */
    put(name: Bytes, body: Buffer | undefined, options: PutOptions): Promise<void>;
    /** @param {Bytes} name @param {DeleteOptions & InSession} options */
    delete(name: Bytes, options: DeleteOptions & InSession): Promise<void>;
    /** @param {DeleteOptions & Bounds} options */
    clear(options: DeleteOptions & Bounds): Promise<void>;
    /** @param {CountOptions} options */
    count(options: CountOptions): Promise<number>;
    /**
     * @template T
     * @param {'values' | 'entries' | 'keys'} method @param {RangeOptions} options @param {(entry: any) => T} convert
     */
    list<T>(method: 'values' | 'entries' | 'keys', options: RangeOptions, convert: (entry: any) => T): AsyncGenerator<T, void, undefined>;
    #private;
}
/**
 * A map whose fields are written independently. The last write to a field wins.
 * @template T
 */
export class ReplicatedMap<T> {
    /**
     * Use `Bucket.mapOf`.
     * @param {Entries} entries @param {import('./codecs.js').Codec<T>} codec
     */
    constructor(entries: Entries, codec: import('./codecs.js').Codec<T>);
    /** @param {Bytes} field @param {GetOptions} options @returns {Promise<T | undefined>} */
    get(field: Bytes, options?: GetOptions): Promise<T | undefined>;
    /** @param {Bytes} field @param {import('./codecs.js').Input<T>} value @param {PutOptions} options */
    set(field: Bytes, value: import('./codecs.js').Input<T>, options?: PutOptions): Promise<void>;
    /** @param {Bytes} field @param {DeleteOptions & InSession} options */
    delete(field: Bytes, options?: DeleteOptions & InSession): Promise<void>;
    /**
     * Deletes all fields, or those in a range, but not atomically.
     * @param {DeleteOptions & Bounds} options
     */
    clear(options?: DeleteOptions & Bounds): Promise<void>;
    /**
     * Counts all fields, or those in a range.
     * @param {CountOptions} options
     */
    count(options?: CountOptions): Promise<number>;
    /**
     * Iterates in byte order. A field is a string if it is valid UTF-8.
     * @param {RangeOptions} options @returns {AsyncGenerator<[string | Buffer, T], void, undefined>}
     */
    entries(options?: RangeOptions): AsyncGenerator<[string | Buffer, T], void, undefined>;
    /**
     * Iterates over the fields like `entries`, without transferring their values.
     * @param {RangeOptions} options
     */
    keys(options?: RangeOptions): AsyncGenerator<string | Buffer, void, undefined>;
    [Symbol.asyncIterator](): AsyncGenerator<[string | Buffer, T], void, undefined>;
    #private;
}
/** A set of strings or byte strings. An addition wins over a concurrent deletion. */
export class ReplicatedSet {
    /**
     * Use `Bucket.setOf`.
     * @param {Entries} entries
     */
    constructor(entries: Entries);
    /** @param {Bytes} element @param {PutOptions} options */
    add(element: Bytes, options?: PutOptions): Promise<void>;
    /** @param {Bytes} element @param {GetOptions} options */
    has(element: Bytes, options?: GetOptions): Promise<boolean>;
    /** @param {Bytes} element @param {DeleteOptions & InSession} options */
    delete(element: Bytes, options?: DeleteOptions & InSession): Promise<void>;
    /**
     * Deletes all elements, or those in a range, but not atomically.
     * @param {DeleteOptions & Bounds} options
     */
    clear(options?: DeleteOptions & Bounds): Promise<void>;
    /**
     * Counts all elements, or those in a range.
     * @param {CountOptions} options
     */
    count(options?: CountOptions): Promise<number>;
    /**
     * Iterates in byte order. An element is a string if it is valid UTF-8.
     * @param {RangeOptions} options
     */
    values(options?: RangeOptions): AsyncGenerator<string | Buffer, void, undefined>;
    [Symbol.asyncIterator](): AsyncGenerator<string | Buffer, void, undefined>;
    #private;
}
