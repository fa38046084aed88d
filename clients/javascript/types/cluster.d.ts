export type Endpoint = import('./endpoint.js').Endpoint;
export type Member = {
    address: string;
    datacenter: string;
    alive: boolean;
    tls_name?: string;
};
export class Cluster {
    /** @param {(string | URL)[]} addresses @param {import('./client.js').ClientOptions} options */
    constructor(addresses: (string | URL)[], options: import('./client.js').ClientOptions);
    clock: ClusterClock;
    /** @type {import('./scope.js').Lifetime} */
    lifetime: import('./scope.js').Lifetime;
    /** @type {Endpoint[]} The slots of all hosts. */
    endpoints: Endpoint[];
    credentials: Credentials;
    close(): void;
    /**
     * Rotates among the best endpoints.
     * @param {Endpoint[]} avoided
     * @param {{isRetry: boolean, once: boolean}} attempt Either kind cannot afford an address that never answers.
     */
    pick(avoided: Endpoint[], { isRetry, once }: {
        isRetry: boolean;
        once: boolean;
    }): import("./endpoint.js").Endpoint;
    /**
     * Starts one exchange. It takes ownership of the message's headers.
     * @param {Endpoint} endpoint @param {import('./exchange.js').Message & {headers: Record<string, string>}} message
     * @param {import('./credentials.js').Identity} identity @param {() => void} onEnd
     */
    send(endpoint: Endpoint, message: import("./exchange.js").Message & {
        headers: Record<string, string>;
    }, { token, context }: import('./credentials.js').Identity, onEnd: () => void): Exchange;
    /**
     * Records an answer, and starts the probes that are due. Calls drive them, so an idle client has no timers.
     * @param {Endpoint} endpoint
     * @param {number} askedAt When an attempt began. One from before a failure does not show a recovery.
     */
    noteAnswer(endpoint: Endpoint, askedAt: number): void;
    /** @param {Endpoint} endpoint @param {StarlingError} error @param {number} askedAt */
    noteError(endpoint: Endpoint, error: StarlingError, askedAt: number): void;
    /** @param {Endpoint} endpoint @param {string} reason */
    noteFailure(endpoint: Endpoint, reason: string): void;
    /**
     * Adopts a node's answer to `GET /v1/cluster`.
     * @param {import('./exchange.js').Reply} reply @param {number} [askedAt] See `ClusterClock.set`.
     */
    learn({ json, endpoint }: import('./exchange.js').Reply, askedAt?: number | undefined): void;
    #private;
}
import { ClusterClock } from "./clock.js";
import { Credentials } from "./credentials.js";
import { Exchange } from "./exchange.js";
import { StarlingError } from "./errors.js";
