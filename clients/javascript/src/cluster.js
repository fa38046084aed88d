// The client's view of the cluster: its identity, its time, and which addresses to prefer.
'use strict';

const { performance } = require('node:perf_hooks');
const { ClusterClock } = require('./clock.js');
const { Credentials } = require('./credentials.js');
const { publish } = require('./diagnostics.js');
const { expected, StarlingError, TimeoutError } = require('./errors.js');
const { Exchange } = require('./exchange.js');
const { Host } = require('./host.js');
const { blamesAddress } = require('./retry.js');
const { Scope } = require('./scope.js');

/** @typedef {import('./endpoint.js').Endpoint} Endpoint */
/** @typedef {{address: string, datacenter: string, alive: boolean, tls_name?: string}} Member */

const REFRESH_INTERVAL_MS = 30_000;
// A probe may take all the time until the next one.
const PROBE_INTERVAL_MS = 3000;

/**
 * The error omits the address, which could contain a password.
 * @param {string | URL} address
 */
function parseSeed(address) {
  const url = URL.canParse(String(address)) ? new URL(String(address)) : undefined;
  if (url && /^https?:$/.test(url.protocol) && url.href === `${url.origin}/`) return url;
  throw new TypeError('an address must have the form http://HOST:PORT or https://HOST:PORT');
}

/** @param {Endpoint} endpoint */
const describe = ({ origin, ip }) => (ip ? { address: origin, ip } : { address: origin });

class Cluster {
  clock = new ClusterClock();
  /** @type {import('./scope.js').Lifetime} */
  lifetime = { closed: false, callbacks: new Set() };
  /** @type {Endpoint[]} The slots of all hosts. */
  endpoints = [];
  /** @type {Host[]} */
  #hosts = [];
  /** The seeds always remain, because the advertised addresses may be unreachable from here. */
  #seeds;
  #protocol;
  #servername;
  #id;
  #datacenter;
  #datacenterIsUnknown = false;
  #discover;
  #refreshAt = Infinity;
  #turn = Math.floor(Math.random() * 1000);

  /** @param {(string | URL)[]} addresses @param {import('./client.js').ClientOptions} options */
  constructor(addresses, options) {
    const { clusterId, datacenter, discover = true, tls, token, tokenFile } = options;
    const urls = addresses.map(parseSeed);
    if (new Set(urls.map((url) => url.protocol)).size !== 1) {
      throw new TypeError('expected one or more addresses, either all http or all https');
    }
    this.#protocol = urls[0].protocol;
    if ((tls || token || tokenFile) && this.#protocol !== 'https:') {
      throw new TypeError('tls and token require https addresses');
    }
    if (datacenter && !discover) throw new TypeError('datacenter requires discovery');
    this.credentials = new Credentials(options);
    this.#servername = tls?.servername;
    this.#id = clusterId;
    this.#datacenter = datacenter;
    this.#discover = discover;
    this.#seeds = urls.map((url) => this.#newHost(url, this.#servername));
    this.#setHosts(this.#seeds);
  }

  /** @param {URL} url @param {string | undefined} servername @returns {Host} */
  #newHost(url, servername) {
    return new Host(url, servername, {
      onResize: () => this.#setHosts(this.#hosts),
      onSilence: (endpoint) => this.noteFailure(endpoint, 'SILENT'),
    });
  }

  /** @param {Host[]} hosts */
  #setHosts(hosts) {
    const endpoints = hosts.flatMap((host) => host.endpoints);
    for (const endpoint of this.endpoints) {
      if (!endpoints.includes(endpoint)) endpoint.retireConnections();
    }
    this.#hosts = hosts;
    this.endpoints = endpoints;
  }

  close() {
    this.lifetime.closed = true;
    for (const callback of this.lifetime.callbacks) callback();
    for (const endpoint of this.endpoints) endpoint.retireConnections();
  }

  /**
   * Rotates among the best endpoints.
   * @param {Endpoint[]} avoided
   * @param {{isRetry: boolean, once: boolean}} attempt Either kind cannot afford an address that never answers.
   */
  pick(avoided, { isRetry, once }) {
    // Until an advertised address answers, a firewall may hide them all.
    const cautious = once || (isRetry && !this.endpoints.some(({ member, hasAnswered }) => member && hasAnswered));
    /** @type {Endpoint[]} */
    let best = [];
    let bestRank = Infinity;
    for (const endpoint of this.endpoints) {
      const rank = avoided.includes(endpoint) ? Infinity : this.#rank(endpoint, cautious);
      if (rank < bestRank) {
        best = [];
        bestRank = rank;
      }
      if (rank === bestRank) best.push(endpoint);
    }
    // Until discovery, the order of the seeds counts, because the first to answer sets the defaults.
    return best[this.#refreshAt === Infinity ? 0 : this.#turn++ % best.length];
  }

  /** @param {Endpoint} endpoint @param {boolean} cautious */
  #rank({ down, hasAnswered, member, slot }, cautious) {
    // The slot only breaks ties. A name's further IP addresses often lead to the same node as its first.
    const penalty = (down ? 8 : 0) + (cautious && !hasAnswered ? 4 : 0) + slot / (slot + 1);
    if (!member) return penalty + 2;
    if (!member.alive) return penalty + 3;
    return penalty + (member.datacenter === this.#datacenter ? 0 : 1);
  }

  /**
   * Starts one exchange. It takes ownership of the message's headers.
   * @param {Endpoint} endpoint @param {import('./exchange.js').Message & {headers: Record<string, string>}} message
   * @param {import('./credentials.js').Identity} identity @param {() => void} onEnd
   */
  send(endpoint, message, { token, context }, onEnd) {
    const { headers } = message;
    if (this.#id !== undefined) headers['starling-cluster'] = this.#id;
    if (token) headers.authorization = `Bearer ${token}`;
    return new Exchange(endpoint, message, context, onEnd);
  }

  /**
   * Records an answer, and starts the probes that are due. Calls drive them, so an idle client has no timers.
   * @param {Endpoint} endpoint
   * @param {number} askedAt When an attempt began. One from before a failure does not show a recovery.
   */
  noteAnswer(endpoint, askedAt) {
    endpoint.hasAnswered = true;
    if (endpoint.down && askedAt > endpoint.failedAt) {
      endpoint.down = false;
      publish({ event: 'address-recovered', ...describe(endpoint) });
    }
    if (this.#refreshAt === Infinity) return;
    const now = performance.now();
    if (now > this.#refreshAt) {
      this.#refreshAt = now + PROBE_INTERVAL_MS;
      this.#probe(endpoint);
    }
    for (const other of this.endpoints) {
      if (other.down && now > other.probedAt + PROBE_INTERVAL_MS) this.#probe(other);
    }
  }

  /** @param {Endpoint} endpoint @param {StarlingError} error @param {number} askedAt */
  noteError(endpoint, error, askedAt) {
    if (blamesAddress(error)) this.noteFailure(endpoint, error.reason);
    else if (error.reason !== 'UNEXPECTED_RESPONSE') this.noteAnswer(endpoint, askedAt);
  }

  /** @param {Endpoint} endpoint @param {string} reason */
  noteFailure(endpoint, reason) {
    // The other connections are probably stale too, unless a node has just answered.
    if (reason !== 'QUORUM_UNAVAILABLE') endpoint.closeIdleConnections();
    endpoint.failedAt = performance.now();
    if (endpoint.down) return;
    endpoint.down = true;
    endpoint.probedAt = endpoint.failedAt;
    publish({ event: 'address-failed', ...describe(endpoint), reason });
    if (this.#refreshAt === Infinity) return;
    this.#refreshAt = Math.min(this.#refreshAt, endpoint.failedAt + PROBE_INTERVAL_MS);
    // If a firewall hides all advertised addresses, calls should not have to wait for each one.
    for (const other of this.endpoints) {
      if (!other.hasAnswered && other.probedAt === -Infinity) this.#probe(other);
    }
  }

  /** @param {Endpoint} endpoint */
  async #probe(endpoint) {
    const askedAt = endpoint.probedAt = performance.now();
    // An idle connection may lead to another of the name's IP addresses, and would prove nothing about this one.
    if (endpoint.down && endpoint.ip) endpoint.closeIdleConnections();
    try {
      const scope = new Scope(this.lifetime, PROBE_INTERVAL_MS, undefined, true);
      this.learn(await this.#fetchView(endpoint, scope), askedAt);
      // A probe that had to skip its IP address has marked the slot as failed again.
      this.noteAnswer(endpoint, endpoint.ip ? askedAt : Infinity);
    } catch (caught) {
      const reason = caught instanceof StarlingError ? caught.reason : 'UNEXPECTED_RESPONSE';
      if (!this.lifetime.closed) this.noteFailure(endpoint, reason);
    }
  }

  /** @param {Endpoint} endpoint @param {Scope} scope */
  async #fetchView(endpoint, scope) {
    const { credentials } = this;
    const token = credentials.hasTokenFunction ? await credentials.requestToken(scope) : undefined;
    const identity = credentials.current(token);
    if (scope.ended) throw scope.error();
    /** @type {import('./scope.js').Sleepers} */
    const sleepers = new Set();
    const message = { method: 'GET', url: '/v1/cluster', headers: {} };
    const exchange = this.send(endpoint, message, identity, () => sleepers.forEach((wake) => wake()));
    exchange.unref();
    await scope.sleep(Infinity, sleepers);
    exchange.fail(new TimeoutError('TIMEOUT', `${endpoint.origin} did not answer in time`));
    if (!exchange.result || exchange.result instanceof StarlingError) throw expected(exchange.result);
    return exchange.result;
  }

  /**
   * Adopts a node's answer to `GET /v1/cluster`.
   * @param {import('./exchange.js').Reply} reply @param {number} [askedAt] See `ClusterClock.set`.
   */
  learn({ json, endpoint }, askedAt) {
    if (!json?.cluster_id) throw new StarlingError('UNEXPECTED_RESPONSE', `${endpoint.origin} is not a Starling node`);
    this.#id ??= json.cluster_id;
    this.#datacenter ??= json.datacenter;
    this.#refreshAt = performance.now() + REFRESH_INTERVAL_MS;
    this.clock.set(json.time_ms, askedAt);
    if (!this.#discover) return;
    this.#setMembers(json.nodes);
    this.#checkDatacenter([json, ...json.nodes].map(({ datacenter }) => datacenter));
  }

  /** @param {string[]} known */
  #checkDatacenter(known) {
    const datacenter = this.#datacenter ?? '';
    const isUnknown = datacenter !== '' && !known.includes(datacenter);
    if (isUnknown && !this.#datacenterIsUnknown) {
      publish({ event: 'unknown-datacenter', datacenter, known: [...new Set(known)].sort() });
    }
    this.#datacenterIsUnknown = isUnknown;
  }

  /** @param {Member[]} members */
  #setMembers(members) {
    const hosts = new Set(this.#seeds);
    for (const seed of this.#seeds) seed.member = undefined;
    for (const member of members) {
      const address = `${this.#protocol}//${member.address}`;
      if (!URL.canParse(address)) continue;
      const url = new URL(address);
      // An address can pass to a node with another name, as a pod's does.
      const host = this.#seeds.find((seed) => seed.origin === url.origin)
        ?? this.#hosts.find((known) => known.origin === url.origin && known.member?.tls_name === member.tls_name)
        ?? this.#newHost(url, member.tls_name ?? this.#servername);
      host.member = member;
      hosts.add(host);
    }
    this.#setHosts([...hosts]);
  }
}

module.exports = { Cluster };
