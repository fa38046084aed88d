export type StarlingError = import('./errors.js').StarlingError;
export type Failure = import('./route.js').Failure;
export type Fields = {
    partition_key_base64: string;
    sort_key_base64: string;
    value_base64?: string;
    context?: string;
    ttl?: string;
};
/**
 * `refusal` is set while the entry waits for its turn with a new request ID. `settleOffset` comes from the
 * response that had the result.
 */
export type Entry = {
    fields: Fields;
    outcome: Outcome;
    result?: any;
    settleOffset?: number;
    error?: StarlingError;
    refusal?: StarlingError;
};
export type Target = {
    operation: string;
    url: string;
    kind: 'read' | 'flagged';
};
/** @param {Fields} fields */
export function identity(fields: Fields): string;
/**
 * @template T
 * @param {import('./dispatcher.js').Dispatcher} dispatcher @param {Target} target @param {Fields[]} items
 * @param {import('./options.js').CallOptions} options @param {(json: any) => T} convert
 */
export function runBatch<T>(dispatcher: import('./dispatcher.js').Dispatcher, target: Target, items: Fields[], options: import('./options.js').CallOptions, convert: (json: any) => T): Promise<T[]>;
import { Outcome } from "./outcome.js";
import { settleOffset } from "./promises.js";
