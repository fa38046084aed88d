export type AttemptInfo = {
    /**
     * The library's method, such as `get` or `counter.add`.
     */
    operation: string;
    bucket?: string | undefined;
    address: string;
    /**
     * The number of the attempt within its call, from 1.
     */
    attempt: number;
};
/**
 * The hook may add to `headers`.
 */
export type Attempt = AttemptInfo & {
    headers: Record<string, string>;
};
export type AttemptEnd = {
    /**
     * The HTTP status, if there was a response.
     */
    status?: number | undefined;
    /**
     * Absent after a success, and `ABANDONED` if the call no longer needed the attempt.
     */
    reason?: string | undefined;
};
export type EndHook = (end: AttemptEnd) => void;
export type AttemptHook = (attempt: Attempt) => EndHook | void;
/**
 * A message on the diagnostics channel `starling-db`.
 */
export type Diagnostic = ({
    event: 'retry' | 'failover';
    previousAddress: string;
    reason: string;
} & AttemptInfo) | {
    event: 'address-failed';
    address: string;
    ip?: string;
    reason: string;
} | {
    event: 'address-recovered';
    address: string;
    ip?: string;
} | {
    event: 'unknown-datacenter';
    datacenter: string;
    known: string[];
} | {
    event: 'reload-failed';
    files: string[];
    reason: string;
} | {
    event: 'hook-failed';
    error: unknown;
};
/** @param {string} url */
export function bucketOf(url: string): string;
/**
 * Calls the application's hook, and returns the headers that it has set. Neither this nor `onEnd` throws.
 * @param {AttemptHook} hook @param {AttemptInfo} info
 * @returns {{headers?: Record<string, string>, onEnd?: EndHook}}
 */
export function callHook(hook: AttemptHook, info: AttemptInfo): {
    headers?: Record<string, string> | undefined;
    onEnd?: EndHook | undefined;
};
/** @param {Diagnostic} message */
export function publish(message: Diagnostic): void;
