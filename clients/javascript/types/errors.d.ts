export type Problem = ErrorDetails & {
    reason: string;
    detail: string;
    status: number;
};
export type ErrorDetails = {
    outcome?: "rejected" | "unknown" | undefined;
    status?: number | undefined;
    metadata?: Record<string, string> | undefined;
    cause?: unknown;
};
/** The call's signal was aborted, or the client was closed. */
export class AbortError extends StarlingError {
}
/** Some items of a batch failed. `outcome` is `rejected` only if no item can have been written. */
export class BatchError extends StarlingError {
    /** @param {PromiseSettledResult<unknown>[]} results */
    constructor(results: PromiseSettledResult<unknown>[]);
    /** The result of each item, in the form of `Promise.allSettled`. */
    results: PromiseSettledResult<unknown>[];
}
/** The bucket already exists. */
export class BucketExistsError extends StarlingError {
}
/** @typedef {ErrorDetails & {reason: string, detail: string, status: number}} Problem */
/** @param {Problem} problem */
export function errorFromProblem(problem: Problem): StarlingError;
/**
 * Narrows a caught value to a StarlingError, and rethrows anything else.
 * @param {unknown} caught
 */
export function expected(caught: unknown): StarlingError;
/** The node found the request invalid. */
export class InvalidArgumentError extends StarlingError {
}
/**
 * Returns the error that ended a call, even if an earlier attempt has an unknown outcome.
 * @param {unknown} caught
 */
export function lastFailure(caught: unknown): StarlingError;
/** The lease has another holder. */
export class LeaseHeldError extends StarlingError {
}
/** The lease could not be renewed in time. */
export class LeaseLostError extends StarlingError {
}
/** The bucket, the index or the item to touch does not exist. */
export class NotFoundError extends StarlingError {
}
/** @param {Error} cause */
export function outcomeUnknown(cause: Error): OutcomeUnknownError;
/** The write may or may not take effect. `cause` is the error that ended the retries. */
export class OutcomeUnknownError extends StarlingError {
}
/** The cluster shed the call until its deadline. */
export class OverloadedError extends StarlingError {
}
/** The credentials are invalid or lack a permission. */
export class PermissionError extends StarlingError {
}
/** The write's condition was not met, or its fencing token is stale. */
export class PreconditionError extends StarlingError {
}
/** A user's rate quota or a bucket's size quota is exhausted. */
export class QuotaError extends StarlingError {
}
/** One value was required, but the item has several. */
export class SiblingsError extends StarlingError {
}
/**
 * @typedef {object} ErrorDetails
 * @property {'rejected' | 'unknown'} [outcome]
 * @property {number} [status]
 * @property {Record<string, string>} [metadata]
 * @property {unknown} [cause]
 */
/** The base class of the library's errors. Arguments of the wrong form cause a TypeError instead. */
export class StarlingError extends Error {
    /** @param {string} reason @param {string} message @param {ErrorDetails} details */
    constructor(reason: string, message: string, { outcome, status, metadata, cause }?: ErrorDetails);
    /** A stable code, such as `UNKNOWN_BUCKET`. */
    reason: string;
    /** For a write: `rejected` if it had no effect, or `unknown` if it may have one, now or later. */
    outcome: "rejected" | "unknown" | undefined;
    /** The HTTP status, if there was a response. */
    status: number | undefined;
    metadata: Record<string, string>;
}
/** No answer arrived before the deadline. */
export class TimeoutError extends UnavailableError {
}
/** No node, or too few replicas, could serve the call. */
export class UnavailableError extends StarlingError {
}
/** The changes after the checkpoint are no longer retained. */
export class WatchTooOldError extends StarlingError {
}
/**
 * Replaces the stack of an error that arose in a socket's event. In an async function, the new stack
 * leads to the caller that awaits it.
 * @param {StarlingError} error
 */
export function withCallerStack(error: StarlingError): StarlingError;
/** The nodes belong to another cluster. */
export class WrongClusterError extends StarlingError {
}
