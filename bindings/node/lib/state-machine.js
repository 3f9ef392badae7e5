'use strict';

const { ApplyFailure } = require('./apply-failure');
const ApplyWatch = require('./apply-watch');
const { invalid } = require('./arguments');
const { LOCK_MARKER, encodeLockCommand, hasLockMarker } = require('./encoding');
const { failure } = require('./failure');
const Items = require('./items');
const LockTable = require('./lock-table');
const { CommandEncoder } = require('./versions');

/** @import { Features } from './feature-options' */
/** @typedef {{ term: number, time: number }} Context */
/** @typedef {{ apply?(command: any, index: number, context: Context): any, encoding?: unknown, commandTimeout: number }} Options */

const NEEDS_LOCKS = 'the cluster uses locks: restart this node with the option locks: true';
/** Thirty years: above any real log time, and below any current wall-clock time. */
const IMPLAUSIBLE_TIME = 30 * 365 * 86_400_000;
const DISTANT_TIMER =
  'options.timer returned a time above 30 years, but log time starts near 0: ' +
  'derive it from the time that apply gets, not from Date.now()';

/** The user's state machine together with the lock table. */
class StateMachine {
  /** Whether any of the user's commands was applied. */
  hasApplied = false;
  #options;
  #timer;
  #node;
  /** Whether a snapshot must include the lock table, so that it also clears a stale one. */
  #usesLocks = false;
  #timerFailed = false;

  /**
   * @param {Options & { listen?: unknown, dataDir?: unknown }} options
   * @param {Features} features
   * @param {import('./items').Reporter} node
   */
  constructor(options, features, node) {
    const { timer, timers, locks, emits } = features;
    this.#options = options;
    this.#timer = timers === false ? undefined : timer;
    this.#node = node;
    this.encoder = new CommandEncoder(options, features, Boolean(options.listen || options.dataDir));
    this.items = new Items(options, emits, node);
    this.applyWatch = new ApplyWatch(options.commandTimeout, (message, code) => node.warn(message, code));
    this.locks = locks ? new LockTable() : undefined;
  }

  /**
   * @param {any} command
   * @param {number} index
   * @param {Context} context
   */
  apply(command, index, context) {
    if (!hasLockMarker(command)) {
      this.hasApplied = true;
      return this.#userApply(command, index, context);
    }
    // Skipping the command would make this node's table differ from the others'.
    if (!this.locks) throw new ApplyFailure(NEEDS_LOCKS);
    this.#usesLocks = true;
    return this.locks.apply(command, index, context.time, context.term);
  }

  /** @returns {[time: number, command: string] | null} The earlier of the user's and the locks' timer. */
  timer() {
    const own = this.#userTimer();
    const expiry = this.locks?.nextExpiry ?? Infinity;
    return expiry < (own?.[0] ?? Infinity) ? [expiry, encodeLockCommand({ op: 'expire' })] : own;
  }

  /**
   * Adds the lock table to a snapshot, once the cluster has used a lock.
   * @param {string} state JSON text, or an empty string if there is no state yet.
   */
  wrapSnapshot(state) {
    const isPartial = this.hasApplied && !this.#options.apply && !state;
    if (!this.#usesLocks && !isPartial) return state;
    const rest = isPartial ? ',"partial":true' : state && `,"state":${state}`;
    return `${LOCK_MARKER},"locks":${JSON.stringify(this.locks?.save() ?? [])}${rest}}`;
  }

  /**
   * Restores the lock table from a snapshot.
   * @param {any} stored Parsed JSON.
   * @returns {unknown} The user's part, if there is one.
   */
  unwrapSnapshot(stored) {
    const isWrapped = hasLockMarker(stored);
    const saved = isWrapped ? stored.locks : [];
    if (saved.length > 0 && !this.locks) throw failure(NEEDS_LOCKS, 'EOPTIONS');
    if (isWrapped && stored.partial && this.#options.apply) {
      const problem = 'the snapshot is from a member that has locks but no apply';
      throw failure(`${problem}: give all members the same state machine`, 'EOPTIONS');
    }
    this.hasApplied ||= !isWrapped || 'state' in stored || 'partial' in stored;
    this.#usesLocks = isWrapped;
    this.locks?.restore(saved);
    return isWrapped ? stored.state : stored;
  }

  /**
   * @param {unknown} command
   * @param {number} index
   * @param {Context} context
   */
  #userApply(command, index, context) {
    let result;
    this.applyWatch.begin();
    try {
      result = this.items.apply(this.#options, command, index, context);
      return result;
    } finally {
      this.applyWatch.returned(result);
    }
  }

  /** @returns {[time: number, command: string] | null} */
  #userTimer() {
    try {
      const timer = this.#timer?.call(this.#options) ?? null;
      if (timer !== null && !Number.isFinite(timer.time)) {
        throw invalid('its result', '{ time, command } with a finite time', timer);
      }
      const time = timer && Math.min(Math.max(Math.ceil(timer.time), 0), Number.MAX_SAFE_INTEGER);
      if (time > IMPLAUSIBLE_TIME) this.#node.warn(DISTANT_TIMER, 'ETIMER');
      const text = timer && this.encoder.encode(timer.command);
      this.#timerFailed = false;
      return timer && [time, text];
    } catch (cause) {
      // The function runs after every batch, so a lasting failure is reported once.
      const message = `options.timer failed, so no timer is set: ${/** @type {any} */ (cause)?.message ?? 'see the cause'}`;
      if (!this.#timerFailed) this.#node.report(failure(message, 'ETIMER', { cause }));
      this.#timerFailed = true;
      return null;
    }
  }
}

module.exports = StateMachine;
