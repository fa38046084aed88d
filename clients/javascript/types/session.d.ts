/** Calls that share a session read their own writes, and never read older versions than before. */
export class Session {
    /** @param {string} token */
    constructor(token?: string);
    /**
     * Pass this to `Client.session` to continue the session in another process.
     * @returns {string}
     */
    get token(): string;
}
export class SessionState {
    slots: Semaphore;
    /** @type {Set<string>} */
    tokens: Set<string>;
    /** Nodes reject TOO_LARGE, so the session fails instead of silently losing its guarantees. */
    get token(): string;
    /**
     * Adds the session to a request, and returns a function that records the response.
     * @param {Record<string, string>} headers
     * @returns {(response: import('node:http').IncomingHttpHeaders) => void}
     */
    attach(headers: Record<string, string>): (response: import('node:http').IncomingHttpHeaders) => void;
    /** @param {string} token */
    add(token: string): void;
}
/** @param {Session} session */
export function sessionState(session: Session): SessionState;
import { Semaphore } from "./scope.js";
