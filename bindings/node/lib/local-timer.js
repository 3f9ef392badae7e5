'use strict';

const { failure } = require('./failure');
const { clearTimeout, setImmediate, setTimeout } = require('./timers');
const { MAX_DELAY } = require('./wait');

/** As in built-in mode, a timer that stays the same pauses after each burst, for ever more milliseconds. */
const BURST = 1000;
const PAUSE_STEP = 50;
const PAUSE_MAX = 10_000;

/** Proposes the state machine's timer command on an in-memory node without peers. */
class LocalTimer {
  /** @type {[time: number, command: string] | null} */
  #timer = null;
  /** @type {{ time: number, command: string, at: number, repeats: number } | undefined} */
  #fired;
  /** @type {NodeJS.Timeout | undefined} */
  #timeout;
  #isProposing = false;
  #isClosed = false;
  #now;
  #propose;
  #report;

  /**
   * @param {() => number} now The log time.
   * @param {(command: string) => Promise<unknown>} propose
   * @param {(error: Error) => void} report
   */
  constructor(now, propose, report) {
    this.#now = now;
    this.#propose = propose;
    this.#report = report;
  }

  /** @param {[time: number, command: string] | null} timer */
  set(timer) {
    this.#timer = timer;
    clearTimeout(this.#timeout);
    if (timer?.[0] !== this.#fired?.time || timer?.[1] !== this.#fired?.command) this.#fired = undefined;
    if (!timer || this.#isProposing || this.#isClosed) return;
    const [time, command] = timer;
    const { at = 0, repeats = 0 } = this.#fired ?? {};
    const due = repeats > 0 && repeats % BURST === 0 ? at + Math.min((repeats / BURST) * PAUSE_STEP, PAUSE_MAX) : time;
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
    const repeats = (this.#fired?.repeats ?? 0) + 1;
    this.#fired = { time, command, at: this.#now(), repeats };
    await this.#propose(command).catch(() => {});
    if (repeats === BURST && this.#fired && !this.#isClosed) {
      const problem = `the timer is still set after firing ${BURST} times, so it is slowed down`;
      this.#report(failure(`${problem}: make its command clear or move it`, 'ETIMER'));
    }
    setImmediate(() => {
      this.#isProposing = false;
      this.set(this.#timer);
    });
  }
}

module.exports = LocalTimer;
