'use strict';

// Fails the process if a built-in node fails and the program would not notice. Otherwise the process
// would exit with 0, or stay up with a server that can answer no request.

const { setImmediate } = require('./timers');

/** Tracks the calls through which a program learns that its node has failed. */
class Observers {
  #node;
  #waits = 0;
  #isNoticed = false;

  /** @param {import('node:events').EventEmitter} node */
  constructor(node) {
    this.#node = node;
  }

  /** The program has asked for the node's end, or has ended the node. */
  notice() {
    this.#isNoticed = true;
  }

  /**
   * @template T
   * @param {Promise<T>} wait A wait that a failure of the node rejects. A request does not count,
   *   because its caller handles the error as that of one request.
   * @returns {Promise<T>}
   */
  async during(wait) {
    this.#waits++;
    try {
      return await wait;
    } catch (/** @type {any} */ error) {
      // A failing node ends its waits before it knows the cause.
      if (error?.code === 'ESTOPPED') this.notice();
      throw error;
    } finally {
      this.#waits--;
    }
  }

  /** @param {Error} error */
  failed(error) {
    if (this.#waits > 0 || this.#node.listenerCount('error') > 0) return;
    // A listener for `stopped`, or the caller of a failed request, may still stop the node.
    setImmediate(() => {
      if (this.#isNoticed) return;
      // The exit code also holds if the program merely logs its unhandled rejections.
      process.exitCode ||= 1;
      void Promise.reject(error);
    });
  }
}

module.exports = Observers;
