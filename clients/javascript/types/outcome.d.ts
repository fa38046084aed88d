export type StarlingError = import('./errors.js').StarlingError;
export type Action = import('./retry.js').Action;
/**
 * Identifies an attempt. `expiry` is that of its promise, in the cluster's time, or 0.
 */
export type Ticket = {
    number: number;
    isRetry: boolean;
    expiry: number;
};
/** What is known about one call, or about one item of a batch. */
export class Outcome {
    /** @param {import('./retry.js').Kind} kind @param {string} [awaitedRejection] See Policy. */
    constructor(kind: import('./retry.js').Kind, awaitedRejection?: string | undefined);
    /** @type {string | undefined} */
    requestId: string | undefined;
    /** An attempt has ended without a rejection. A rejected retry does not undo this. */
    maybeApplied: boolean;
    /** The latest expiry of such an attempt. */
    lostExpiry: number;
    /** Doubles each time that an attempt was too late for its promise. */
    lifetimeFactor: number;
    /** After a refusal of the request ID, or an awaited rejection, only the open attempts can still succeed. */
    get canSend(): boolean;
    /** @returns {Ticket} */
    begin(): Ticket;
    /**
     * Records the end of an attempt that did not succeed.
     * @param {Ticket} ticket @param {boolean} maybeApplied
     */
    end({ expiry }: Ticket, maybeApplied: boolean): void;
    /**
     * Records a failed attempt, and returns what follows.
     * @param {Ticket} ticket @param {StarlingError} error
     * @param {Action} action What would follow if this attempt were the only one.
     * @returns {Action}
     */
    fail(ticket: Ticket, error: StarlingError, action: Action): Action;
    /**
     * Keeps the error that explains the failure best.
     * @param {StarlingError} error
     */
    remember(error: StarlingError): void;
    /** @param {StarlingError} ending The error with which the attempts ended. */
    finalError(ending: StarlingError): import("./errors.js").StarlingError;
    #private;
}
