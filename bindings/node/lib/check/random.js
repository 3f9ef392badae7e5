'use strict';

// A seeded source of random values. It hashes a counter, so a seed gives the same values everywhere.

const { createHash } = require('node:crypto');

const check = require('../arguments');

class Random {
  #seed;
  #drawn = 0;

  /** @param {number} seed */
  constructor(seed) {
    this.#seed = seed;
  }

  /**
   * A whole number from 0 to `limit - 1`.
   * @param {number} limit
   */
  below(limit) {
    const bits = createHash('sha256').update(`${this.#seed}/${this.#drawn++}`).digest().readBigUInt64LE();
    return Number(bits % BigInt(check.integer('limit', limit, 1)));
  }

  /**
   * @template T
   * @param {readonly T[]} values
   */
  pick(values) {
    return values[this.below(values.length)];
  }
}

module.exports = Random;
