'use strict';

// Warns of an `apply` that may be waiting for its own node. Commands and reads wait for `apply`, so
// such a request can only time out.
//
// Only an AsyncLocalStorage could tell that a request comes from `apply`, and that would slow down
// every promise in the process. So this warns whenever an `apply` long outlasts a request that was
// made while it ran.

const { isPromise } = require('node:util').types;

const { clearTimeout, setTimeout } = require('./timers');

class ApplyWatch {
  #isApplying = false;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  #delay;
  #warn;

  /**
   * @param {number} commandTimeout The warning comes after half of it, and so precedes the timeouts.
   * @param {(message: string, code: string) => void} warn
   */
  constructor(commandTimeout, warn) {
    this.#delay = commandTimeout / 2;
    this.#warn = warn;
  }

  /** Called before `apply`. */
  begin() {
    this.#isApplying = true;
  }

  /** @param {unknown} result What `apply` returned, or `undefined` if it threw. */
  returned(result) {
    // Calling `then` of another thenable, such as a query builder, could run its work twice.
    if (isPromise(result)) result.then(this.#end, this.#end);
    else this.#end();
  }

  /** Called for each request to the node. */
  requested() {
    if (!this.#isApplying || this.#timer) return;
    const problem = `apply has not settled for ${this.#delay} ms, and blocks all commands and reads`;
    const remedy = 'if apply awaits a command or a read of its own node, it waits for itself: make that call without await, or from a feed';
    this.#timer = setTimeout(() => this.#warn(`${problem}; ${remedy}`, 'ESLOWAPPLY'), this.#delay).unref();
  }

  #end = () => {
    this.#isApplying = false;
    clearTimeout(this.#timer);
    this.#timer = undefined;
  };
}

module.exports = ApplyWatch;
