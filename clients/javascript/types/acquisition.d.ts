export type Dispatcher = import('./dispatcher.js').Dispatcher;
export type Result = import('./request.js').Result;
/** @param {Dispatcher} dispatcher @param {string} name @param {import('./lease.js').LeaseOptions} options */
export function acquire(dispatcher: Dispatcher, name: string, options: import('./lease.js').LeaseOptions): Promise<Lease>;
/** @typedef {import('./dispatcher.js').Dispatcher} Dispatcher */
/** @typedef {import('./request.js').Result} Result */
/** @param {string} name @param {string} bucket */
export function leaseUrl(name: string, bucket?: string): string;
import { Lease } from "./lease.js";
