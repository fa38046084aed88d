export type StarlingError = import('./errors.js').StarlingError;
/**
 * What follows a failed attempt. After `wait`, the other attempts decide.
 */
export type Action = 'fail' | 'wait' | 'next-node' | 'each-node-once' | 'back-off' | 'await-quota' | 'new-id' | 'new-credentials';
/**
 * How an operation can be repeated:
 * - `read`: it has no effect.
 * - `idempotent`: a repetition has no further effect.
 * - `identified`: nodes recognize a repetition by its request ID.
 * - `flagged`: like `identified`, and a repetition also carries the retry flag.
 * - `once`: only after a rejection.
 */
export type Kind = 'read' | 'idempotent' | 'identified' | 'flagged' | 'once';
export type Policy = {
    /**
     * Names the call for hooks and diagnostics.
     */
    operation: string;
    url: string;
    kind: Kind;
    body?: Buffer | undefined;
    /**
     * A late attempt could undo a later write; see promises.js.
     */
    promises?: boolean | undefined;
    /**
     * A proxy must not repeat the request. `promises` implies this.
     */
    postsToProxies?: boolean | undefined;
    /**
     * The request may take much longer than one for a single item.
     */
    bulk?: boolean | undefined;
    /**
     * The request keeps a lease, and waits neither for other calls nor for the clock.
     */
    urgent?: boolean | undefined;
    /**
     * The caller acts on this reason, but only if every attempt was rejected.
     */
    awaitedRejection?: string | undefined;
    /**
     * A request of kind `once` is too frequent to get a new connection.
     */
    frequent?: boolean | undefined;
    /**
     * A healthy node may stay silent for this long, while it waits for a change.
     */
    holdMs?: number | undefined;
};
/** @param {StarlingError} error @returns {Action} */
export function actionFor(error: StarlingError): Action;
/** @param {number} round From 0. @param {number} random From 0 to 1. */
export function backoff(round: number, random: number): number;
/** @param {StarlingError} error Reports whether other calls should avoid the address. */
export function blamesAddress(error: StarlingError): boolean;
/** @param {StarlingError} error Reports whether newer credentials could succeed. */
export function blamesCredentials({ reason }: StarlingError): boolean;
/** The durations of the latest successful attempts on single items. */
export class Durations {
    /** The lower median, or 0 before the first success. */
    median: number;
    /** @param {number} ms */
    add(ms: number): void;
    #private;
}
/**
 * Returns the milliseconds of silence after which the next attempt starts.
 * @param {Policy} policy
 * @param {number} remaining The call's remaining time when the silence began.
 * @param {number} attempts The number of attempts so far.
 * @param {number} median The median duration of recent attempts.
 */
export function hedgeDelay({ kind, bulk, urgent, body, holdMs }: Policy, remaining: number, attempts: number, median: number): number;
/** @param {StarlingError} error Reports whether the node will refuse this client again. */
export function isRefusal(error: StarlingError): boolean;
/** @param {StarlingError} error Reports whether a feed or a lease should outlast the error. */
export function isTransient(error: StarlingError): boolean;
/** @typedef {import('./errors.js').StarlingError} StarlingError */
/**
 * What follows a failed attempt. After `wait`, the other attempts decide.
 * @typedef {'fail' | 'wait' | 'next-node' | 'each-node-once' | 'back-off' | 'await-quota' | 'new-id' |
 *   'new-credentials'} Action
 */
/**
 * How an operation can be repeated:
 * - `read`: it has no effect.
 * - `idempotent`: a repetition has no further effect.
 * - `identified`: nodes recognize a repetition by its request ID.
 * - `flagged`: like `identified`, and a repetition also carries the retry flag.
 * - `once`: only after a rejection.
 * @typedef {'read' | 'idempotent' | 'identified' | 'flagged' | 'once'} Kind
 */
/**
 * @typedef {object} Policy
 * @property {string} operation Names the call for hooks and diagnostics.
 * @property {string} url
 * @property {Kind} kind
 * @property {Buffer} [body]
 * @property {boolean} [promises] A late attempt could undo a later write; see promises.js.
 * @property {boolean} [postsToProxies] A proxy must not repeat the request. `promises` implies this.
 * @property {boolean} [bulk] The request may take much longer than one for a single item.
 * @property {boolean} [urgent] The request keeps a lease, and waits neither for other calls nor for the clock.
 * @property {string} [awaitedRejection] The caller acts on this reason, but only if every attempt was rejected.
 * @property {boolean} [frequent] A request of kind `once` is too frequent to get a new connection.
 * @property {number} [holdMs] A healthy node may stay silent for this long, while it waits for a change.
 */
export const MAX_ATTEMPT_MS: 60000;
/**
 * Returns an attempt's `timeout` parameter. The node gives up first, so that it can still report the reason.
 * @param {Policy} policy @param {number} remaining
 */
export function nodeTimeout({ holdMs }: Policy, remaining: number): number;
/** @param {Buffer} [body] Returns the milliseconds that it takes at an assumed 4 MiB per second. */
export function uploadTime(body?: Buffer | undefined): number;
