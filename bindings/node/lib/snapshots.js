'use strict';

const { decode, encode, encodingOf, unencodable, unsupported } = require('./encoding');
const { checkJson } = require('./fidelity');

/** @import { Encoding, Path } from './fidelity' */
/** @typedef {{ encoding?: Encoding, snapshot(): any, restore(state: any): unknown }} SnapshotOptions */

/**
 * Identifies a type at a place in the state. All elements of an array count as one place.
 * @param {string} what
 * @param {Path} path
 */
const placeOf = (what, path) => JSON.stringify([what, ...path.map((key) => (typeof key === 'number' ? 0 : key))]);

/**
 * Calls the user's `snapshot` and `restore`, and refuses a state that would come back changed.
 *
 * JSON keeps the data of a Date, a Buffer or a class instance, but not its type. Such a value is
 * accepted only at places where `restore` was seen to rebuild it.
 */
class Snapshots {
  /** Whether the state is still the one that the process started with. */
  initial = true;
  /** @type {Set<string>} */
  #rebuilt = new Set();
  #options;

  /** @param {SnapshotOptions} options */
  constructor(options) {
    this.#options = options;
  }

  /** @returns {Promise<string>} JSON text, or an empty string if there is no state yet. */
  async take() {
    const encoding = encodingOf(this.#options);
    let state = this.#options.snapshot();
    // A needless `await` would let other code change the state before it is encoded.
    if (typeof state?.then === 'function') state = await state;
    if (state === undefined) {
      if (this.initial) return '';
      const cause = new TypeError('options.snapshot returned undefined');
      throw unencodable('snapshot', encoding, cause, 'Return the state, or null if there is none');
    }
    /** @type {Map<string, TypeError>} */
    const unproven = new Map();
    const text = encode('snapshot', state, encoding, (change, what, path) => {
      if (change === 'lost') return false;
      const place = placeOf(what, path);
      if (this.initial && !unproven.has(place)) unproven.set(place, unsupported('snapshot', what, path));
      return this.initial || this.#rebuilt.has(place);
    });
    // A trial restore is safe only before the first command, when there is no data to damage.
    if (unproven.size > 0) await this.restore(JSON.parse(text));
    for (const [place, cause] of unproven) {
      if (!this.#rebuilt.has(place)) throw unencodable('snapshot', encoding, cause);
    }
    return text;
  }

  /** @param {unknown} stored Parsed JSON. */
  async restore(stored) {
    this.initial = false;
    await this.#options.restore(decode(stored));
    if (encodingOf(this.#options) !== 'json') return;
    try {
      checkJson(await this.#options.snapshot(), (change, what, path) => {
        if (change === 'lost') throw unsupported('snapshot', what, path);
        this.#rebuilt.add(placeOf(what, path));
      });
    } catch {
      // The restore succeeded. The next snapshot reports this error.
    }
  }
}

module.exports = Snapshots;
