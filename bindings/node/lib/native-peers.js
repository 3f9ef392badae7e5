'use strict';

/** @typedef {{ id: string, address: string, name?: string }} Peer */
/** @typedef {{ name: string, address: string }} Member */
/** @typedef {{ peers?: string[], listen?: string, advertise?: string }} Options */

/** Maintains `node.peers`: the other members, or the given addresses until the members are known. */
class NativePeers {
  /** @type {Member[] | undefined} */
  #members;
  #node;

  /** @param {{ id?: string, address?: string, options: Options, peers: Peer[] }} node */
  constructor(node) {
    this.#node = node;
    /** The addresses from `options.peers` and `join`. */
    this.given = new Set(node.options.peers);
    this.update();
  }

  /** @param {string} address */
  join(address) {
    this.given.add(address);
    this.update();
  }

  /** @param {Member[]} [members] */
  update(members = this.#members) {
    this.#members = members;
    const { id, options, peers } = this.#node;
    const own = [this.#node.address, options.listen, options.advertise];
    const others = members
      ? members.filter(({ name }) => name !== id).map(({ name, address }) => ({ id: address, address, name }))
      : [...this.given].filter((address) => !own.includes(address)).map((address) => ({ id: address, address }));
    // A member and its replacement can share an address for a moment.
    const unique = new Map(others.map((peer) => [peer.id, peer]));
    peers.splice(0, peers.length, ...unique.values());
  }
}

module.exports = NativePeers;
