// A host, and the IP addresses of its name. Each of them has a slot, which fails and recovers like any address.
'use strict';

const dns = require('node:dns');
const { Endpoint } = require('./endpoint.js');

/** @typedef {import('node:dns').LookupAddress} LookupAddress */
/** @typedef {{onResize(): void, onSilence(endpoint: Endpoint): void}} Observer */

class Host {
  /** @type {Endpoint[]} One for each slot. */
  endpoints = [];
  /** @type {Endpoint['member']} */
  #member;
  /** @type {LookupAddress[]} */
  #targets = [];
  #url;
  #servername;
  #observer;

  /** @param {URL} url @param {string | undefined} servername @param {Observer} observer */
  constructor(url, servername, observer) {
    this.origin = url.origin;
    this.#url = url;
    this.#servername = servername;
    this.#observer = observer;
    this.#addSlot();
  }

  /** Set if discovery returned the host. */
  get member() {
    return this.#member;
  }

  set member(member) {
    this.#member = member;
    for (const endpoint of this.endpoints) endpoint.member = member;
  }

  #addSlot() {
    const slot = this.endpoints.length;
    /** @type {Endpoint} */
    const endpoint = new Endpoint(this.#url, this.#servername, {
      lookup: (name, options, callback) => dns.lookup(name, { ...options, all: true }, (error, found) => {
        const targets = error ? [] : this.#learn(found, slot);
        callback(error, options.all ? targets : targets[0]?.address, targets[0]?.family);
      }),
      // Node goes on to the next IP address, so the attempt may succeed. But each new connection would wait again.
      onSilence: () => this.#observer.onSilence(endpoint),
    });
    endpoint.slot = slot;
    endpoint.member = this.#member;
    this.endpoints.push(endpoint);
  }

  /**
   * Applies a lookup, and returns the IP addresses in the order for a slot.
   * @param {LookupAddress[]} found @param {number} slot
   */
  #learn(found, slot) {
    // Resolvers shuffle their answers, but a slot's health is that of one IP address.
    const kept = this.#targets.filter((known) => found.some(({ address }) => address === known.address));
    const targets = this.#targets = [...new Map([...kept, ...found].map((one) => [one.address, one])).values()];
    const count = Math.max(targets.length, 1);
    if (count !== this.endpoints.length) {
      this.endpoints = this.endpoints.slice(0, count);
      while (this.endpoints.length < count) this.#addSlot();
      this.#observer.onResize();
    }
    this.endpoints.forEach((endpoint, i) => { endpoint.ip = count > 1 ? targets[i].address : undefined; });
    return [...targets.slice(slot % count), ...targets.slice(0, slot % count)];
  }
}

module.exports = { Host };
