'use strict';

const { AsyncLocalStorage } = require('node:async_hooks');

const bindContext = require('./context');
const { failure } = require('./failure');
const { clearTimeout, setTimeout } = require('./timers');

/** A readers-writer lock on the user's state: `read` functions share it, `apply` and `restore` own it. */
class StateLock {
  #writing = false;
  #closed = false;
  /** @type {Set<() => void>} Starts each read that waits for the writer. */
  #waiting = new Set();
  /** @type {Set<() => void>} Releases each read in progress. */
  #readers = new Set();
  /** @type {AsyncLocalStorage<() => void>} Releases the read that the running code belongs to. */
  #current = new AsyncLocalStorage();
  #wakeWriter = () => {};
  #timeout;
  #onSlowRead;

  /**
   * @param {number} timeout Milliseconds that a read waits for the writer. The writer waits half as
   *   long for reads, so that a stuck read does not time out the command behind it.
   * @param {(waited: number) => void} onSlowRead Called when the writer stops waiting.
   */
  constructor(timeout, onSlowRead) {
    this.#timeout = timeout;
    this.#onSlowRead = onSlowRead;
  }

  /**
   * A lock that warns of slow reads.
   * @param {number} timeout
   * @param {(message: string, code: string) => void} warn
   */
  static of(timeout, warn) {
    return new StateLock(timeout, (waited) => {
      const problem = `a read function blocked commands for ${waited} ms and may now see them half applied`;
      warn(`${problem}: move slow work out of it, or raise commandTimeout`, 'ESLOWREAD');
    });
  }

  /** @returns {Promise<void> | undefined} A promise if reads have to finish first. */
  beginWrite() {
    this.#writing = true;
    if (this.#readers.size === 0) return undefined;
    return new Promise((resolve) => {
      const timer = setTimeout(() => {
        this.#onSlowRead(this.#timeout / 2);
        for (const release of this.#readers) release();
      }, this.#timeout / 2);
      this.#wakeWriter = () => resolve(clearTimeout(timer));
    });
  }

  endWrite() {
    this.#writing = false;
    for (const start of this.#waiting) start();
  }

  /**
   * Runs `look` between two writes.
   * @param {() => unknown} look
   * @returns {Promise<unknown>}
   */
  read(look) {
    if (!this.#writing || this.#closed) return this.#run(look);
    return new Promise((resolve, reject) => {
      const start = bindContext(() => {
        this.#waiting.delete(start);
        clearTimeout(timer);
        resolve(this.#run(look));
      });
      const timer = setTimeout(() => {
        this.#waiting.delete(start);
        reject(failure(`apply or restore did not finish within ${this.#timeout} ms: retry the read`, 'ETIMEOUT'));
      }, this.#timeout);
      this.#waiting.add(start);
    });
  }

  /** Releases the read that the caller runs in, if any. A read that awaits a command would deadlock. */
  releaseCurrentRead() {
    this.#current.getStore()?.();
  }

  /** Rejects waiting and future reads. */
  close() {
    this.#closed = true;
    for (const finish of [...this.#waiting, ...this.#readers]) finish();
  }

  /** @param {() => any} look */
  async #run(look) {
    if (this.#closed) throw failure('the node has stopped', 'ESTOPPED');
    const release = () => {
      if (!this.#readers.delete(release) || this.#readers.size > 0) return;
      // Context tracking slows down every promise in the process.
      this.#current.disable();
      this.#wakeWriter();
    };
    this.#readers.add(release);
    try {
      const result = this.#current.run(release, look);
      return typeof result?.then === 'function' ? await result : result;
    } finally {
      release();
    }
  }
}

module.exports = StateLock;
