/// <reference types="node" />
/// <reference types="node" />
export class Endpoint {
    /** @param {URL} url @param {string} [servername] The name to verify instead of the host. */
    constructor(url: URL, servername?: string | undefined);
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
    request({ method, url, headers }: import('./exchange.js').Message, secureContext?: import("tls").SecureContext | undefined): http.ClientRequest;
    #private;
}
import http = require("node:http");
