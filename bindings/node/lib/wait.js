'use strict';

// Waits that end on a timeout, an AbortSignal or the end of the node, and leave no listener behind.

const { setMaxListeners } = require('node:events');

const { failure } = require('./failure');
const { clearTimeout, setTimeout } = require('./timers');

/**
 * @typedef {object} Limits
 * @property {AbortSignal} [signal]
 * @property {number} [timeout] In milliseconds.
 * @property {Lifetime} [lifetime]
 * @property {string} [outcome] The outcome of the operation if the wait is cut short.
 * @property {() => string} [explain] Says what did not happen in time.
 */

/**
 * Starts an operation, and returns the function that stops waiting for it.
 * @template T
 * @typedef {(done: (error?: unknown, result?: T) => void) => (() => void) | void} Start
 */

/** The longest delay of a Node.js timer. */
const MAX_DELAY = 2 ** 31 - 1;

/** The symbol is missing before Node.js 20.4, which defines it as this one. */
const asyncDispose = /** @type {typeof Symbol.asyncDispose} */ (Symbol.asyncDispose ?? Symbol.for('nodejs.asyncDispose'));

/** For a signal that users may pass to many calls. Node.js 20 would warn of a leak above ten. */
const sharedController = () => {
  const controller = new AbortController();
  setMaxListeners(Infinity, controller.signal);
  return controller;
};

/**
 * @param {AbortSignal} signal
 * @param {string} [outcome]
 */
const aborted = (signal, outcome) =>
  failure('the wait was aborted', 'ABORT_ERR', { name: 'AbortError', cause: signal.reason, ...(outcome && { outcome }) });

/**
 * @template T
 * @param {Start<T>} start
 * @param {Limits} [limits]
 * @returns {Promise<T>}
 */
const wait = (start, { signal, timeout, lifetime, outcome, explain } = {}) =>
  new Promise((resolve, reject) => {
    if (signal?.aborted) throw aborted(signal, outcome && 'not applied');
    if (lifetime?.ended) throw lifetime.error(outcome && 'not applied');
    let settled = false;
    /** @type {(() => void)[]} */
    const cleanups = [];
    /** @type {Parameters<Start<T>>[0]} */
    const done = (error, result) => {
      if (settled) return;
      settled = true;
      for (const cleanup of cleanups) cleanup();
      if (error) reject(error);
      else resolve(/** @type {T} */ (result));
    };
    const cancel = start(done);
    if (settled) return cancel?.();
    if (cancel) cleanups.push(cancel);
    if (signal) {
      const abort = () => done(aborted(signal, outcome));
      signal.addEventListener('abort', abort);
      cleanups.push(() => signal.removeEventListener('abort', abort));
    }
    if (lifetime) cleanups.push(lifetime.subscribe(() => done(lifetime.error(outcome))));
    if (timeout !== undefined) {
      const expire = () => {
        const message = `timed out after ${timeout} ms${explain ? `: ${explain()}` : ''}`;
        done(failure(message, 'ETIMEOUT', outcome && { outcome }));
      };
      const timer = setTimeout(expire, Math.min(timeout, MAX_DELAY));
      cleanups.push(() => clearTimeout(timer));
    }
  });

/**
 * Adapts a function that returns a promise to `wait`.
 * @template T
 * @param {() => Promise<T>} begin
 * @returns {Start<T>}
 */
const promised = (begin) => (done) => void begin().then((result) => done(undefined, result), done);

/**
 * @param {number} delay In milliseconds.
 * @param {Limits} limits
 * @returns {Promise<void>}
 */
const sleep = (delay, limits) =>
  wait((done) => {
    const timer = setTimeout(() => done(), delay);
    return () => clearTimeout(timer);
  }, limits);

/** Wakes the waits for a condition whenever it may have changed. */
class Notifier {
  /** @type {Set<() => void>} */
  #listeners = new Set();

  /**
   * @param {() => void} listener
   * @returns {() => void} Unsubscribes.
   */
  subscribe(listener) {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  notify() {
    if (this.#listeners.size === 0) return;
    for (const listener of this.#listeners) listener();
  }

  /**
   * @param {() => unknown} holds
   * @param {Limits} [limits]
   * @returns {Promise<void>}
   */
  until(holds, limits) {
    return wait(this.when(holds), limits);
  }

  /**
   * @param {() => unknown} holds
   * @returns {Start<void>}
   */
  when(holds) {
    return (done) => {
      const check = () => void (holds() && done());
      check();
      return this.subscribe(check);
    };
  }
}

/** Notifies once, when the node is stopped or fails. */
class Lifetime extends Notifier {
  /** Describes the end in errors. */
  message = 'the node has stopped';
  #hasEnded = false;
  /** @type {Error | undefined} */
  #cause;
  #parent;

  /** @param {Lifetime} [parent] Ends this one too. It refers to this one only during a wait. */
  constructor(parent) {
    super();
    this.#parent = parent;
  }

  /** @returns {boolean} */
  get ended() {
    return this.#hasEnded || Boolean(this.#parent?.ended);
  }

  /** @returns {Error | undefined} The error that ended the node, if any. */
  get cause() {
    return this.#hasEnded ? this.#cause : this.#parent?.cause;
  }

  /**
   * @param {() => void} listener
   * @returns {() => void}
   */
  subscribe(listener) {
    const subscriptions = [super.subscribe(listener), this.#parent?.subscribe(listener)];
    return () => subscriptions.forEach((unsubscribe) => unsubscribe?.());
  }

  /** @param {Error} [cause] */
  end(cause) {
    if (this.ended) return;
    this.#hasEnded = true;
    this.#cause = cause;
    this.notify();
  }

  /**
   * @param {string} [outcome]
   * @returns {Error}
   */
  error(outcome) {
    if (!this.#hasEnded && this.#parent?.ended) return this.#parent.error(outcome);
    const { cause } = this;
    const message = cause ? `${this.message}: ${cause.message}` : this.message;
    return failure(message, 'ESTOPPED', { ...(cause && { cause }), ...(outcome && { outcome }) });
  }

  /**
   * Handles the error of a wait that ends quietly on `stop()`. Rethrows any other error.
   * @param {any} error
   */
  async ignoreStop(error) {
    if (error?.code !== 'ESTOPPED') throw error;
    // A failing node refuses requests before it knows the cause.
    await this.until(() => this.ended);
    if (this.cause) throw this.error();
  }
}

/** The index up to which the state includes the log. */
class Progress extends Notifier {
  index = 0;

  /** @param {number} index */
  advance(index) {
    if (index <= this.index) return;
    this.index = index;
    this.notify();
  }
}

module.exports = { Lifetime, MAX_DELAY, Notifier, Progress, aborted, asyncDispose, promised, sharedController, sleep, wait };
