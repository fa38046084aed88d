export type Reply = import('./exchange.js').Reply;
export type Failure = import('./route.js').Failure;
/**
 * What follows an attempt; nothing if the call is complete.
 */
export type Step = Failure | {
    action: 'wait';
} | undefined;
/**
 * The side of an attempt that knows what the request means.
 */
export type Sending = {
    message: import('./exchange.js').Message;
    succeed: (reply: Reply) => Step;
    fail: (failure: Failure) => Step;
    abandon: (sent: boolean) => void;
};
/**
 * One request, or the items of a batch. `median` is the median duration of recent attempts.
 */
export type Work = {
    canSend: boolean;
    begin(median: number): Sending;
};
export type Attempt = {
    number: number;
    endpoint: import('./endpoint.js').Endpoint;
    exchange: import('./exchange.js').Exchange;
    sending: Sending;
    identity: import('./credentials.js').Identity;
    onEnd?: import("./diagnostics.js").EndHook | undefined;
};
export class Call {
    /**
     * @param {import('./dispatcher.js').Dispatcher} dispatcher @param {import('./retry.js').Policy} policy
     * @param {import('./scope.js').Scope} scope @param {Work} work
     */
    constructor(dispatcher: import('./dispatcher.js').Dispatcher, policy: import('./retry.js').Policy, scope: import('./scope.js').Scope, work: Work);
    /**
     * Returns when the work is complete, and leaves no attempt open. Socket events only wake this loop, so
     * hooks run in the caller's async context.
     */
    run(): Promise<void>;
    #private;
}
