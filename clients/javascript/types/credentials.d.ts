/**
 * The fields that end in `File` name PEM files, which the client reads again when they change.
 */
export type TlsOptions = Pick<import('node:tls').ConnectionOptions, 'ca' | 'cert' | 'key' | 'pfx' | 'passphrase' | 'servername'> & {
    caFile?: string;
    certFile?: string;
    keyFile?: string;
};
export type Identity = {
    token?: string;
    context?: import('node:tls').SecureContext;
};
export class Credentials {
    /** @param {import('./client.js').ClientOptions} options */
    constructor({ token, tokenFile, tls }: import('./client.js').ClientOptions);
    hasTokenFunction: boolean;
    /**
     * Returns the credentials for one attempt. It reads the files at most once a second.
     * @param {string} [requested] The result of `requestToken`. @returns {Identity}
     */
    current(requested?: string | undefined): Identity;
    reload(): void;
    /**
     * Calls the application's token function. Calls do not share the result, which may depend on their context.
     * @param {import('./scope.js').Scope} scope
     */
    requestToken(scope: import('./scope.js').Scope): Promise<string>;
    #private;
}
