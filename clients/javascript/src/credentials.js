// The token and the TLS context, which follow their files.
'use strict';

const { createPrivateKey, X509Certificate } = require('node:crypto');
const { readFileSync } = require('node:fs');
const { resolve } = require('node:path');
const { performance } = require('node:perf_hooks');
const { createSecureContext } = require('node:tls');
const { publish } = require('./diagnostics.js');
const { PermissionError } = require('./errors.js');
const { checkOptions } = require('./options.js');

/**
 * The fields that end in `File` name PEM files, which the client reads again when they change.
 * @typedef {Pick<import('node:tls').ConnectionOptions, 'ca' | 'cert' | 'key' | 'pfx' | 'passphrase' | 'servername'> &
 *   {caFile?: string, certFile?: string, keyFile?: string}} TlsOptions
 */
/** @typedef {{token?: string, context?: import('node:tls').SecureContext}} Identity */

const CHECK_INTERVAL_MS = 1000;
const PEM_FIELDS = /** @type {const} */ (['ca', 'cert', 'key']);

/**
 * A value that is built from files.
 * @template T
 */
class Reloadable {
  #options;
  #paths;
  #build;
  #contents;
  #failing = false;

  /**
   * @param {Record<string, string>} files The paths, by the name of their option.
   * @param {(contents: string[]) => T} build Throws if the contents are unusable.
   */
  constructor(files, build) {
    this.#options = Object.keys(files);
    this.#paths = Object.values(files).map((path) => resolve(path));
    this.#build = build;
    this.#contents = this.#read();
    this.value = build(this.#contents);
  }

  #read() {
    return this.#paths.map((path, i) => readFile(this.#options[i], path));
  }

  /** Keeps the last good value if the files are unusable, as in the middle of a rotation. */
  reload() {
    try {
      const contents = this.#read();
      if (contents.some((text, i) => text !== this.#contents[i])) this.value = this.#build(contents);
      this.#contents = contents;
      this.#failing = false;
    } catch (caught) {
      const { code, message } = /** @type {NodeJS.ErrnoException} */ (caught);
      if (!this.#failing) publish({ event: 'reload-failed', files: [...this.#paths], reason: code ?? message });
      this.#failing = true;
    }
  }
}

class Credentials {
  #token;
  #tokenFunction;
  #context;
  #checkedAt = performance.now();

  /** @param {import('./client.js').ClientOptions} options */
  constructor({ token, tokenFile, tls }) {
    if (token !== undefined && tokenFile !== undefined) throw new TypeError('token cannot be combined with tokenFile');
    if (typeof token === 'function') this.#tokenFunction = token;
    else if (token !== undefined) this.#token = new Reloadable({}, () => checkToken(token));
    else if (tokenFile !== undefined) this.#token = new Reloadable({ tokenFile }, ([text]) => checkToken(text.trim()));
    if (tls) this.#context = loadTls(tls);
    this.hasTokenFunction = Boolean(this.#tokenFunction);
  }

  /**
   * Returns the credentials for one attempt. It reads the files at most once a second.
   * @param {string} [requested] The result of `requestToken`. @returns {Identity}
   */
  current(requested) {
    if ((this.#token || this.#context) && performance.now() > this.#checkedAt + CHECK_INTERVAL_MS) this.reload();
    return { token: requested ?? this.#token?.value, context: this.#context?.value };
  }

  reload() {
    this.#checkedAt = performance.now();
    this.#token?.reload();
    this.#context?.reload();
  }

  /**
   * Calls the application's token function. Calls do not share the result, which may depend on their context.
   * @param {import('./scope.js').Scope} scope
   */
  async requestToken(scope) {
    if (scope.ended) throw scope.error();
    const request = async () => checkToken(await this.#tokenFunction?.());
    return scope.race(request().catch((cause) => {
      throw new PermissionError('UNAUTHENTICATED', 'the token function failed; see the cause', { cause });
    }));
  }
}

/**
 * An error names the option and not the path, which may be a secret that was given by mistake.
 * @param {string} option @param {string} path
 */
function readFile(option, path) {
  try {
    return readFileSync(path, 'utf8');
  } catch (caught) {
    const { code } = /** @type {NodeJS.ErrnoException} */ (caught);
    throw Object.assign(new Error(`cannot read the file that ${option} names: ${code}`), { code });
  }
}

/** @param {unknown} token */
function checkToken(token) {
  if (typeof token === 'string' && /^[!-~]+$/.test(token)) return token;
  throw new TypeError('token must be a nonempty ASCII string without white space');
}

/** @param {TlsOptions} tls */
function loadTls(tls) {
  checkOptions(tls, [...PEM_FIELDS, 'pfx', 'passphrase', 'servername', 'caFile', 'certFile', 'keyFile']);
  const fields = PEM_FIELDS.filter((field) => tls[`${field}File`] !== undefined);
  for (const field of fields) {
    if (tls[field] !== undefined) throw new TypeError(`tls.${field} cannot be combined with tls.${field}File`);
  }
  if ((tls.certFile || tls.keyFile) && !((tls.cert || tls.certFile) && (tls.key || tls.keyFile))) {
    throw new TypeError('a client certificate needs both tls.certFile and tls.keyFile');
  }
  const files = Object.fromEntries(fields.map((field) => [`tls.${field}File`, String(tls[`${field}File`])]));
  return new Reloadable(files, (contents) => {
    const { ca, cert, key } = Object.fromEntries(fields.map((field, i) => [field, contents[i]]));
    // Node accepts empty and truncated files, and then trusts other CAs or presents no certificate.
    if (ca !== undefined) parseCertificates(ca, 'caFile');
    const leaf = cert === undefined ? undefined : parseCertificates(cert, 'certFile')[0];
    const privateKey = key === undefined ? undefined : createPrivateKey({ key, passphrase: tls.passphrase });
    if (leaf && privateKey && !leaf.checkPrivateKey(privateKey)) {
      throw new TypeError('tls.keyFile does not match tls.certFile');
    }
    return createSecureContext({ ...tls, ca: ca ?? tls.ca, cert: cert ?? tls.cert, key: key ?? tls.key });
  });
}

/** @param {string} pem @param {string} option */
function parseCertificates(pem, option) {
  const blocks = pem.split(/(?=-----BEGIN )/).filter((block) => /^-----BEGIN [A-Z0-9 ]*CERTIFICATE/.test(block));
  if (blocks.length === 0) throw new TypeError(`tls.${option} contains no PEM certificate`);
  return blocks.map((block) => new X509Certificate(block));
}

module.exports = { Credentials };
