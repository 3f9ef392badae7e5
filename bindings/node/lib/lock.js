'use strict';

// Acquires and holds a distributed lock.
//
// The cluster frees a lock `ttl` after the log time of its latest renewal. Log time never advances
// faster than real time, and a renewal gets its log time after it was sent. So the lock is safe for
// `ttl` from the moment at which the holder sent a renewal that succeeded.

const { randomUUID } = require('node:crypto');

const { encodeLockCommand } = require('./encoding');
const { failure } = require('./failure');
const { clearInterval, clearTimeout, monotonicNow, setInterval, setTimeout, wallNow } = require('./timers');
const { asyncDispose, promised, sharedController, sleep, wait } = require('./wait');

/** @import { Lifetime, Limits } from './wait' */
/** @import LockTable from './lock-table' */

/**
 * @typedef {object} Host
 * @property {(text: string, timeout: number) => Promise<any>} submit
 * @property {LockTable} table This node's replica.
 * @property {Lifetime} lifetime
 * @property {number} commandTimeout
 */

/** The part of the TTL that the holder relies on. The rest allows for clock drift and late timers. */
const USABLE = 0.9;
const RENEWALS_PER_TTL = 4;
const RETRY_DELAY = 50;
const TRANSIENT = ['ENOTLEADER', 'ETIMEOUT', 'EDISCONNECTED', 'EBUSY'];

/** Returns a function that gives the milliseconds since this call. */
const stopwatch = () => {
  const [monotonic, wall] = [monotonicNow(), wallNow()];
  // The monotonic clock may stop while the machine is suspended, and the wall clock may be set back.
  return () => Math.max(monotonicNow() - monotonic, wallNow() - wall);
};

/** One `lock` call's place in the table, as a waiter and then as the holder. */
class Claim {
  owner = randomUUID();

  /**
   * @param {Host} host
   * @param {string} name
   * @param {number} ttl
   */
  constructor(host, name, ttl) {
    this.host = host;
    this.name = name;
    this.ttl = ttl;
  }

  /**
   * @param {'acquire' | 'renew' | 'release'} op
   * @param {number} timeout
   * @param {number} [token]
   */
  send(op, timeout, token) {
    const { name, owner, ttl } = this;
    return this.host.submit(encodeLockCommand({ op, name, owner, ttl, token }), timeout);
  }

  /** Frees the lock or leaves the queue. If that fails, the claim expires by itself. */
  async withdraw() {
    const { lifetime, commandTimeout } = this.host;
    const elapsed = stopwatch();
    const limit = Math.min(commandTimeout, this.ttl);
    while (elapsed() < limit && !lifetime.ended) {
      try {
        return void (await this.send('release', Math.max(limit - elapsed(), 1)));
      } catch (error) {
        if (!TRANSIENT.includes(/** @type {any} */ (error).code)) return;
        await sleep(RETRY_DELAY, { lifetime }).catch(() => {});
      }
    }
  }
}

/** A held lock. It is renewed until it is released or lost. */
class Lock {
  #claim;
  #controller = sharedController();
  #hasEnded = false;
  /** The milliseconds since the latest successful renewal was sent. */
  #age;
  /** @type {NodeJS.Timeout | undefined} */
  #deadline;
  #renewals;
  #unsubscribe;
  /** @type {Promise<void> | undefined} */
  #released;

  /**
   * @param {Claim} claim
   * @param {number} token
   * @param {() => number} age
   */
  constructor(claim, token, age) {
    this.#claim = claim;
    this.#age = age;
    this.name = claim.name;
    this.token = token;
    this.signal = this.#checkedSignal();
    this.#renewals = setInterval(() => this.#renew(), claim.ttl / RENEWALS_PER_TTL);
    this.#unsubscribe = claim.host.lifetime.subscribe(() => this.#lose('the node has stopped'));
    this.#watchDeadline();
  }

  /** Aborts `signal`, then frees the lock. Never rejects. */
  release() {
    this.#end(failure(`the lock ${JSON.stringify(this.name)} was released`, 'ABORT_ERR', { name: 'AbortError' }));
    return (this.#released ??= this.#claim.withdraw());
  }

  [asyncDispose]() {
    return this.release();
  }

  /** After a pause, the holder's code may run before the overdue timer, so the signal reads the clock. */
  #checkedSignal() {
    const { signal } = this.#controller;
    for (const key of ['aborted', 'reason', 'throwIfAborted']) {
      const get = () => {
        this.#checkDeadline();
        return Reflect.get(AbortSignal.prototype, key, signal);
      };
      Object.defineProperty(signal, key, { get });
    }
    return signal;
  }

  /** @returns {number} The milliseconds for which the lock is still safe. */
  #checkDeadline() {
    if (this.#hasEnded) return 0;
    const left = this.#claim.ttl * USABLE - this.#age();
    if (left <= 0) this.#lose(`it could not be renewed within its ttl of ${this.#claim.ttl} ms`);
    return left;
  }

  #watchDeadline() {
    const left = this.#checkDeadline();
    if (left > 0) this.#deadline = setTimeout(() => this.#watchDeadline(), left);
  }

  /** Renewals overlap, so that one that waits for a dead leader does not delay the next. */
  async #renew() {
    if (this.#checkDeadline() <= 0) return;
    const age = stopwatch();
    const result = await this.#claim.send('renew', this.#claim.ttl, this.token).catch(() => undefined);
    if (result === null) this.#lose('it has expired');
    else if (result?.token === this.token && age() < this.#age()) this.#age = age;
  }

  /** @param {string} why */
  #lose(why) {
    this.#end(failure(`the lock ${JSON.stringify(this.name)} was lost: ${why}`, 'ELOCKLOST'));
  }

  /** @param {Error} reason */
  #end(reason) {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    clearTimeout(this.#deadline);
    clearInterval(this.#renewals);
    this.#unsubscribe();
    this.#controller.abort(reason);
  }
}

/**
 * Joins the lock's queue, and repeats that request to stay in it. This node's replica of the table
 * says when the lock was granted. The next request then confirms it and starts the holder's clock.
 * @param {Claim} claim
 * @param {Limits} limits
 * @param {(attempt: Promise<unknown>) => void} track
 */
const queue = async (claim, limits, track) => {
  const { host, name, owner, ttl } = claim;
  for (;;) {
    const age = stopwatch();
    const attempt = () => {
      const sent = claim.send('acquire', Math.min(host.commandTimeout, ttl / 2));
      track(sent);
      return sent;
    };
    try {
      const result = await wait(promised(attempt), limits);
      if (result?.queuedAt) {
        const isGranted = () => host.table.isGranted(name, owner, result.queuedAt);
        await host.table.until(isGranted, { ...limits, timeout: ttl / RENEWALS_PER_TTL });
      } else if (!result?.token) {
        throw failure('the leader has no locks: set the option locks: true on every member', 'EUNSUPPORTED');
      } else if (age() < ttl / 2) {
        return { token: result.token, age };
      }
    } catch (error) {
      const { code } = /** @type {any} */ (error);
      if (!TRANSIENT.includes(code)) throw error;
      if (code !== 'ETIMEOUT') await sleep(RETRY_DELAY, limits);
    }
  }
};

/**
 * @param {Host} host
 * @param {string} name
 * @param {{ ttl: number, signal?: AbortSignal, timeout?: number }} options
 * @returns {Promise<Lock>}
 */
const acquire = async (host, name, { ttl, signal, timeout }) => {
  const claim = new Claim(host, name, ttl);
  const giveUp = new AbortController();
  /** @type {Promise<unknown> | undefined} */
  let latest;
  const begin = () => queue(claim, { signal: giveUp.signal }, (attempt) => void (latest = attempt));
  const explain = () => `the lock ${JSON.stringify(name)} is held, or the cluster is unavailable`;
  try {
    const { token, age } = await wait(promised(begin), { signal, timeout, lifetime: host.lifetime, explain });
    if (host.lifetime.ended) throw host.lifetime.error();
    return new Lock(claim, token, age);
  } catch (error) {
    giveUp.abort();
    // The release must not overtake a request that is in flight.
    latest?.catch(() => {}).then(() => claim.withdraw());
    throw error;
  }
};

module.exports = acquire;
