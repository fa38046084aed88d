export class EventParser {
    /**
     * Returns the events that a piece of the stream completes.
     * @param {string} text @returns {Record<string, string>[]}
     */
    push(text: string): Record<string, string>[];
    #private;
}
