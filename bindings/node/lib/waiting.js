'use strict';

const timers = require('./timers');

/** Milliseconds that a healthy start may wait, beyond the closing of the peer list. */
const GRACE = 2000;

/** Reports why a node cannot serve yet. Without a listener it warns, unless the start looks healthy. */
class Waiting {
  /** @type {string[]} */
  reasons = [];
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  #isOverdue = false;
  #node;

  /** @param {any} node */
  constructor(node) {
    this.#node = node;
  }

  /**
   * @param {string[]} reasons
   * @param {boolean} isRoutine Whether a healthy start passes through all of them.
   */
  update(reasons, isRoutine) {
    this.reasons = reasons;
    if (reasons.length === 0) return this.clear();
    if (!isRoutine || this.#isOverdue) return this.#warn();
    const overdue = () => {
      this.#isOverdue = true;
      this.#warn();
    };
    const delay = Math.min(10 * this.#node.options.maxElectionTimeout + GRACE, 60_000);
    this.#timer ??= timers.setTimeout(overdue, delay).unref();
  }

  clear() {
    timers.clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#isOverdue = false;
  }

  #warn() {
    const node = this.#node;
    if (!node.halted && node.listenerCount('waiting') === 0) node.warn(`waiting: ${this.reasons.join('; ')}`, 'EWAITING');
  }
}

module.exports = Waiting;
