// Reads an item's past from the backup archive.
'use strict';

const { errorFromProblem, UnavailableError } = require('./errors.js');
const { EventParser } = require('./events.js');
const { Item, liveVersions } = require('./item.js');

/**
 * @template T
 * @typedef {object} HistoryEntry
 * @property {'state' | 'written' | 'deleted' | 'expired' | 'ttl-changed' | 'bucket-dropped'} kind
 * @property {Date} time The first whole second with this state. As the option `at`, it reads this entry's item.
 * @property {Date} happenedAt When the change happened. As the option `at`, it can read the state before.
 * @property {Item<T>} item The item after the change. It has no context.
 * @property {boolean} uncertain The archive is inexact or has a gap at this time.
 */
/** @typedef {{kind: 'inexact' | 'gap' | 'denied' | 'warning', from: Date, to: Date, message: string}} HistoryNotice */
/**
 * The entries are oldest first. The notices name the periods in which entries may be missing, and
 * `until` is the end of the period that the archive covers.
 * @template T
 * @typedef {{entries: HistoryEntry<T>[], notices: HistoryNotice[], until: Date}} History
 */

/**
 * Converts a whole response. A failure within it is returned, so that the call can make another attempt.
 * @template T
 * @param {import('./codecs.js').Codec<T>} codec
 * @param {readonly [import('./encoding.js').Bytes, import('./encoding.js').Bytes]} key @param {Buffer} body
 * @returns {History<T> | import('./errors.js').StarlingError}
 */
function parseHistory(codec, key, body) {
  const [entries, notices] = /** @type {[HistoryEntry<T>[], HistoryNotice[]]} */ ([[], []]);
  for (const { event, data } of new EventParser().push(body.toString())) {
    const json = data && JSON.parse(data);
    if (event === 'problem') return errorFromProblem(json);
    if (event === 'end') return { entries, notices, until: new Date(json.until) };
    if (event === 'notice') notices.push({ ...json, from: new Date(json.from), to: new Date(json.to) });
    if (event !== 'entry') continue;
    const item = new Item(codec, key, liveVersions(json.versions ?? []), undefined);
    const { change: kind, uncertain } = json;
    entries.push({ kind, time: new Date(json.at), happenedAt: new Date(json.time), item, uncertain });
  }
  return new UnavailableError('UNREACHABLE', 'the node ended the history before it was complete');
}

module.exports = { parseHistory };
