export type Endpoint = import('./endpoint.js').Endpoint;
export type Failure = {
    action: import('./retry.js').Action;
    error: import('./errors.js').StarlingError;
};
/** The addresses that one call has tried. It tries them in rounds. */
export class Route {
    /**
     * Returns the addresses that the next attempt must avoid. At least one other remains.
     * @param {Endpoint[]} endpoints @param {Endpoint[]} busy The addresses of the open attempts.
     */
    avoid(endpoints: Endpoint[], busy: Endpoint[]): import("./endpoint.js").Endpoint[];
    /**
     * Records an attempt, and reports whether it needs a new connection, which may lead to another node.
     * @param {Endpoint} endpoint @param {Endpoint[]} busy
     */
    visit(endpoint: Endpoint, busy: Endpoint[]): boolean;
    /** @param {Endpoint} endpoint @param {Failure} failure */
    record(endpoint: Endpoint, { action, error }: Failure): void;
    /**
     * Returns the milliseconds until the next attempt, or Infinity if none can help.
     * @param {Failure} failure @param {Endpoint[]} endpoints @param {number} random From 0 to 1.
     */
    pause({ action, error }: Failure, endpoints: Endpoint[], random: number): number;
    #private;
}
