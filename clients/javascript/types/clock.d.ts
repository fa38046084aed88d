/** Estimates the cluster's time from the monotonic clock, so that the local time may be wrong. */
export class ClusterClock {
    /**
     * @param {number} time A node's Unix time in milliseconds.
     * @param {number} [askedAt] The monotonic time of the request. With it, the reply only bounds a valid
     *   estimate, because it may have waited for a busy process.
     */
    set(time: number, askedAt?: number | undefined): void;
    invalidate(): void;
    /** The monotonic clock stops while the machine is suspended, which shows as a jump of the wall clock. */
    get valid(): boolean;
    /** Returns the cluster's Unix time in milliseconds at a monotonic time, by default now. */
    time(monotonic?: number): number;
    /** Returns a UUIDv7. */
    newId(time?: number): string;
    #private;
}
/**
 * Returns a function that never underestimates the milliseconds since this call. It needs both clocks:
 * the monotonic one stops while the machine is suspended, and the wall clock can be set back.
 */
export function stopwatch(): () => number;
