'use strict';

const { MAX_STRING_LENGTH } = require('node:buffer').constants;

const { decode, encode, encodingOf, unencodable, unsupported } = require('./encoding');
const { failure } = require('./failure');
const PartReader = require('./part-reader');
const PartWriter = require('./part-writer');
const { isVersion } = require('./versions');

/** @import { Encoding } from './fidelity' */

/**
 * @typedef {object} SnapshotOptions
 * @property {Encoding} [encoding]
 * @property {unknown} [version]
 * @property {unknown} [lastAppliedCommitIndex]
 * @property {() => any} [snapshot]
 * @property {(state: any, ...details: number[]) => unknown} [restore]
 * @property {unknown} [snapshotParts]
 * @property {unknown} [restoreParts]
 */

const NEAR_LIMIT =
  `the snapshot has over half of the ${MAX_STRING_LENGTH} characters that a string can hold; beyond them, ` +
  'the log is not compacted and backups fail: use options.snapshotParts and options.restoreParts';

/**
 * Calls the user's functions for snapshots, and refuses a state that would lose content.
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
    const text = this.#encode('snapshot', state);
    if (text.length > MAX_STRING_LENGTH / 2) this.#warn(NEAR_LIMIT, 'ELARGESNAPSHOT');
    return text;
  }

  /**
   * @param {unknown} stored Parsed JSON.
   * @param {number} version The writer's version.
   * @param {number} index
   */
  async restore(stored, version, index) {
    if (!this.#options.restore && typeof this.#options.restoreParts === 'function') {
      throw failure('options.restore is missing, but this snapshot was written by options.snapshot: keep restore beside restoreParts', 'EOPTIONS');
    }
    this.initial = false;
    await this.#options.restore?.(decode(stored), ...this.#details(version, index));
  }

  async takeParts() {
    const source = await /** @type {() => unknown} */ (this.#options.snapshotParts).call(this.#options);
    return new PartWriter(source, (part) => this.#encode('part', part));
  }

  /**
   * @param {number} version The writer's version.
   * @param {number} index
   */
  restoreParts(version, index) {
    const { restoreParts } = this.#options;
    if (typeof restoreParts !== 'function') {
      throw failure('options.restoreParts is missing, but this snapshot is in parts: set it on every member', 'EOPTIONS');
    }
    this.initial = false;
    return new PartReader((parts) => restoreParts.call(this.#options, parts, ...this.#details(version, index)));
  }

  /**
   * A program gets only the arguments that it needs, because its function may use others for something else.
   * @param {number} version
   * @param {number} index
   */
  #details(version, index) {
    if (typeof this.#options.lastAppliedCommitIndex === 'function') return [version, index];
    return isVersion(this.#options.version) ? [version] : [];
  }

  /**
   * @param {'snapshot' | 'part'} subject
   * @param {unknown} value
   */
  #encode(subject, value) {
    let converted = '';
    const text = encode(subject, value, encodingOf(this.#options), (change, what, path) => {
      converted ||= unsupported(subject, what, path).message;
      return change !== 'lost';
    });
    if (converted && !this.#warned) {
      this.#warned = true;
      const remedy = `options.${subject === 'part' ? 'restoreParts' : 'restore'} must rebuild it, and any other such value`;
      this.#warn(`${converted}, and JSON keeps only plain data: ${remedy}`, 'ECONVERTED');
    }
    return text;
  }
}

module.exports = Snapshots;
