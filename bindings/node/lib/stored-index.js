'use strict';

// Reads the index that a durable program stores with its data. See `native/durable.rs` in the addon.

const { setTimeout: sleep } = require('node:timers/promises');
const { inspect } = require('node:util');

const { ApplyFailure } = require('./apply-failure');
const { failure } = require('./failure');

/** The milliseconds before another attempt to read the index. */
const RETRY_DELAY = 250;

class StoredIndex {
  /** The index of the program's last command that `apply` did not reject. */
  accepted = 0;
  #options;
  #host;
  #hasRead = false;
  #closed = false;

  /**
   * @param {{ lastAppliedCommitIndex?: unknown }} options
   * @param {Pick<import('./native-machine').Host, 'failed' | 'warn'>} host
   */
  constructor(options, host) {
    this.#options = options;
    this.#host = host;
  }

  /**
   * The index that the database must have at a later start, or else it is restored.
   * @returns {Promise<number>}
   */
  async forCheckpoint() {
    const stored = await this.#read();
    if (stored < this.accepted) {
      const problem = 'options.lastAppliedCommitIndex does not return the index of the last command, so commands can be lost or applied twice';
      this.#host.warn(`${problem}: commit the index in the transaction of every command that apply does not reject`, 'EOPTIONS');
    }
    return Math.max(stored, this.accepted);
  }

  /**
   * Whether the database has the command at `index`. A commit can succeed although its call fails.
   * @param {number} index
   */
  async includes(index) {
    return this.#hasRead && (await this.#read()) >= index;
  }

  close() {
    this.#closed = true;
  }

  /** Calls the program's function. An error fails the start, whereas a running node waits for its database. */
  async #call() {
    for (;;) {
      try {
        return await /** @type {() => unknown} */ (this.#options.lastAppliedCommitIndex).call(this.#options);
      } catch (cause) {
        if (!this.#hasRead) throw cause;
        const error = new ApplyFailure('options.lastAppliedCommitIndex has failed, and is called again', { cause });
        if (!this.#host.failed(error)) throw error;
      }
      await sleep(RETRY_DELAY);
      if (this.#closed) throw failure('the node was stopped', 'ESTOPPED');
    }
  }

  async #read() {
    const value = await this.#call();
    // Database drivers return a 64-bit column in any of these forms.
    const isDigits = ['number', 'bigint', 'string'].includes(typeof value) && /^\d{1,15}$/.test(String(value));
    // A missing row must not pass for an empty database, whose commands would all be applied again.
    if (!isDigits) {
      const problem = `options.lastAppliedCommitIndex returned ${inspect(value, { depth: 0, maxStringLength: 80 })}`;
      throw failure(`${problem}: return the stored index as a whole number, or 0 for an empty database`, 'EOPTIONS');
    }
    this.#hasRead = true;
    return Number(value);
  }
}

module.exports = StoredIndex;
