/**
 * `lateQuery` returns more of the URL. It is called once, just before the first attempt.
 */
export type Request = import('./exchange.js').Message & import('./retry.js').Policy & {
    lateQuery?: () => string;
};
/**
 * `sinceSent` measures from the start of the attempt that won.
 */
export type Result = import('./exchange.js').Reply & {
    sinceSent: () => number;
    retried: boolean;
};
/**
 * `lateQuery` returns more of the URL. It is called once, just before the first attempt.
 * @typedef {import('./exchange.js').Message & import('./retry.js').Policy & {lateQuery?: () => string}} Request
 */
/**
 * `sinceSent` measures from the start of the attempt that won.
 * @typedef {import('./exchange.js').Reply & {sinceSent: () => number, retried: boolean}} Result
 */
export class SingleRequest {
    /**
     * @param {Request} request @param {import('./outcome.js').Outcome} outcome
     * @param {import('./clock.js').ClusterClock} clock @param {import('./session.js').SessionState} [session]
     */
    constructor(request: Request, outcome: import('./outcome.js').Outcome, clock: import('./clock.js').ClusterClock, session?: import("./session.js").SessionState | undefined);
    get canSend(): boolean;
    /** Read this after the call has closed the other attempts, each of which may have been applied. */
    get result(): Result;
    /** @param {number} median @returns {import('./call.js').Sending} */
    begin(median: number): import('./call.js').Sending;
    #private;
}
