'use strict';

// Validates the addresses of the built-in transport. A custom transport defines its own.

const addon = require('./addon');

/** @typedef {{ listen?: string | null, advertise?: string | null, peers?: string[] | null }} Options */

/**
 * @template T
 * @param {string} name The option's name, for the error message.
 * @param {() => T} parse
 */
const parsing = (name, parse) => {
  try {
    return parse();
  } catch (error) {
    throw Object.assign(new TypeError(`${name}: ${/** @type {Error} */ (error).message}`), { code: 'EOPTIONS' });
  }
};

/**
 * Returns an address to dial, without surrounding whitespace.
 * @param {string} name
 * @param {string} text
 * @returns {string}
 */
const peerAddress = (name, text) => parsing(name, () => addon.parseDialAddress(text));

/**
 * Returns the address options that are set, without surrounding whitespace.
 * @param {Options} options
 * @returns {Options}
 */
const addressOptions = ({ listen, advertise, peers }) => {
  /** @type {Options} */
  const parsed = {};
  if (listen) parsed.listen = parsing('options.listen', () => addon.parseListenAddress(listen));
  if (advertise) parsed.advertise = parsing('options.advertise', () => addon.parseAddress(advertise));
  if (peers?.length) {
    // The node's own address may be listed even if it cannot be dialled.
    const own = peers.filter((peer) => peer === listen && peer.endsWith(':0'));
    const others = peers.filter((peer) => !own.includes(peer));
    parsed.peers = [...parsing('options.peers', () => addon.parseAddresses(others.join())), ...own];
    // Without peers, the node would not wait for the cluster that was meant.
    if (!parsed.peers?.length) peerAddress('options.peers', '');
  }
  return parsed;
};

module.exports = { addressOptions, peerAddress };
