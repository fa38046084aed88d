export type Started = {
    /**
     * The HTTP API, for the application's own client.
     */
    url: string;
    /**
     * The address for the starling command and the Go client.
     */
    address: string;
    /**
     * A client, which is closed with the cluster.
     */
    client: import('./client.js').Client;
};
/**
 * A real one-node cluster, with its own ports and temporary directory. It starts on first use. The server
 * stops and deletes its data on `close`, or when this process ends, even by SIGKILL.
 */
export class Cluster {
    /**
     * @param {object} options
     * @param {string} [options.binary] The starling program; by default TEST_STARLING_BINARY, or else starling in PATH.
     * @param {number} [options.timeout] Milliseconds for starting, and for stopping before a kill; 60,000 by default.
     */
    constructor(options?: {
        binary?: string | undefined;
        timeout?: number | undefined;
    });
    /**
     * Starts the cluster if necessary, and waits until it accepts writes. An error includes the server's log.
     * @returns {Promise<Started>}
     */
    start(): Promise<Started>;
    /**
     * Creates an empty bucket with a unique name. The options are those of `Client.createBucket`.
     * @template {import('./codecs.js').CodecChoice} [C='bytes']
     * @param {import('./client.js').BucketSettings & import('./options.js').CallOptions & {codec?: C}} options
     * @returns {Promise<import('./bucket.js').Bucket<import('./codecs.js').ValueOf<C>>>}
     */
    bucket<C extends import("./codecs.js").CodecChoice = "bytes">(options?: import("./client.js").BucketSettings & import("./options.js").CallOptions & {
        codec?: C | undefined;
    }): Promise<import("./bucket.js").Bucket<import("./codecs.js").ValueOf<C>>>;
    /**
     * Stops the server, and waits until its data is deleted.
     * @returns {Promise<void>}
     */
    close(): Promise<void>;
    #private;
}
