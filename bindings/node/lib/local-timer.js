'use strict';

const { MAX_DELAY } = require('./wait');

/** Milliseconds before a timer fires again if its command did not move it. */
const REPEAT_DELAY = 100;

/** Proposes the state machine's timer command on an in-memory node without peers. */
class LocalTimer {
  /** @type {[time: number, command: string] | null} */
  #timer = null;
  /** @type {{ time: number, command: string, at: number } | undefined} */
  #fired;
  /** @type {NodeJS.Timeout | undefined} */
  #timeout;
  #isProposing = false;
  #isClosed = false;
  #now;
  #propose;

  /**
   * @param {() => number} now The log time.
   * @param {(command: string) => Promise<unknown>} propose
   */
  constructor(now, propose) {
    this.#now = now;
    this.#propose = propose;
  }

  /** @param {[time: number, command: string] | null} timer */
  set(timer) {
    this.#timer = timer;
    clearTimeout(this.#timeout);
    if (!timer || this.#isProposing || this.#isClosed) return;
    const [time, command] = timer;
    const fired = this.#fired;
    const due = fired?.time === time && fired.command === command ? fired.at + REPEAT_DELAY : time;
    // A timer that is due fires at once: a busy node would otherwise keep resetting the timeout.
    if (due <= this.#now()) this.#fire(time, command);
    else this.#timeout = setTimeout(() => this.set(timer), Math.min(due - this.#now(), MAX_DELAY));
  }

  close() {
    this.#isClosed = true;
    clearTimeout(this.#timeout);
  }

  /**
   * @param {number} time
   * @param {string} command
   */
  async #fire(time, command) {
    this.#isProposing = true;
    this.#fired = { time, command, at: this.#now() };
    await this.#propose(command).catch(() => {});
    setImmediate(() => {
      this.#isProposing = false;
      this.set(this.#timer);
    });
  }
}

module.exports = LocalTimer;
