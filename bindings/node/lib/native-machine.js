'use strict';

const { setImmediate: nextTurn, setTimeout: sleep } = require('node:timers/promises');
const { inspect } = require('node:util');

const ApplyFailure = require('./apply-failure');
const digest = require('./digest');
const { decode, encode, encodingOf } = require('./encoding');
const { failure } = require('./failure');
const Snapshots = require('./snapshots');
const StateLock = require('./state-lock');
const spent = require('./turn');

/**
 * @typedef {import('./snapshots').SnapshotOptions & {
 *   apply(command: any, index: number): any, digest?(): unknown, commandTimeout: number
 * }} MachineOptions
 */

/**
 * @typedef {object} Host
 * @property {(index: number) => void} applied
 * @property {(error: ApplyFailure) => boolean} failed Returns whether to retry the command.
 * @property {(message: string, code: string) => void} warn
 */

/** @typedef {{ commands: unknown[], indices: number[], reparse(): { commands: unknown[] } }} Batch */

/** Milliseconds before a retry. The delay doubles each time. */
const RETRY_DELAY = { first: 50, max: 1000 };

/** @param {any} thrown */
const encodeRefusal = (thrown) => {
  try {
    const { name = 'Error', message = String(thrown), code } = thrown ?? {};
    return JSON.stringify({ refusal: { name, message, code } });
  } catch {
    return JSON.stringify({ refusal: { name: 'Error', message: inspect(thrown) } });
  }
};

/** Runs the user's state machine for the addon, one job at a time. Each job resolves with JSON text. */
class NativeMachine {
  #options;
  #host;
  #snapshots;
  #closed = false;

  /**
   * @param {MachineOptions} options
   * @param {Host} host
   */
  constructor(options, host) {
    this.#options = options;
    this.#host = host;
    this.#snapshots = new Snapshots(options, host.warn);
    this.lock = new StateLock(options.commandTimeout, (waited) => {
      const problem = `a read function blocked commands for ${waited} ms and may now see them half applied`;
      host.warn(`${problem}: move slow work out of it, or raise commandTimeout`, 'ESLOWREAD');
    });
  }

  /** @param {Batch} batch */
  async apply(batch) {
    this.#snapshots.initial = false;
    const answers = [];
    for (let at = 0; at < batch.indices.length; at++) {
      if (at > 0 && spent()) await nextTurn();
      const reads = this.lock.beginWrite();
      if (reads) await reads;
      const answer = this.#attempt(batch, at, RETRY_DELAY.first);
      answers.push(typeof answer === 'string' ? answer : await answer);
      this.#host.applied(batch.indices[at]);
      this.lock.endWrite();
    }
    return `[${answers}]`;
  }

  snapshot() {
    return this.#snapshots.take();
  }

  /** @param {{ state: unknown }} job */
  async restore({ state }) {
    await this.lock.beginWrite();
    // After a failure the lock stays taken: the state may be half restored.
    await this.#snapshots.restore(state);
    this.lock.endWrite();
    return 'null';
  }

  async digest() {
    const options = this.#options;
    const subject = typeof options.digest === 'function' ? 'digest' : 'snapshot';
    const value = await options[subject]?.();
    if (value === undefined) {
      throw failure(`options.${subject} returned undefined: return a value that represents the state`, 'EDIGEST');
    }
    // Hashing the decoded form makes a restored state equal to a replayed one.
    const text = encode(subject, value, subject === 'digest' ? 'v8' : encodingOf(options), (change) => change !== 'lost');
    return String(digest(decode(JSON.parse(text))));
  }

  /** Ends all use of the state, which its owner may now release. */
  close() {
    this.#closed = true;
    this.lock.close();
  }

  /**
   * @param {Batch} batch
   * @param {number} at The command's position in the batch.
   * @param {number} delay
   * @returns {string | Promise<string>}
   */
  #attempt(batch, at, delay) {
    const index = batch.indices[at];
    if (this.#closed) throw failure('the node was stopped', 'ESTOPPED');
    /** @param {unknown} value */
    const returned = (value) => {
      const isJson = encodingOf(this.#options) === 'json' || value === undefined;
      return isJson ? JSON.stringify({ value }) : encode('result', { value }, 'v8');
    };
    /** @param {unknown} error */
    const threw = (error) => {
      if (!(error instanceof ApplyFailure)) return encodeRefusal(error);
      error.index = index;
      if (!this.#host.failed(error)) throw error;
      batch.commands = batch.reparse().commands;
      return sleep(delay).then(() => this.#attempt(batch, at, Math.min(2 * delay, RETRY_DELAY.max)));
    };
    try {
      const result = this.#options.apply(decode(batch.commands[at]), index);
      return typeof result?.then === 'function' ? Promise.resolve(result).then(returned).catch(threw) : returned(result);
    } catch (error) {
      return threw(error);
    }
  }
}

module.exports = NativeMachine;
