// Single HTTP exchanges with one address, over pooled connections.
'use strict';

const http = require('node:http');
const https = require('node:https');
const { errorFromProblem, StarlingError, TimeoutError, UnavailableError } = require('./errors.js');

/**
 * @typedef {object} Message
 * @property {string} method
 * @property {string} url
 * @property {Record<string, string>} [headers]
 * @property {Buffer} [body]
 * @property {boolean} [raw] A successful response holds an item's value instead of JSON.
 * @property {boolean} [absentOk] NOT_FOUND is a result instead of an error.
 * @property {boolean} [stream] The caller reads a successful response from `Reply.incoming`.
 */
/** @typedef {{status: number, incoming: http.IncomingMessage, body: Buffer, json?: any}} Reply */

// Contexts and session tokens can exceed Node's default limit of 16 KiB.
const MAX_HEADER_BYTES = 1 << 20;

class Endpoint {
  /** The endpoint failed, and has not answered since. */
  down = false;
  hasAnswered = false;
  /** The monotonic time of the last probe. */
  probedAt = -Infinity;
  /** @type {{datacenter: string, alive: boolean, tls_name?: string} | undefined} */
  member;
  #agent;
  #host;
  #port;
  #secure;

  /** @param {URL} url @param {https.AgentOptions} tls */
  constructor(url, tls) {
    this.origin = url.origin;
    this.#host = url.hostname.replace(/^\[|\]$/g, '');
    this.#port = url.port;
    this.#secure = url.protocol === 'https:';
    this.#agent = this.#secure ? new https.Agent({ ...tls, keepAlive: true }) : new http.Agent({ keepAlive: true });
  }

  closeIdleConnections() {
    for (const socket of Object.values(this.#agent.freeSockets).flat()) socket?.destroy();
  }

  /**
   * Sends a message once. An error's outcome is `unknown` if a node may have acted on the message.
   * @param {Message} message
   * @param {import('./scope.js').Scope} scope
   * @param {number} timeout It is extended, within the scope, while the response keeps arriving.
   * @returns {Promise<Reply>}
   */
  exchange(message, scope, timeout) {
    return new Promise((resolve, reject) => {
      const outgoing = (this.#secure ? https : http).request({
        agent: this.#agent, host: this.#host, port: this.#port, maxHeaderSize: MAX_HEADER_BYTES,
        method: message.method, path: message.url, headers: message.headers,
      });
      let connected = outgoing.reusedSocket;
      let progressed = false;
      if (!connected) {
        const event = this.#secure ? 'secureConnect' : 'connect';
        outgoing.on('socket', (socket) => socket.once(event, () => { connected = true; }));
      }

      /** @param {Reply | StarlingError} result */
      const settle = (result) => {
        clearTimeout(timer);
        unsubscribe();
        if (result instanceof StarlingError) reject(result);
        else resolve(result);
      };
      /** @param {StarlingError} error */
      const abandon = (error) => {
        if (connected) error.outcome = 'unknown';
        settle(error);
        outgoing.destroy();
      };
      /** @param {Error} cause */
      const onError = (cause) => abandon(networkError(this.origin, cause));
      const onTimeout = () => {
        if (progressed && !scope.ended) timer = setTimeout(onTimeout, Math.min(timeout, scope.remaining));
        else abandon(new TimeoutError('TIMEOUT', `${this.origin} did not answer in time`));
        progressed = false;
      };
      let timer = setTimeout(onTimeout, timeout);
      const unsubscribe = scope.onAbort(() => abandon(scope.error()));

      outgoing.on('error', onError).on('response', (incoming) => {
        const status = incoming.statusCode ?? 0;
        incoming.on('error', onError);
        if (message.stream && status === 200) return settle({ status, incoming, body: Buffer.alloc(0) });
        /** @type {Buffer[]} */
        const chunks = [];
        incoming.on('data', (chunk) => {
          chunks.push(chunk);
          progressed = true;
        });
        incoming.on('end', () => settle(this.#interpret(message, { status, incoming, body: Buffer.concat(chunks) })));
      });
      outgoing.end(message.body);
    });
  }

  /** @param {Message} message @param {Reply} reply */
  #interpret(message, reply) {
    const { status, body, incoming } = reply;
    if (status === 200 ? message.raw : status < 300 && body.length === 0) return reply;
    try {
      reply.json = JSON.parse(body.toString());
    } catch {
      return proxyError(this.origin, status);
    }
    if (status <= 300) return reply;
    if (!incoming.headers['content-type']?.startsWith('application/problem+json') || !reply.json?.reason) {
      return proxyError(this.origin, status);
    }
    return message.absentOk && reply.json.reason === 'NOT_FOUND' ? reply : errorFromProblem(reply.json);
  }
}

/** @param {string} origin @param {NodeJS.ErrnoException} cause */
function networkError(origin, cause) {
  const reason = /CERT|SSL|TLS|VERIFY|PURPOSE|EPROTO/.test(cause.code ?? '') ? 'TLS_FAILED' : 'UNREACHABLE';
  return new UnavailableError(reason, `the connection to ${origin} failed: ${cause.message || cause.code}`, { cause });
}

/**
 * Describes a response that no node has produced. Only a 4xx status proves that nothing was forwarded.
 * @param {string} origin @param {number} status
 */
function proxyError(origin, status) {
  let reason = 'UNEXPECTED_RESPONSE';
  if (status === 429) reason = 'OVERLOADED';
  if (status >= 500) reason = 'UNREACHABLE';
  const outcome = status >= 400 && status < 500 ? 'rejected' : 'unknown';
  const detail = `${origin} answered with status ${status}, but not in the format of Starling's HTTP API`;
  return errorFromProblem({ reason, status, outcome, detail });
}

module.exports = { Endpoint, networkError };
