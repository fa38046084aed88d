/// <reference types="node" />
/// <reference types="node" />
/**
 * Chooses among the IP addresses of a name. `onSilence` reports that one has not accepted a connection in time.
 */
export type Guide = {
    lookup: (name: string, options: import('node:dns').LookupOptions, callback: Function) => void;
    onSilence: () => void;
};
/**
 * Chooses among the IP addresses of a name. `onSilence` reports that one has not accepted a connection in time.
 * @typedef {object} Guide
 * @property {(name: string, options: import('node:dns').LookupOptions, callback: Function) => void} lookup
 * @property {() => void} onSilence
 */
export class Endpoint {
    /**
     * @param {URL} url @param {string | undefined} servername The name to verify instead of the host.
     * @param {Guide} guide
     */
    constructor(url: URL, servername: string | undefined, guide: Guide);
    /** Which of the host's IP addresses a connection tries first. */
    slot: number;
    /** @type {string | undefined} That IP address, if the host has several. */
    ip: string | undefined;
    /** The address failed, and has not answered a later request. */
    down: boolean;
    hasAnswered: boolean;
    /** The monotonic time of the last failure. */
    failedAt: number;
    /** The monotonic time of the last probe. */
    probedAt: number;
    /** @type {{datacenter: string, alive: boolean, tls_name?: string} | undefined} Set if discovery returned it. */
    member: {
        datacenter: string;
        alive: boolean;
        tls_name?: string;
    } | undefined;
    origin: string;
    secure: boolean;
    closeIdleConnections(): void;
    /** Closes the idle connections now, and the others when their requests end. */
    retireConnections(): void;
    /**
     * @param {import('./exchange.js').Message} message @param {import('node:tls').SecureContext} [secureContext]
     * @returns {http.ClientRequest}
     */
    request({ method, postForm, url, headers }: import('./exchange.js').Message, secureContext?: import("tls").SecureContext | undefined): http.ClientRequest;
    #private;
}
import http = require("node:http");
