'use strict';

/** @typedef {{ id: string, address: string, name?: string }} Peer */
/** @typedef {{ name: string, address: string }} Member */
/** @typedef {{ peers?: string[], listen?: string, advertise?: string }} Options */

const NEEDS_LISTEN = 'options.listen is not set, so the node cannot reach its peers: set it to the address of this node';

/** Maintains `node.peers`: the other members, or the given addresses until the members are known. */
class NativePeers {
  /** @type {Member[] | undefined} */
  #members;
  #node;

  /** @param {{ id?: string, address?: string, options: Options, peers: Peer[], warn(message: string, code: string): void }} node */
  constructor(node) {
    this.#node = node;
    /** The addresses from `options.peers` and `join`. */
    this.given = new Set(node.options.peers);
    this.update();
    this.#checkListen();
  }

  /** @param {string} address */
  join(address) {
    this.given.add(address);
    this.update();
    this.#checkListen();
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

  /**
   * Puts a missing `listen` first among the reasons for which the node waits. The others, such as
   * silent peers, are only its effects.
   * @param {string[]} reasons
   */
  withCause(reasons) {
    return reasons.length > 0 && this.#lacksListen() ? [NEEDS_LISTEN, ...reasons] : reasons;
  }

  #lacksListen() {
    return this.given.size > 0 && !this.#node.options.listen;
  }

  /** Not an error, because the only voter of an existing cluster works without its peers. */
  #checkListen() {
    if (this.#lacksListen()) this.#node.warn(NEEDS_LISTEN, 'EOPTIONS');
  }
}

module.exports = NativePeers;
