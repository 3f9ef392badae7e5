'use strict';

// Tells a client's waiters when a lock changes hands.
//
// A client has no replica of the lock table, and a member cannot call it. So the client asks for the
// lock's owner, and names the owner that it knows. The member delays its answer until the owner
// changes, or a time is up. All waiters of a client for one lock share that query.

const { clearTimeout, monotonicNow, setTimeout } = require('./timers');
const { sleep } = require('./wait');

/** @typedef {{ name: string, knownOwner?: string | null, delay?: number }} LockQuery */

/** The most milliseconds that a member delays an answer. */
const MAX_DELAY = 1000;
/** The most answers that a member delays at once. The addon has a thread for each. */
const MAX_DELAYED = 64;
/** The least milliseconds between two queries without news, as for a member that does not delay them. */
const MIN_INTERVAL = 100;

/** The member's side. */
class LockQueries {
  /** @type {Set<() => void>} Sends each delayed answer. */
  #delayed = new Set();
  #isClosed = false;
  #table;

  /** @param {import('./lock-table') | undefined} table */
  constructor(table) {
    this.#table = table;
  }

  /**
   * @param {LockQuery} query
   * @param {(text: string) => void} answerLater
   * @returns {string} JSON text, which is `null` if the answer is delayed.
   */
  answer({ name, knownOwner, delay }, answerLater) {
    const table = this.#table;
    const current = () => JSON.stringify({ lockOwner: table?.ownerOf(name) });
    const hasNews = () => table?.ownerOf(name) !== knownOwner;
    if (!table || typeof delay !== 'number' || hasNews() || this.#isClosed || this.#delayed.size >= MAX_DELAYED) return current();
    const finish = () => {
      clearTimeout(timer);
      unsubscribe();
      this.#delayed.delete(finish);
      answerLater(current());
    };
    const timer = setTimeout(finish, Math.min(Math.max(delay, 1), MAX_DELAY));
    const unsubscribe = table.subscribe(() => hasNews() && finish());
    this.#delayed.add(finish);
    return 'null';
  }

  /** Answers at once from now on, because a shutdown waits for the queries in flight. */
  close() {
    this.#isClosed = true;
    for (const finish of this.#delayed) finish();
  }
}

/**
 * @typedef {object} Watch
 * @property {string | null | undefined} owner From the latest answer.
 * @property {Map<string, () => void>} waiters Wakes each waiting owner.
 */

/** The client's side. */
class OwnerWatches {
  /** @type {Map<string, Watch>} The locks with a query in flight. */
  #watches = new Map();
  #ask;
  #delay;

  /**
   * @param {(query: LockQuery) => Promise<string | null>} ask
   * @param {number} timeout The timeout of `ask`.
   */
  constructor(ask, timeout) {
    this.#ask = ask;
    this.#delay = Math.min(timeout / 2, MAX_DELAY);
  }

  /**
   * Waits until `owner` has the lock, or the lock is free because the owner's place has expired.
   * @param {string} name
   * @param {string} owner
   * @returns {import('./wait').Start<void>}
   */
  granted(name, owner) {
    return (done) => {
      const running = this.#watches.get(name);
      // The answer to the query can overtake the response that queued this waiter.
      if (running?.owner === owner) return done();
      const watch = running ?? { owner: undefined, waiters: new Map() };
      watch.waiters.set(owner, done);
      if (!running) this.#follow(name, watch);
      return () => void watch.waiters.delete(owner);
    };
  }

  /**
   * @param {string} name
   * @param {Watch} watch
   */
  async #follow(name, watch) {
    this.#watches.set(name, watch);
    while (watch.waiters.size > 0) {
      const knownOwner = watch.owner;
      const earliestRepeat = monotonicNow() + MIN_INTERVAL;
      // The waiter's next command reports a lasting failure.
      const owner = await this.#ask({ name, knownOwner, delay: this.#delay }).catch(() => undefined);
      watch.owner = owner;
      if (owner === null) for (const wake of watch.waiters.values()) wake();
      else if (owner !== undefined) watch.waiters.get(owner)?.();
      const pause = earliestRepeat - monotonicNow();
      if ((owner === knownOwner || owner === undefined) && pause > 0 && watch.waiters.size > 0) await sleep(pause, {});
    }
    this.#watches.delete(name);
  }
}

module.exports = { LockQueries, OwnerWatches };
