// One address: its health and its pool of connections.
'use strict';

const http = require('node:http');
const https = require('node:https');

// Contexts and session tokens can exceed Node's default limit of 16 KiB.
const MAX_HEADER_BYTES = 1 << 20;
// Firewalls and load balancers forget idle connections, often without telling either end.
const POOL = { keepAlive: true, timeout: 30_000 };

/**
 * Chooses among the IP addresses of a name. `onSilence` reports that one has not accepted a connection in time.
 * @typedef {object} Guide
 * @property {(name: string, options: import('node:dns').LookupOptions, callback: Function) => void} lookup
 * @property {() => void} onSilence
 */

class Endpoint {
  /** Which of the host's IP addresses a connection tries first. */
  slot = 0;
  /** @type {string | undefined} That IP address, if the host has several. */
  ip;
  /** The address failed, and has not answered a later request. */
  down = false;
  hasAnswered = false;
  /** The monotonic time of the last failure. */
  failedAt = -Infinity;
  /** The monotonic time of the last probe. */
  probedAt = -Infinity;
  /** @type {{datacenter: string, alive: boolean, tls_name?: string} | undefined} Set if discovery returned it. */
  member;
  /** @type {http.Agent | undefined} */
  #agent;
  /** @type {import('node:tls').SecureContext | undefined} */
  #context;
  #host;
  #port;
  #servername;
  #guide;

  /**
   * @param {URL} url @param {string | undefined} servername The name to verify instead of the host.
   * @param {Guide} guide
   */
  constructor(url, servername, guide) {
    this.#guide = guide;
    this.origin = url.origin;
    this.secure = url.protocol === 'https:';
    this.#host = url.hostname.replace(/^\[|\]$/g, '');
    this.#port = url.port;
    this.#servername = servername;
  }

  closeIdleConnections() {
    for (const socket of Object.values(this.#agent?.freeSockets ?? {}).flat()) socket?.destroy();
  }

  /** Closes the idle connections now, and the others when their requests end. */
  retireConnections() {
    if (!this.#agent) return;
    this.closeIdleConnections();
    this.#agent.maxFreeSockets = 0;
    this.#agent = undefined;
  }

  /**
   * @param {import('./exchange.js').Message} message @param {import('node:tls').SecureContext} [secureContext]
   * @returns {http.ClientRequest}
   */
  request({ method, postForm, url, headers }, secureContext) {
    // Both an agent's connections and its cached TLS sessions carry the former certificate.
    if (secureContext !== this.#context) this.retireConnections();
    this.#context = secureContext;
    this.#agent ??= guided(this.#guide, this.secure
      ? new https.Agent({ ...POOL, secureContext, servername: this.#servername, ALPNProtocols: ['http/1.1'] })
      : new http.Agent(POOL));
    return (this.secure ? https : http).request({
      agent: this.#agent, host: this.#host, port: this.#port, maxHeaderSize: MAX_HEADER_BYTES,
      method: postForm ? 'POST' : method, path: url,
      // Without Accept-Encoding, a proxy may use any compression.
      headers: { 'user-agent': 'starling-javascript', ...headers, 'accept-encoding': 'identity' },
    });
  }
}

/** @param {Guide} guide @param {any} agent @returns {http.Agent} */
function guided({ lookup, onSilence }, agent) {
  const connect = agent.createConnection.bind(agent);
  agent.createConnection = (/** @type {object} */ options) =>
    connect({ ...options, lookup }).once('connectionAttemptTimeout', onSilence);
  return agent;
}

module.exports = { Endpoint };
