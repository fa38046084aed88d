export type Dispatcher = import('./dispatcher.js').Dispatcher;
export type Bytes = import('./encoding.js').Bytes;
/**
 * `from` and `to` are inclusive.
 */
export type Bounds = {
    prefix?: Bytes;
    from?: Bytes;
    to?: Bytes;
};
export type CountOptions = import('./options.js').ReadOptions & Bounds;
export type DeleteOptions = import('./options.js').WriteOptions & CountOptions;
/** @param {Dispatcher} dispatcher @param {string} operation @param {string} route @param {CountOptions} options */
export function countRange(dispatcher: Dispatcher, operation: string, route: string, options: CountOptions): Promise<number>;
/**
 * @param {Dispatcher} dispatcher @param {string} operation @param {string} route
 * @param {DeleteOptions & {all?: boolean}} options
 * @param {import('./scope.js').Scope} [scope] Without it, the timeout applies to each request.
 */
export function deleteRange(dispatcher: Dispatcher, operation: string, route: string, options: DeleteOptions & {
    all?: boolean;
}, scope?: import("./scope.js").Scope | undefined): Promise<{
    deleted: number;
    spared: number;
}>;
