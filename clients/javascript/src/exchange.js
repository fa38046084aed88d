// One HTTP request and its response.
'use strict';

const { performance } = require('node:perf_hooks');
const { StarlingError, UnavailableError } = require('./errors.js');
const { interpret } = require('./response.js');

/** @typedef {import('./endpoint.js').Endpoint} Endpoint */
/**
 * @typedef {object} Message
 * @property {string} method
 * @property {string} url
 * @property {Record<string, string>} [headers]
 * @property {Buffer} [body]
 * @property {boolean} [postForm] The request is sent as a POST, and its URL names the method.
 * @property {boolean} [raw] A successful response holds an item's value instead of JSON.
 * @property {boolean} [absentOk] NOT_FOUND is a result instead of an error.
 * @property {boolean} [events] The response consists of server-sent events, and the route takes no timeout.
 * @property {boolean} [stream] The caller reads a successful response from `Reply.incoming`.
 * @property {(body: Buffer) => unknown} [read] Converts a successful response to `Reply.json`, or to an error.
 */
/**
 * @typedef {{status: number, incoming: import('node:http').IncomingMessage, body: Buffer, json?: any,
 *   endpoint: Endpoint}} Reply
 */

// Node reports only whole writes, so a large body is written in pieces to observe its progress.
const PIECE_BYTES = 64 << 10;

class Exchange {
  startedAt = performance.now();
  /** The monotonic time at which a byte was last sent or received. */
  progressAt = this.startedAt;
  /** A node may have received the request. */
  sent;
  /** @type {Reply | StarlingError | undefined} An error's outcome is `unknown` if a node may have acted. */
  result;
  /** The monotonic time at which a successful response began, if it has. */
  respondedAt = -Infinity;
  #hasHead = false;
  #outgoing;
  #endpoint;
  #onChange;

  /**
   * @param {Endpoint} endpoint @param {Message} message
   * @param {import('node:tls').SecureContext | undefined} context
   * @param {() => void} onChange Follows `result`, and also the start of a response that is slow to finish.
   */
  constructor(endpoint, message, context, onChange) {
    this.#endpoint = endpoint;
    this.#onChange = onChange;
    const outgoing = this.#outgoing = endpoint.request(message, context);
    this.sent = outgoing.reusedSocket;
    if (!this.sent) {
      outgoing.on('socket', (socket) => socket.once(endpoint.secure ? 'secureConnect' : 'connect', () => {
        this.sent = true;
        this.progressAt = performance.now();
      }));
    }
    /** @param {Error} cause */
    const onError = (cause) => this.fail((this.#hasHead ? networkError : headError)(endpoint.origin, cause));
    outgoing.on('error', onError).on('response', (incoming) => this.#receive(message, incoming.on('error', onError)));
    const { body } = message;
    if (body && body.length > PIECE_BYTES) {
      outgoing.setHeader('content-length', body.length);
      outgoing.once('socket', deferWriteErrors);
      this.#upload(body);
    } else {
      outgoing.end(body);
    }
  }

  /** Lets the process exit before the response arrives. */
  unref() {
    this.#outgoing.on('socket', (socket) => socket.unref());
  }

  /** Closes the connection, unless it has returned to the pool. */
  close() {
    this.#outgoing.destroy();
  }

  /** @param {StarlingError} error */
  fail(error) {
    if (this.result) return;
    if (this.sent) error.outcome = 'unknown';
    this.#end(error);
    this.close();
  }

  /** @param {Reply | StarlingError} result */
  #end(result) {
    this.result ??= result;
    this.#onChange();
  }

  /** @param {Buffer} rest */
  #upload(rest) {
    this.#outgoing.write(rest.subarray(0, PIECE_BYTES), (error) => {
      if (error || this.#outgoing.destroyed) return;
      this.progressAt = performance.now();
      if (rest.length > PIECE_BYTES) this.#upload(rest.subarray(PIECE_BYTES));
      else this.#outgoing.end();
    });
  }

  /** @param {Message} message @param {import('node:http').IncomingMessage} incoming */
  #receive(message, incoming) {
    const [status, endpoint] = [incoming.statusCode ?? 0, this.#endpoint];
    this.progressAt = performance.now();
    this.#hasHead = true;
    if (message.stream && status === 200) {
      const result = interpret(message, { status, incoming, body: Buffer.alloc(0), endpoint });
      return result instanceof StarlingError ? this.fail(result) : this.#end(result);
    }
    if (status <= 300) this.respondedAt = this.progressAt;
    /** @type {Buffer[]} */
    const chunks = [];
    incoming.on('data', (chunk) => {
      this.progressAt = performance.now();
      if (chunks.push(chunk) === 2) this.#onChange(); // a small response should not cost a second wake-up
    });
    incoming.on('end', () => {
      this.#end(interpret(message, { status, incoming, body: Buffer.concat(chunks), json: undefined, endpoint }));
      if (!this.#outgoing.writableEnded) this.close(); // the node has answered without reading the whole body
    });
  }
}

/**
 * A proxy can refuse a large body and close the connection at once. Node destroys a socket when a write
 * fails, and the unread refusal with it, so the error must wait until the event loop has read the socket.
 * @param {any} socket
 */
function deferWriteErrors(socket) {
  if (Object.hasOwn(socket, '_write')) return;
  for (const name of ['_write', '_writev']) {
    const write = socket[name];
    socket[name] = (/** @type {any[]} */ ...parameters) => {
      const done = parameters.pop();
      write.call(socket, ...parameters, (/** @type {unknown} */ error) =>
        (error ? setImmediate(() => setImmediate(done, error)) : done()));
    };
  }
}

/** @param {string} origin @param {NodeJS.ErrnoException} cause */
function networkError(origin, cause) {
  const reason = /CERT|SSL|TLS|VERIFY|PURPOSE|EPROTO/.test(cause.code ?? '') ? 'TLS_FAILED' : 'UNREACHABLE';
  return new UnavailableError(reason, `the connection to ${origin} failed: ${cause.message || cause.code}`, { cause });
}

/**
 * Describes a failure before the headers of the response were complete.
 * @param {string} origin @param {NodeJS.ErrnoException} cause
 */
function headError(origin, cause) {
  if (!cause.code?.startsWith('HPE_')) return networkError(origin, cause);
  const message = `the response from ${origin} is not valid HTTP/1.1; HTTP/2 and obsolete forms are not supported`;
  return new StarlingError('UNEXPECTED_RESPONSE', message, { cause });
}

module.exports = { Exchange, networkError };
