'use strict';

// One copy of a program's state machine, driven as a node drives it, but without a cluster.

const { failure } = require('../failure');
const { featureOptions } = require('../feature-options');
const { findNote } = require('../json-note');
const NativeMachine = require('../native-machine');
const readOptions = require('../options');
const StateMachine = require('../state-machine');

/** @typedef {{ text: string, index: number, term: number, time: number }} Entry */
/** @typedef {{ whole: string } | { parts: string[] }} Snapshot */

/** The lines that the addon puts before a command that requires a version. */
const VERSION_HEADER = /^\$skiff\.version \d+\n/;

class Replica {
  #options;
  #machine;
  #native;
  /** @type {Error | undefined} The first error that a node would have emitted. */
  #reported;

  /** @param {any} given The program's options. */
  constructor(given) {
    // The directory is never opened. It only enables the features of built-in mode.
    const options = /** @type {any} */ (readOptions({ ...given, dataDir: 'unused', listen: null }));
    if (!options.apply) throw failure('the function must return the options of a node, with apply', 'EOPTIONS');
    const { features } = featureOptions(options, readOptions.NAMES);
    const report = (/** @type {Error} */ error) => void (this.#reported ??= error);
    const warn = (/** @type {string} */ message, /** @type {string} */ code) => {
      if (code === 'EEMIT' || code === 'ETIMER') report(failure(message, code));
    };
    const ignore = () => {};
    this.#options = options;
    this.#machine = new StateMachine(options, features, { report, warn });
    const host = { machine: this.#machine, query: undefined, warn, failed: () => false };
    this.#native = new NativeMachine(options, { ...host, applied: ignore, restored: ignore, keep: ignore, keepBatch: ignore });
  }

  /** @param {unknown} command */
  encode(command) {
    return this.#machine.encoder.encode(command);
  }

  /** @returns {[time: number, text: string] | null} */
  timer() {
    return this.#machine.timer();
  }

  /**
   * @param {Entry} entry
   * @param {<T>(call: () => T) => T} around Wraps the synchronous part of the call.
   * @returns {Promise<{ result: unknown, items: unknown, timer: unknown }>}
   */
  async apply({ text, index, term, time }, around) {
    const reparse = () => ({ commands: [JSON.parse(text.replace(VERSION_HEADER, ''))] });
    const batch = { ...reparse(), indices: [index], terms: [term], times: [time], versions: [Infinity], reparse };
    const [[result], items] = JSON.parse(await around(() => this.#native.apply(batch)));
    const timer = around(() => this.timer());
    if (this.#reported) throw this.#reported;
    return { result, items, timer };
  }

  /** @returns {Promise<unknown>} What the members compare; `undefined` if they would not. */
  async state() {
    const { digest, snapshot, compareStates } = this.#options;
    if (compareStates === false || !(digest || snapshot) || this.#native.digestRefusal()) return undefined;
    /** @type {Promise<string> | undefined} */
    let deferred;
    const text = await this.#native.digest({ maxPause: null }, (later) => (deferred = later));
    return JSON.parse(await (deferred ?? text)).state;
  }

  /** @returns {Promise<Snapshot | undefined>} `undefined` if the program has no snapshot to give. */
  async snapshot() {
    if (!this.#options.snapshotParts) {
      const whole = await this.#native.snapshot();
      return whole ? { whole } : undefined;
    }
    const ticket = { ticket: 0 };
    await this.#native.openParts(ticket);
    let lines = '';
    for (let chunk; (chunk = await this.#native.nextParts(ticket)); ) lines += chunk;
    this.#native.closeParts(ticket);
    return { parts: lines.split('\n').slice(0, -1) };
  }

  /**
   * @param {Snapshot} snapshot
   * @param {number} index
   */
  async restore(snapshot, index) {
    const version = this.#options.version ?? 0;
    if ('whole' in snapshot) {
      const { whole } = snapshot;
      await this.#native.restore({ state: JSON.parse(whole), note: findNote(`[${whole}]`, 0), version, index });
      return;
    }
    const { parts } = snapshot;
    await this.#native.beginRestore({ head: null, version, index });
    await this.#native.restoreParts({ parts: JSON.parse(`[${parts}]`), note: findNote(`[${parts.at(-1) ?? ''}]`, 0) });
    await this.#native.endRestore({ index });
  }

  close() {
    this.#native.close();
  }
}

module.exports = Replica;
