'use strict';

const { decode, encode, encodingOf, unencodable, unsupported } = require('./encoding');

/** @import { Encoding } from './fidelity' */
/** @typedef {{ encoding?: Encoding, snapshot?(): any, restore?(state: any): unknown }} SnapshotOptions */

/**
 * Calls the user's `snapshot` and `restore`, and refuses a state that would lose content.
 *
 * JSON keeps the data of a Date, a Buffer or a class instance, but not its type. `restore` may
 * rebuild such a value, so it causes only a warning.
 */
class Snapshots {
  /** Whether the state is still the one that the process started with. */
  initial = true;
  #warned = false;
  #options;
  #warn;

  /**
   * @param {SnapshotOptions} options
   * @param {(message: string, code: string) => void} warn
   */
  constructor(options, warn) {
    this.#options = options;
    this.#warn = warn;
  }

  /** @returns {Promise<string>} JSON text, or an empty string if there is no state yet. */
  async take() {
    const encoding = encodingOf(this.#options);
    let state = this.#options.snapshot?.();
    // A needless `await` would let other code change the state before it is encoded.
    if (typeof state?.then === 'function') state = await state;
    if (state === undefined) {
      if (this.initial || !this.#options.snapshot) return '';
      const cause = new TypeError('options.snapshot returned undefined');
      throw unencodable('snapshot', encoding, cause, 'Return the state, or null if there is none');
    }
    let converted = '';
    const text = encode('snapshot', state, encoding, (change, what, path) => {
      converted ||= unsupported('snapshot', what, path).message;
      return change !== 'lost';
    });
    if (converted && !this.#warned) {
      this.#warned = true;
      const remedy = 'options.restore must rebuild it, and any other such value';
      this.#warn(`${converted}, and JSON keeps only plain data: ${remedy}`, 'ECONVERTED');
    }
    return text;
  }

  /** @param {unknown} stored Parsed JSON. */
  async restore(stored) {
    this.initial = false;
    await this.#options.restore?.(decode(stored));
  }
}

module.exports = Snapshots;
