'use strict';

// Ends the waits of a node that is out of its cluster for good, because it was removed or
// superseded. Such a node keeps running, but will never apply another command or lead again.

const { failure } = require('./failure');
const { Lifetime } = require('./wait');

/** @typedef {Error & { code: string }} Exclusion */

/** A lifetime whose waits fail with the code of its cause, instead of `ESTOPPED`. */
class ExcludableLifetime extends Lifetime {
  /** @type {Exclusion | undefined} */
  #exclusion;

  /** @param {Exclusion} exclusion */
  exclude(exclusion) {
    if (this.ended) return;
    this.#exclusion = exclusion;
    this.end(exclusion);
  }

  /** @param {string} [outcome] */
  error(outcome) {
    if (!this.#exclusion) return super.error(outcome);
    return failure(this.#exclusion.message, this.#exclusion.code, outcome && { outcome });
  }
}

/** Ends when the node is excluded from its cluster, or else with the node. */
class Membership extends ExcludableLifetime {
  /** The node's own requests to be removed that are in flight. */
  departures = 0;
  #loops;

  /** @param {Lifetime} node The node's lifetime. */
  constructor(node) {
    super(node);
    this.#loops = new ExcludableLifetime(node);
  }

  /**
   * The lifetime for a feed or a leader task that starts now.
   * @returns {Lifetime}
   */
  forLoop() {
    return this.ended ? this : this.#loops;
  }

  /** @param {Exclusion} exclusion */
  exclude(exclusion) {
    super.exclude(exclusion);
    // `leave()` and then `stop()` is a normal shutdown. An error would be an unhandled rejection in
    // a program that leaves its loops to end with the node.
    if (this.departures > 0 && exclusion.code === 'EREMOVED') this.#loops.end();
    else this.#loops.exclude(exclusion);
  }
}

module.exports = Membership;
