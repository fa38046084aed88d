// Parses server-sent events.
'use strict';

class EventParser {
  #partial = '';
  /** @type {string[][]} */
  #fields = [];

  /**
   * Returns the events that a piece of the stream completes.
   * @param {string} text @returns {Record<string, string>[]}
   */
  push(text) {
    const lines = text.split('\n');
    lines[0] = this.#partial + lines[0];
    this.#partial = lines.pop() ?? '';
    const events = [];
    for (const line of lines) {
      if (line) this.#fields.push(line.split(/: (.*)/s));
      else events.push(Object.fromEntries(this.#fields.splice(0)));
    }
    return events;
  }
}

module.exports = { EventParser };
