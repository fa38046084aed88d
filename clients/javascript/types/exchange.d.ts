export type Endpoint = import('./endpoint.js').Endpoint;
export type Message = {
    method: string;
    url: string;
    headers?: Record<string, string> | undefined;
    body?: Buffer | undefined;
    /**
     * The request is sent as a POST, and its URL names the method.
     */
    postForm?: boolean | undefined;
    /**
     * A successful response holds an item's value instead of JSON.
     */
    raw?: boolean | undefined;
    /**
     * NOT_FOUND is a result instead of an error.
     */
    absentOk?: boolean | undefined;
    /**
     * The response consists of server-sent events, and the route takes no timeout.
     */
    events?: boolean | undefined;
    /**
     * The caller reads a successful response from `Reply.incoming`.
     */
    stream?: boolean | undefined;
    /**
     * Converts a successful response to `Reply.json`, or to an error.
     */
    read?: ((body: Buffer) => unknown) | undefined;
};
export type Reply = {
    status: number;
    incoming: import('node:http').IncomingMessage;
    body: Buffer;
    json?: any;
    endpoint: Endpoint;
};
export class Exchange {
    /**
     * @param {Endpoint} endpoint @param {Message} message
     * @param {import('node:tls').SecureContext | undefined} context
     * @param {() => void} onChange Follows `result`, and also the start of a response that is slow to finish.
     */
    constructor(endpoint: Endpoint, message: Message, context: import('node:tls').SecureContext | undefined, onChange: () => void);
    startedAt: number;
    /** The monotonic time at which a byte was last sent or received. */
    progressAt: number;
    /** A node may have received the request. */
    sent: boolean;
    /** @type {Reply | StarlingError | undefined} An error's outcome is `unknown` if a node may have acted. */
    result: Reply | StarlingError | undefined;
    /** The monotonic time at which a successful response began, if it has. */
    respondedAt: number;
    /** Lets the process exit before the response arrives. */
    unref(): void;
    /** Closes the connection, unless it has returned to the pool. */
    close(): void;
    /** @param {StarlingError} error */
    fail(error: StarlingError): void;
    #private;
}
/** @param {string} origin @param {NodeJS.ErrnoException} cause */
export function networkError(origin: string, cause: NodeJS.ErrnoException): UnavailableError;
import { StarlingError } from "./errors.js";
import { UnavailableError } from "./errors.js";
