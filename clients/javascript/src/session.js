'use strict';

const { wellFormed } = require('./encoding.js');
const { Semaphore } = require('./scope.js');

// Each concurrent call adds a token to the next request, and nginx accepts 8 KiB in a header. A token grows
// to almost 4 KiB. The limit falls well before that, because the calls in flight still add their tokens.
const MAX_CALLS_IN_FLIGHT = 4;
const LONG_TOKEN_BYTES = 512;
const MAX_CALLS_WITH_LONG_TOKENS = 2;
const TOO_LARGE = 'too-large';

class SessionState {
  slots = new Semaphore(MAX_CALLS_IN_FLIGHT);
  /** @type {Set<string>} */
  tokens = new Set();

  /** Nodes reject TOO_LARGE, so the session fails instead of silently losing its guarantees. */
  get token() {
    return this.tokens.has(TOO_LARGE) ? TOO_LARGE : [...this.tokens].join('');
  }

  /**
   * Adds the session to a request, and returns a function that records the response.
   * @param {Record<string, string>} headers
   * @returns {(response: import('node:http').IncomingHttpHeaders) => void}
   */
  attach(headers) {
    const sent = [...this.tokens];
    headers['starling-session'] = this.token || 'new';
    return ({ 'starling-session': received }) => {
      if (typeof received !== 'string' || received === 'new') return;
      // The new token covers those that were sent, but not those of concurrent calls.
      for (const token of sent) this.tokens.delete(token);
      this.add(received);
    };
  }

  /** @param {string} token */
  add(token) {
    this.tokens.add(token);
    if (token.length > LONG_TOKEN_BYTES) this.slots.shrink(MAX_CALLS_WITH_LONG_TOKENS);
  }
}

/** @type {WeakMap<Session, SessionState>} */
const states = new WeakMap();

/** @param {Session} session */
function sessionState(session) {
  const state = states.get(session);
  if (!state) throw new TypeError('session must come from Client.session()');
  return state;
}

/** Calls that share a session read their own writes, and never read older versions than before. */
class Session {
  /** @param {string} token */
  constructor(token = '') {
    const state = new SessionState();
    if (/[^!-~]/.test(wellFormed(token))) throw new TypeError('a session token must be ASCII without white space');
    if (token) state.add(token);
    states.set(this, state);
  }

  /**
   * Pass this to `Client.session` to continue the session in another process.
   * @returns {string}
   */
  get token() {
    return sessionState(this).token;
  }
}

module.exports = { Session, SessionState, sessionState };
