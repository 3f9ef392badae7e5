'use strict';

// Reads the index that a durable program stores with its data. See `native/durable.rs` in the addon.

const { inspect } = require('node:util');

const { failure } = require('./failure');

class StoredIndex {
  /** The index of the program's last command that `apply` did not reject. */
  accepted = 0;
  #options;
  #warn;

  /**
   * @param {{ lastAppliedCommitIndex?: unknown }} options
   * @param {(message: string, code: string) => void} warn
   */
  constructor(options, warn) {
    this.#options = options;
    this.#warn = warn;
  }

  /** @returns {Promise<number>} */
  async read() {
    const value = await /** @type {() => unknown} */ (this.#options.lastAppliedCommitIndex).call(this.#options);
    // Database drivers return a 64-bit column in any of these forms.
    const isDigits = ['number', 'bigint', 'string'].includes(typeof value) && /^\d{1,15}$/.test(String(value));
    // A missing row must not pass for an empty database, whose commands would all be applied again.
    if (!isDigits) {
      const problem = `options.lastAppliedCommitIndex returned ${inspect(value, { depth: 0, maxStringLength: 80 })}`;
      throw failure(`${problem}: return the stored index as a whole number, or 0 for an empty database`, 'EOPTIONS');
    }
    if (Number(value) < this.accepted) {
      const problem = 'options.lastAppliedCommitIndex does not return the index of the last command, so a crash can apply commands twice';
      this.#warn(`${problem}: store the index in the transaction of every command that apply does not reject`, 'EOPTIONS');
    }
    return Number(value);
  }
}

module.exports = StoredIndex;
