/**
 * A client runs the callbacks when it closes.
 */
export type Lifetime = {
    closed: boolean;
    callbacks: Set<() => void>;
};
/**
 * Each function ends a sleep with its argument.
 */
export type Sleepers = Set<(result?: boolean) => void>;
/** A scope ends at its deadline, when its signal aborts, or when the client closes. */
export class Scope {
    /**
     * @param {Lifetime} lifetime @param {number} timeout @param {AbortSignal} [signal]
     * @param {boolean} [background] The scope's timers do not keep the process running.
     */
    constructor(lifetime: Lifetime, timeout: number, signal?: AbortSignal | undefined, background?: boolean | undefined);
    /** A monotonic time. */
    deadline: number;
    get remaining(): number;
    get aborted(): boolean;
    get ended(): boolean;
    /** Describes why the scope has ended. */
    error(): AbortError | TimeoutError;
    /** @param {() => void} callback @returns {() => void} Removes the callback. */
    onAbort(callback: () => void): () => void;
    /**
     * Resolves after `ms`, or earlier if the scope ends.
     * @param {number} ms
     * @param {Sleepers} [sleepers] Holds a function that ends the sleep, for as long as it lasts.
     * @returns {Promise<boolean | undefined>} The argument of that function.
     */
    sleep(ms: number, sleepers?: Sleepers | undefined): Promise<boolean | undefined>;
    /**
     * Waits for a promise, but throws if the scope ends first.
     * @template T @param {Promise<T>} promise
     */
    race<T>(promise: Promise<T>): Promise<T>;
    #private;
}
/** Bounds the number of tasks that run at once. The others wait in order, and their deadlines bound the queue. */
export class Semaphore {
    /** @param {number} size */
    constructor(size: number);
    /**
     * Admits fewer holders from now on. The current ones continue.
     * @param {number} size
     */
    shrink(size: number): void;
    tryAcquire(): boolean;
    /** @param {Scope} scope */
    acquire(scope: Scope): Promise<void>;
    /** Passes the slot straight to the first waiter, so that a newcomer cannot take it. */
    release(): void;
    #private;
}
import { AbortError } from "./errors.js";
import { TimeoutError } from "./errors.js";
