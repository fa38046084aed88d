// A temporary cluster for an application's tests, exported as starling-db/testing.
'use strict';

const { spawn } = require('node:child_process');
const { randomUUID } = require('node:crypto');
const { rm } = require('node:fs/promises');
const { clearTimeout, setTimeout } = require('node:timers'); // Jest's fake timers replace the globals

const { Client } = require('./client.js');
const { checkOptions } = require('./options.js');

/**
 * @typedef {object} Started
 * @property {string} url The HTTP API, for the application's own client.
 * @property {string} address The address for the starling command and the Go client.
 * @property {import('./client.js').Client} client A client, which is closed with the cluster.
 */

const ARGUMENTS = ['dev', '--ephemeral', '--nodes', '1', '--random-ports', '--exit-with-stdin', '-o', 'json'];
const LOG_LENGTH = 16_384; // how much of the log's end an error shows

/** The process of `starling dev`. It keeps Node running only while it starts or stops. */
class Server {
  #binary;
  #timeout;
  #child;
  #log = '';
  /** @type {Promise<void>} */
  #exited;
  /** @type {Error | undefined} */
  #spawnError;
  /** @type {string | undefined} */
  #directory;

  /** @param {string} binary @param {number} timeout */
  constructor(binary, timeout) {
    this.#binary = binary;
    this.#timeout = timeout;
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('STARLING_')));
    // A detached server survives a signal to the test runner's process group. It then sees the end of its
    // stdin, and deletes its data.
    const child = spawn(binary, ARGUMENTS, { env, detached: true, windowsHide: true });
    this.#child = child;
    child.on('error', (error) => { this.#spawnError = error; });
    this.#exited = new Promise((resolve) => child.on('close', () => resolve()));
    child.stderr.setEncoding('utf8').on('data', (text) => { this.#log = (this.#log + text).slice(-LOG_LENGTH); });
    child.unref();
    for (const pipe of [child.stdin, child.stdout, child.stderr]) {
      /** @type {import('node:net').Socket} */ (pipe).unref();
    }
  }

  /** @returns {Promise<{url: string, address: string}>} */
  async awaitReady() {
    /** @type {Promise<string>} */
    const firstLine = new Promise((resolve) => {
      let output = '';
      this.#child.stdout.setEncoding('utf8').on('data', (text) => {
        output += text;
        if (output.includes('\n')) resolve(output);
      }).on('close', () => resolve(output));
    });
    const line = await this.#withinTimeout(firstLine);
    try {
      const { dir, nodes: [node] } = JSON.parse(line ?? '');
      this.#directory = dir;
      return { url: node.api_url, address: node.client_addr };
    } catch {
      await this.stop();
      throw this.#startError(line === undefined);
    }
  }

  async stop() {
    this.#child.stdin.destroy();
    await this.#withinTimeout(this.#exited);
    if (this.#child.exitCode === null && this.#child.kill('SIGKILL')) await this.#withinTimeout(this.#exited);
    // A server that crashed or was killed has not deleted its data.
    if (this.#directory && this.#child.exitCode !== 0) await rm(this.#directory, { recursive: true, force: true });
  }

  /** @param {boolean} timedOut */
  #startError(timedOut) {
    if (this.#spawnError) {
      return new Error(`failed to run ${this.#binary}: ${this.#spawnError.message}; put starling in PATH, ` +
        'or set TEST_STARLING_BINARY to its path');
    }
    const status = this.#child.signalCode ?? `code ${this.#child.exitCode}`;
    let problem = `exited with ${status} without printing its addresses`;
    if (this.#log.includes('unknown flag')) problem = 'is too old: install release 0.8 or later';
    if (timedOut) problem = `was not ready after ${this.#timeout} ms`;
    return new Error(`${this.#binary} ${problem}. Its log:\n${this.#log}`);
  }

  /**
   * Returns the promise's value, or undefined after the timeout. The timer keeps Node running meanwhile.
   * @template T
   * @param {Promise<T>} promise @returns {Promise<T | undefined>}
   */
  #withinTimeout(promise) {
    return new Promise((resolve) => {
      const timer = setTimeout(() => resolve(undefined), this.#timeout);
      promise.then(resolve).finally(() => clearTimeout(timer));
    });
  }
}

/**
 * A real one-node cluster, with its own ports and temporary directory. It starts on first use. The server
 * stops and deletes its data on `close`, or when this process ends, even by SIGKILL.
 */
class Cluster {
  #binary;
  #timeout;
  /** @type {Server | undefined} */
  #server;
  /** @type {Promise<Started> | undefined} */
  #started;
  /** @type {Promise<void> | undefined} */
  #closed;

  /**
   * @param {object} options
   * @param {string} [options.binary] The starling program; by default TEST_STARLING_BINARY, or else starling in PATH.
   * @param {number} [options.timeout] Milliseconds for starting, and for stopping before a kill; 60,000 by default.
   */
  constructor(options = {}) {
    checkOptions(options, ['binary', 'timeout']);
    const { binary = process.env.TEST_STARLING_BINARY || 'starling', timeout = 60_000 } = options;
    if (!(typeof timeout === 'number' && timeout > 0 && timeout < 2 ** 31)) {
      throw new RangeError(`timeout must be a positive number of milliseconds below 2^31, got ${timeout}`);
    }
    this.#binary = binary;
    this.#timeout = timeout;
  }

  /**
   * Starts the cluster if necessary, and waits until it accepts writes. An error includes the server's log.
   * @returns {Promise<Started>}
   */
  async start() {
    if (this.#closed) throw new Error('the cluster is closed');
    if (!this.#started) {
      this.#server = new Server(this.#binary, this.#timeout);
      this.#started = this.#server.awaitReady().then((node) => ({ ...node, client: new Client(node.url) }));
    }
    return this.#started;
  }

  /**
   * Creates an empty bucket with a unique name. The options are those of `Client.createBucket`.
   * @template {import('./codecs.js').CodecChoice} [C='bytes']
   * @param {import('./client.js').BucketSettings & import('./options.js').CallOptions & {codec?: C}} options
   * @returns {Promise<import('./bucket.js').Bucket<import('./codecs.js').ValueOf<C>>>}
   */
  async bucket(options = {}) {
    const { client } = await this.start();
    return client.createBucket(`test-${randomUUID()}`, options);
  }

  /**
   * Stops the server, and waits until its data is deleted.
   * @returns {Promise<void>}
   */
  close() {
    if (!this.#closed) this.#closed = this.#stop();
    return this.#closed;
  }

  async #stop() {
    const started = await this.#started?.catch(() => undefined); // the caller of start receives the error
    await started?.client.close();
    await this.#server?.stop();
  }
}

module.exports = { Cluster };
