export type Dispatcher = import('./dispatcher.js').Dispatcher;
export type Scope = import('./scope.js').Scope;
/**
 * As in the HTTP API.
 */
export type Settings = Record<string, unknown>;
/** @param {Dispatcher} dispatcher @param {string} name @param {Settings} settings @param {Scope} scope */
export function createBucket(dispatcher: Dispatcher, name: string, settings: Settings, scope: Scope): Promise<void>;
/**
 * Reads before it writes, because a read needs neither a majority nor the `manage` permission.
 * @param {Dispatcher} dispatcher @param {string} name @param {Settings} settings @param {Scope} scope
 */
export function ensureBucket(dispatcher: Dispatcher, name: string, settings: Settings, scope: Scope): Promise<void>;
