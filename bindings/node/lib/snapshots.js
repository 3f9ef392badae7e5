'use strict';

const { MAX_STRING_LENGTH } = require('node:buffer').constants;
const { setImmediate: nextTurn } = require('node:timers/promises');

const { Census, isOutermost } = require('./census');
const { decode, encode, encodingOf, unencodable, unsupported } = require('./encoding');
const { failure } = require('./failure');
const { attachNote } = require('./json-note');
const PartReader = require('./part-reader');
const PartWriter = require('./part-writer');
const { isVersion } = require('./versions');

/** @import { Slot } from './census' */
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
 * JSON keeps the data of a Date, a Buffer or a class instance, but not its type. `restore` must
 * rebuild such a value, so a snapshot that has one carries a census as a note; see `census.js`.
 */
class Snapshots {
  /** Whether the state is still the one that the process started with. */
  initial = true;
  #warned = false;
  #closed = false;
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
    const { encode, finish } = this.#encoder('snapshot');
    const text = finish(encode(state));
    if (text.length > MAX_STRING_LENGTH / 2) this.#warn(NEAR_LIMIT, 'ELARGESNAPSHOT');
    return text;
  }

  /**
   * @param {unknown} stored Parsed JSON.
   * @param {unknown} note
   * @param {number} version The writer's version.
   * @param {number} index
   */
  async restore(stored, note, version, index) {
    if (!this.#options.restore && typeof this.#options.restoreParts === 'function') {
      throw failure('options.restore is missing, but this snapshot was written by options.snapshot: keep restore beside restoreParts', 'EOPTIONS');
    }
    this.initial = false;
    await this.#options.restore?.(decode(stored), ...this.#details(version, index));
    await this.#checkRebuilt('restore', note, version);
  }

  async takeParts() {
    return new PartWriter(await this.#parts(), this.#encoder('part'));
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
    return new PartReader(
      (parts) => restoreParts.call(this.#options, parts, ...this.#details(version, index)),
      (note) => this.#checkRebuilt('restoreParts', note, version),
    );
  }

  /** Ends a check that is in progress. */
  close() {
    this.#closed = true;
  }

  #parts() {
    return /** @type {() => unknown} */ (this.#options.snapshotParts).call(this.#options);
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
   * The encoder of one snapshot.
   * @param {'snapshot' | 'part'} subject
   * @returns {import('./part-writer').PartEncoder}
   */
  #encoder(subject) {
    const census = new Census(subject);
    let converted = '';
    /** @type {Parameters<typeof encode>[3]} */
    const accepts = (change, what, path) => {
      converted ||= unsupported(subject, what, path).message;
      return change !== 'lost';
    };
    return {
      encode: (value) => {
        // A part cannot be read again when a later one turns out to need the census. A whole state can.
        const text = encode(subject, value, encodingOf(this.#options), accepts, subject === 'part' ? census.count : undefined);
        if (converted && subject === 'snapshot') census.countAll(value);
        return text;
      },
      finish: (text) => {
        if (!converted) return text;
        // The writer cannot try `restore`, but the user should not have to wait for a restart.
        if (!this.#warned) {
          this.#warned = true;
          const remedy = `options.${subject === 'part' ? 'restoreParts' : 'restore'} must rebuild it, and any other such value`;
          this.#warn(`${converted}, and JSON keeps only plain data: ${remedy}, or no node starts from this snapshot`, 'ECONVERTED');
        }
        return attachNote(text, census.record());
      },
    };
  }

  /**
   * Throws if the program has left plain data in the place of a typed value.
   * @param {'restore' | 'restoreParts'} method The function that has restored the state.
   * @param {unknown} note Absent if the snapshot has only plain data, or is from an earlier release.
   * @param {number} version The writer's version.
   */
  async #checkRebuilt(method, note, version) {
    if (note === undefined) return;
    const writesParts = typeof this.#options.snapshotParts === 'function';
    const hasSwitched = writesParts !== (method === 'restoreParts');
    const record = /** @type {Slot[]} */ (note).filter((slot) => !hasSwitched || !isOutermost(slot));
    const census = writesParts ? await this.#countParts() : await this.#countWhole();
    const loss = census.findLoss(record);
    if (!loss) return;
    const problem = `options.${method} has not rebuilt ${loss.place}, which was saved from ${loss.type} and is now plain data`;
    const remedy = `rebuild it in options.${method}, with any other such value`;
    // A later version may have changed the state's shape on purpose.
    if (isVersion(this.#options.version) && this.#options.version > version) {
      this.#warn(`${problem}: unless this version intends that, ${remedy}`, 'ECONVERTED');
      return;
    }
    const alternative = 'If the program now keeps or saves plain data there on purpose, raise options.version';
    throw failure(`${problem}: ${remedy}, and start the node again; its data is intact. ${alternative}`, 'ECONVERTED');
  }

  async #countWhole() {
    const census = new Census('snapshot');
    census.countAll(await this.#options.snapshot?.());
    return census;
  }

  async #countParts() {
    const census = new Census('part');
    /** @param {unknown} part */
    const count = (part) => {
      census.countAll(part);
      return 'null';
    };
    const writer = new PartWriter(await this.#parts(), { encode: count, finish: (text) => text });
    try {
      while (await writer.next()) {
        await nextTurn();
        if (this.#closed) throw failure('the node was stopped', 'ESTOPPED');
      }
    } finally {
      await writer.close();
    }
    return census;
  }
}

module.exports = Snapshots;
