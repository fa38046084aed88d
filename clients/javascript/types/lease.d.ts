export type Dispatcher = import('./dispatcher.js').Dispatcher;
export type Result = import('./request.js').Result;
export type LeaseOptions = {
    /**
     * How long the lease outlasts its last renewal; 15 s by default.
     */
    ttl?: import("./encoding.js").Duration | undefined;
    /**
     * Milliseconds after which no new attempt starts; unlimited by default.
     */
    wait?: number | undefined;
    /**
     * Describes the holder to others.
     */
    label?: string | undefined;
    /**
     * The default is `leases`. It is created if necessary.
     */
    bucket?: string | undefined;
    /**
     * Ends the wait, and releases a lease that is granted too late. It has no
     * effect once the lease is held.
     */
    signal?: AbortSignal | undefined;
};
/** A lease that renews itself, and keeps the process running, until it is released or lost. */
export class Lease {
    /**
     * Use `Client.lease`.
     * @param {Dispatcher} dispatcher @param {string} url @param {Result} grant
     */
    constructor(dispatcher: Dispatcher, url: string, grant: Result);
    /**
     * The fencing token, for the option `fence`. Later holders have greater tokens.
     * @type {string}
     */
    token: string;
    /**
     * Aborts when the lease ends. The reason is a LeaseLostError unless it was released.
     * @returns {AbortSignal}
     */
    get signal(): AbortSignal;
    get held(): boolean;
    /** Ends the lease. If the cluster cannot be told, others must wait until the lease expires. */
    release(): Promise<void>;
    #private;
}
/**
 * The node cannot have granted the lease before the request was sent.
 * @param {Result} grant @returns {number}
 */
export function timeLeft(grant: Result): number;
