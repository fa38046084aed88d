// The client's view of the cluster: its identity, its time, and which nodes to prefer.
'use strict';

const { performance } = require('node:perf_hooks');
const { createSecureContext } = require('node:tls');
const { ClusterClock } = require('./clock.js');
const { Endpoint } = require('./endpoint.js');
const { expected, StarlingError } = require('./errors.js');
const { checkOptions, withParameter } = require('./options.js');
const { actionFor, isRefusal } = require('./retry.js');
const { Scope } = require('./scope.js');

const REFRESH_INTERVAL_MS = 30_000;
const PROBE_INTERVAL_MS = 3000;
const PROBE_TIMEOUT_MS = 1000;

/**
 * The error omits the address, which could contain a password.
 * @param {string | URL} address
 */
function parseSeed(address) {
  const url = URL.canParse(String(address)) ? new URL(String(address)) : undefined;
  if (url && /^https?:$/.test(url.protocol) && url.href === `${url.origin}/`) return url;
  throw new TypeError('an address must have the form http://HOST:PORT or https://HOST:PORT');
}

class Cluster {
  clock = new ClusterClock();
  /** @type {import('./scope.js').Lifetime} */
  lifetime = { closed: false, callbacks: new Set() };
  #seeds;
  #protocol;
  #tls;
  #id;
  #token;
  #datacenter;
  #discover;
  #refreshAt = Infinity;
  #turn = Math.floor(Math.random() * 1000);

  /** @param {(string | URL)[]} addresses @param {import('./client.js').ClientOptions} options */
  constructor(addresses, { clusterId, datacenter, discover = true, tls, token }) {
    const urls = addresses.map(parseSeed);
    if (new Set(urls.map((url) => url.protocol)).size !== 1) {
      throw new TypeError('expected one or more addresses, either all http or all https');
    }
    this.#protocol = urls[0].protocol;
    if ((tls || token) && this.#protocol !== 'https:') throw new TypeError('tls and token require https addresses');
    if (token !== undefined && (typeof token !== 'string' || !/^[!-~]+$/.test(token))) {
      throw new TypeError('token must be a nonempty ASCII string without white space');
    }
    if (datacenter && !discover) throw new TypeError('datacenter requires discovery');
    checkOptions(tls ?? {}, ['ca', 'cert', 'key', 'pfx', 'passphrase', 'servername']);
    /** @type {import('node:https').AgentOptions} */
    const agentOptions = tls ? { secureContext: createSecureContext(tls), servername: tls.servername } : {};
    this.#tls = agentOptions;
    this.#id = clusterId;
    this.#token = token;
    this.#datacenter = datacenter;
    this.#discover = discover;
    this.#seeds = urls.map((url) => new Endpoint(url, agentOptions));
    /** The seeds always remain, because the advertised addresses may be unreachable from here. */
    this.endpoints = this.#seeds;
  }

  close() {
    this.lifetime.closed = true;
    for (const callback of this.lifetime.callbacks) callback();
    for (const endpoint of this.endpoints) endpoint.closeIdleConnections();
  }

  /**
   * Rotates among the best endpoints that a call has not tried yet.
   * @param {Endpoint[]} tried @param {boolean} cautious The call cannot afford an address that never answers.
   */
  pick(tried, cautious = tried.length > 0) {
    // Until an advertised address answers, a firewall may hide them all.
    if (cautious && !this.endpoints.some(({ member, hasAnswered }) => member && hasAnswered)) {
      const seed = this.#seeds.find((each) => each.hasAnswered && !each.down && !tried.includes(each));
      if (seed) return seed;
    }
    /** @type {Endpoint[]} */
    let best = [];
    let bestRank = Infinity;
    for (const endpoint of this.endpoints) {
      const rank = tried.includes(endpoint) ? Infinity : this.#rank(endpoint);
      if (rank < bestRank) {
        best = [];
        bestRank = rank;
      }
      if (rank === bestRank) best.push(endpoint);
    }
    // Until discovery, the order of the seeds counts, because the first to answer sets the defaults.
    return best[this.#refreshAt === Infinity ? 0 : this.#turn++ % best.length];
  }

  /** @param {Endpoint} endpoint */
  #rank({ down, member }) {
    if (down) return 4;
    if (!member) return 2;
    if (!member.alive) return 3;
    return member.datacenter === this.#datacenter ? 0 : 1;
  }

  /**
   * Makes one attempt, and learns from it whether the endpoint works.
   * @param {Endpoint} endpoint @param {import('./endpoint.js').Message} message
   * @param {Scope} scope @param {number} timeout
   */
  async exchange(endpoint, { method, url, headers: given, body, raw, absentOk, stream }, scope, timeout) {
    const headers = { ...given };
    if (this.#id !== undefined) headers['starling-cluster'] = this.#id;
    if (this.#token) headers.authorization = `Bearer ${this.#token}`;
    // A proxy can resend a request by itself, so no attempt through one is certain to be the first.
    if (!endpoint.member && headers['starling-attempt'] === 'first') delete headers['starling-attempt'];
    // The node gives up first, so that it can still report the reason.
    if (!stream) url = withParameter(url, 'timeout', `${Math.ceil(timeout * 0.9)}ms`);
    try {
      const reply = await endpoint.exchange({ method, url, headers, body, raw, absentOk, stream }, scope, timeout);
      endpoint.down = false;
      endpoint.hasAnswered = true;
      this.#maintain(endpoint);
      return reply;
    } catch (caught) {
      this.noteFailure(endpoint, expected(caught));
      throw caught;
    }
  }

  /** @param {Endpoint} endpoint @param {StarlingError} error */
  noteFailure(endpoint, error) {
    if (actionFor(error) !== 'next-node' && !isRefusal(error)) return;
    endpoint.closeIdleConnections(); // they are probably stale too
    endpoint.probedAt = performance.now();
    if (endpoint.down) return;
    endpoint.down = true;
    if (this.#refreshAt === Infinity) return;
    this.#refreshAt = Math.min(this.#refreshAt, performance.now() + PROBE_INTERVAL_MS);
    // If a firewall hides all advertised addresses, calls should not have to time out on each one.
    for (const other of this.endpoints) {
      if (other.probedAt === -Infinity) this.#probe(other);
    }
  }

  /**
   * Starts the probes that are due. Calls drive them, so an idle client has no timers.
   * @param {Endpoint} working
   */
  #maintain(working) {
    const now = performance.now();
    if (now > this.#refreshAt) {
      this.#refreshAt = now + PROBE_INTERVAL_MS;
      this.#probe(working);
    }
    for (const endpoint of this.endpoints) {
      if (endpoint.down && this.#id && now > endpoint.probedAt + PROBE_INTERVAL_MS) this.#probe(endpoint);
    }
  }

  /** @param {Endpoint} endpoint */
  #probe(endpoint) {
    if (this.lifetime.closed) return;
    endpoint.probedAt = performance.now();
    this.refresh(endpoint, new Scope(this.lifetime, PROBE_TIMEOUT_MS), PROBE_TIMEOUT_MS)
      .catch(() => { endpoint.down = true; });
  }

  /** @param {Endpoint} endpoint @param {Scope} scope @param {number} timeout */
  async refresh(endpoint, scope, timeout) {
    const message = { method: 'GET', url: '/v1/cluster' };
    const { json } = await this.exchange(endpoint, message, scope, timeout).catch((error) => {
      if (error.reason !== 'UNKNOWN_ROUTE') throw error;
      throw new StarlingError(error.reason, `${endpoint.origin} runs Starling 0.5 or earlier; upgrade the cluster`);
    });
    if (!json?.cluster_id) throw new StarlingError('UNEXPECTED_RESPONSE', `${endpoint.origin} is not a Starling node`);
    this.#id ??= json.cluster_id;
    this.#datacenter ??= json.datacenter;
    this.#refreshAt = performance.now() + REFRESH_INTERVAL_MS;
    this.clock.set(json.time_ms);
    if (this.#discover) this.#setMembers(json.nodes);
  }

  /** @param {{address: string, datacenter: string, alive: boolean, tls_name?: string}[]} members */
  #setMembers(members) {
    const endpoints = new Set(this.#seeds);
    for (const seed of this.#seeds) seed.member = undefined;
    for (const member of members) {
      const address = `${this.#protocol}//${member.address}`;
      if (!URL.canParse(address)) continue;
      const url = new URL(address);
      // An address can pass to a node with another name, as a pod's does.
      const endpoint = this.#seeds.find((seed) => seed.origin === url.origin)
        ?? this.endpoints.find((known) => known.origin === url.origin && known.member?.tls_name === member.tls_name)
        ?? new Endpoint(url, { ...this.#tls, servername: member.tls_name ?? this.#tls.servername });
      endpoint.member = member;
      endpoints.add(endpoint);
    }
    for (const endpoint of this.endpoints) {
      if (!endpoints.has(endpoint)) endpoint.closeIdleConnections();
    }
    this.endpoints = [...endpoints];
  }
}

module.exports = { Cluster };
