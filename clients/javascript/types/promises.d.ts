/**
 * Replaces the errors with which release 0.8 rejects a POST form.
 * @param {StarlingError} error
 */
export function explainPostForm(error: StarlingError): StarlingError;
/**
 * Returns the milliseconds until an attempt expires. Any value is safe. An attempt that outlives it costs a
 * lookup, and a lost one delays its call by it.
 * @param {Buffer | undefined} body @param {number} batchItems
 * @param {number} median The median duration of recent attempts. @param {number} factor See Outcome.
 */
export function lifetime(body: Buffer | undefined, batchItems: number, median: number, factor: number): number;
/**
 * Waits until a monotonic time. It throws if the scope ends first, and at once if its deadline would.
 * @param {number} time @param {import('./scope.js').Scope} scope
 */
export function outwait(time: number, scope: import('./scope.js').Scope): Promise<void>;
/**
 * Returns what to add to an expiry for the monotonic time by which every node's clock has passed it, or
 * -Infinity if the write's other attempts are harmless. The result rests on the node's time and the bound on
 * the nodes' clocks, so the client's estimate of the cluster's time may be wrong.
 * @param {import('node:http').IncomingMessage} incoming A successful response.
 */
export function settleOffset({ headers: { "starling-settle": header } }: import('node:http').IncomingMessage): number;
export function unsettled(): TimeoutError;
/**
 * Turns a write into its POST form. A proxy may repeat a PUT or a DELETE, and the client cannot outwait a copy
 * that it does not know of. Proxies that are written in Go also repeat a POST that has an Idempotency-Key,
 * unless it has a body.
 * @param {import('./exchange.js').Message} message
 */
export function usePostForm(message: import('./exchange.js').Message): void;
import { StarlingError } from "./errors.js";
import { TimeoutError } from "./errors.js";
