export type LookupAddress = import('node:dns').LookupAddress;
export type Observer = {
    onResize(): void;
    onSilence(endpoint: Endpoint): void;
};
/** @typedef {import('node:dns').LookupAddress} LookupAddress */
/** @typedef {{onResize(): void, onSilence(endpoint: Endpoint): void}} Observer */
export class Host {
    /** @param {URL} url @param {string | undefined} servername @param {Observer} observer */
    constructor(url: URL, servername: string | undefined, observer: Observer);
    /** @type {Endpoint[]} One for each slot. */
    endpoints: Endpoint[];
    origin: string;
    set member(arg: {
        datacenter: string;
        alive: boolean;
        tls_name?: string | undefined;
    } | undefined);
    /** Set if discovery returned the host. */
    get member(): {
        datacenter: string;
        alive: boolean;
        tls_name?: string | undefined;
    } | undefined;
    #private;
}
import { Endpoint } from "./endpoint.js";
