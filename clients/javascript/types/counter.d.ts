export type InSession = import('./options.js').InSession;
export type WriteOptions = import('./options.js').WriteOptions & InSession;
/**
 * An increment sends its writer's running total. Nodes keep the total with the highest sequence
 * number, so requests can be repeated and reordered.
 */
export type Writer = {
    id: string;
    /**
     * 0 if the writer must not be used again.
     */
    expires: number;
    sequence: number;
    total: bigint;
    bucketId?: string | undefined;
    /**
     * Sequence numbers.
     */
    inFlight: Set<number>;
    /**
     * The highest sequence number whose call ended without a rejection.
     */
    lastMaybeApplied: number;
    /**
     * The highest sequence number that succeeded, by URL with options.
     */
    acknowledged: Map<string, number>;
    /**
     * The calls that wait for those in flight.
     */
    sleepers: Set<() => void>;
};
/** A counter in a bucket with the conflict policy `counter`. */
export class Counter {
    /**
     * Use `Bucket.counter`.
     * @param {import('./dispatcher.js').Dispatcher} dispatcher @param {Map<string, Writer>} writers @param {string} url
     */
    constructor(dispatcher: import('./dispatcher.js').Dispatcher, writers: Map<string, Writer>, url: string);
    /**
     * Returns the sum, which is 0n for a new counter.
     * @param {import('./options.js').ReadOptions & InSession & import('./options.js').OnStale} options
     */
    get(options?: import('./options.js').ReadOptions & InSession & import('./options.js').OnStale): Promise<bigint>;
    /**
     * Adds `delta`, which may be negative. It counts once, however often the client retries.
     * @param {number | bigint} delta @param {WriteOptions} options
     */
    add(delta?: number | bigint, options?: WriteOptions): Promise<void>;
    /**
     * Removes the increments that it observes. Concurrent increments survive.
     * @param {WriteOptions & import('./options.js').ReadOptions} options
     */
    reset(options?: WriteOptions & import('./options.js').ReadOptions): Promise<void>;
    #private;
}
