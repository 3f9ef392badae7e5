'use strict';

// Acquires and holds a distributed lock.
//
// The cluster frees a lock `ttl` after the log time of its latest renewal. Log time never advances
// faster than real time, and a renewal gets its log time after it was sent. So the lock is safe for
// `ttl` from the moment at which the holder sent a renewal that succeeded.
//
// A renewal that is committed while the lock is still safe is certain to succeed. The holder therefore
// need not wait until it is applied, which a backlog of the program's commands may delay for any time.

const { randomUUID } = require('node:crypto');

const { failure } = require('./failure');
const { clearInterval, clearTimeout, monotonicNow, setInterval, setTimeout, wallNow } = require('./timers');
const { Lifetime, Notifier, asyncDispose, promised, sharedController, sleep, wait } = require('./wait');

/** @import { LockRequest } from './arguments' */
/** @import { Host } from './lock-hosts' */
/** @import { Limits } from './wait' */

/** The milliseconds that a shutdown or a departure from the cluster spends on leaving queues. */
const DRAIN_TIMEOUT = 1000;
/** The part of the TTL that the holder relies on. The rest allows for clock drift and late timers. */
const USABLE = 0.9;
const RENEWALS_PER_TTL = 4;
/** The part of the TTL after which a renewal times out, and so shows whether it is committed. */
const RENEWAL_TIMEOUT = 0.6;
/**
 * That is too late to survive the loss of one renewal, as with its leader. So a renewal that takes the
 * first of these parts of the TTL is repeated, with the second as the timeout.
 */
const SLOW_RENEWAL = 0.1;
const REPETITION_TIMEOUT = 0.2;
const RETRY_DELAY = 50;
const TRANSIENT = ['ENOTLEADER', 'ELEADERSHIPLOST', 'ETIMEOUT', 'EDISCONNECTED', 'EBUSY', 'ENOTREPLAYED', 'ESESSIONEXPIRED'];

/** Returns a function that gives the milliseconds since this call. */
const stopwatch = () => {
  const [monotonic, wall] = [monotonicNow(), wallNow()];
  // The monotonic clock may stop while the machine is suspended, and the wall clock may be set back.
  return () => Math.max(monotonicNow() - monotonic, wallNow() - wall);
};

/** One `lock` call's place in the table, as a waiter and then as the holder. */
class Claim {
  owner = randomUUID();
  /** Whether the latest request found another holder. */
  isBlocked = false;
  #requests = 0;
  /** Settles after the latest `acquire`, with whether the table may contain this claim. */
  #mayExist = Promise.resolve(false);
  #locks;

  /**
   * @param {Locks} locks
   * @param {string} name
   * @param {number} ttl
   */
  constructor(locks, name, ttl) {
    this.#locks = locks;
    this.host = locks.host;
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
    const sent = this.host.submit({ op, name, owner, ttl, token, request: ++this.#requests }, timeout);
    if (op === 'acquire') {
      const before = this.#mayExist;
      this.#mayExist = sent.then(() => true, (error) => error.outcome !== 'not applied' || before);
    }
    return sent;
  }

  /** Frees the lock or leaves the queue. If that fails, the claim expires by itself. */
  withdraw() {
    return this.#locks.trackWithdrawal(this.#release());
  }

  async #release() {
    // The release must not overtake a request that is in flight.
    if (!(await this.#mayExist)) return;
    const { lifetime } = this.#locks;
    const elapsed = stopwatch();
    const limit = Math.min(this.host.commandTimeout, this.ttl);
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
  /** The index of the grant, by which the table knows the lock. */
  #grantedAt;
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
   * @param {{ token: number, fencingToken?: number, age: () => number }} grant
   */
  constructor(claim, { token, fencingToken, age }) {
    this.#claim = claim;
    this.#grantedAt = token;
    this.#age = age;
    this.name = claim.name;
    this.token = fencingToken ?? token;
    this.signal = this.#checkedSignal();
    this.#renewals = setInterval(() => this.#renew(), claim.ttl / RENEWALS_PER_TTL);
    this.#unsubscribe = claim.host.lifetime.subscribe(() => this.#lose(claim.host.lifetime.error().message));
    this.#watchDeadline();
  }

  /** Aborts `signal`, then frees the lock. Never rejects. */
  release() {
    if (this.#released) return this.#released;
    const isLost = this.#checkDeadline() <= 0;
    // This sends nothing before the next microtask, so the signal aborts first.
    const withdrawal = this.#claim.withdraw();
    // A lost lock expires by itself, and the cluster may be unreachable, so the caller does not wait.
    this.#released = isLost ? Promise.resolve() : withdrawal;
    this.#end(failure(`the lock ${JSON.stringify(this.name)} was released`, 'ABORT_ERR', { name: 'AbortError' }));
    return this.#released;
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
    const { ttl } = this.#claim;
    const repetition = setTimeout(() => this.#renewWithin(ttl * REPETITION_TIMEOUT), ttl * SLOW_RENEWAL);
    await this.#renewWithin(ttl * RENEWAL_TIMEOUT);
    clearTimeout(repetition);
  }

  /** @param {number} timeout */
  async #renewWithin(timeout) {
    if (this.#checkDeadline() <= 0) return;
    const age = stopwatch();
    const result = await this.#claim.send('renew', timeout, this.#grantedAt).catch((error) => {
      const isCommitted = error.code === 'ETIMEOUT' && error.outcome === 'applied';
      return isCommitted && this.#checkDeadline() > 0 ? { token: this.#grantedAt } : undefined;
    });
    if (result === null) this.#lose('it has expired');
    else if (result?.token === this.#grantedAt && age() < this.#age()) this.#age = age;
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
 * Repeats a request until the cluster answers it.
 * @template T
 * @param {Claim} claim
 * @param {(timeout: number) => Promise<T>} request
 * @param {Limits} limits
 */
const retry = async (claim, request, limits) => {
  for (;;) {
    const age = stopwatch();
    try {
      return { result: await wait(promised(() => request(Math.min(claim.host.commandTimeout, claim.ttl / 2))), limits), age };
    } catch (error) {
      const { code } = /** @type {any} */ (error);
      if (!TRANSIENT.includes(code)) throw error;
      claim.isBlocked = false;
      if (code !== 'ETIMEOUT') await sleep(RETRY_DELAY, limits);
    }
  }
};

/**
 * Joins the lock's queue, and repeats that request to stay in it. The host says when the lock was
 * granted. The next request then confirms it and starts the holder's clock.
 *
 * A caller that does not wait reads the table first. It has no operation of its own, because members
 * of an earlier release would apply that differently.
 * @param {Claim} claim
 * @param {boolean} waits
 * @param {Limits} limits
 */
const contend = async (claim, waits, limits) => {
  const { host, name, owner, ttl } = claim;
  if (!waits || host.mustProbe) {
    const { result: holder } = await retry(claim, (timeout) => host.ownerOf(name, timeout), limits);
    if (holder !== null && !waits) return null;
  }
  for (;;) {
    const { result, age } = await retry(claim, (timeout) => claim.send('acquire', timeout), limits);
    claim.isBlocked = Boolean(result?.queuedAt);
    if (claim.isBlocked) {
      if (!waits) return claim.withdraw().then(() => null);
      await wait(host.granted(name, owner, result.queuedAt), { ...limits, timeout: ttl / RENEWALS_PER_TTL }).catch((error) => {
        if (error.code !== 'ETIMEOUT') throw error;
      });
    } else if (!result?.token) {
      throw failure('the leader has no locks: set the option locks: true on every member', 'EUNSUPPORTED');
    } else if (age() < ttl / 2) {
      return { token: result.token, fencingToken: result.fencingToken, age };
    }
  }
};

/**
 * One try of a `lock` or `tryLock` call. A departure from the cluster interrupts it.
 * @typedef {{ claim: Claim, controller: AbortController }} Attempt
 */

/** The lock calls of one node or client. */
class Locks {
  /** Outlasts the host's lifetime by the drain. */
  lifetime = new Lifetime();
  /** @type {Set<Promise<unknown>>} The acquisitions and withdrawals in flight. */
  #pending = new Set();
  /** @type {Set<Promise<void>>} The withdrawals among them. */
  #withdrawals = new Set();
  /** @type {Set<Attempt>} */
  #attempts = new Set();
  /** The calls of `withoutWaiters` in progress. */
  #pauses = 0;
  /** The calls of `withWaiters` that override those. */
  #overrides = 0;
  #resumed = new Notifier();

  /** @param {Host} host */
  constructor(host) {
    this.host = host;
  }

  /** @param {LockRequest} request */
  lock({ name, ttl, ...limits }) {
    return this.track(this.#acquire(name, ttl, true, limits));
  }

  /** @param {LockRequest} request */
  tryLock({ name, ttl, signal, timeout = this.host.commandTimeout }) {
    return this.track(this.#acquire(name, ttl, false, { signal, timeout }));
  }

  /**
   * Makes `drain` wait for this work.
   * @template T
   * @param {Promise<T>} work
   */
  track(work) {
    this.#pending.add(work);
    return work.finally(() => this.#pending.delete(work));
  }

  /**
   * Makes `drain` and `withoutWaiters` wait for this withdrawal.
   * @param {Promise<void>} withdrawal
   */
  trackWithdrawal(withdrawal) {
    this.#withdrawals.add(withdrawal);
    return this.track(withdrawal).finally(() => this.#withdrawals.delete(withdrawal));
  }

  /**
   * Gives the waiters that a shutdown rejects time to leave their queues.
   * @param {() => void} done Called at once if there are none.
   */
  async drain(done) {
    const settle = async () => {
      while (this.#pending.size > 0) await Promise.allSettled(this.#pending);
    };
    if (this.#pending.size > 0) await wait(promised(settle), { timeout: DRAIN_TIMEOUT }).catch(() => {});
    this.lifetime.end();
    done();
  }

  /**
   * Takes all waiters out of their queues, and then runs `action`. The waiters that remain afterwards
   * join the queues again, at the end.
   * @param {() => Promise<void>} action
   */
  async withoutWaiters(action) {
    this.#pauses++;
    try {
      for (const { claim, controller } of this.#attempts) {
        controller.abort();
        claim.withdraw();
      }
      // This includes a waiter that has just given up, and a holder that has just released.
      const withdrawals = [...this.#withdrawals];
      if (withdrawals.length > 0) await wait(promised(() => Promise.all(withdrawals)), { timeout: DRAIN_TIMEOUT }).catch(() => {});
      await action();
    } finally {
      this.#pauses--;
      this.#resumed.notify();
    }
  }

  /**
   * If the waiters are paused, lets them into their queues until `until` resolves.
   * @param {() => Promise<unknown>} until Must not reject.
   */
  async withWaiters(until) {
    if (this.#pauses === 0) return;
    this.#overrides++;
    this.#resumed.notify();
    await until();
    this.#overrides--;
    if (this.#isPaused()) await this.withoutWaiters(async () => {});
  }

  #isPaused() {
    return this.#pauses > 0 && this.#overrides === 0;
  }

  /**
   * @param {string} name
   * @param {number} ttl
   * @param {boolean} waits
   * @param {Limits} limits
   */
  async #acquire(name, ttl, waits, limits) {
    const lifetime = this.host.membership;
    const giveUp = new AbortController();
    const newAttempt = () => ({ claim: new Claim(this, name, ttl), controller: new AbortController() });
    let attempt = newAttempt();
    const begin = async () => {
      for (;;) {
        while (this.#isPaused()) await this.#resumed.until(() => !this.#isPaused(), { signal: giveUp.signal });
        const grant = await this.#contend(attempt, waits);
        if (grant !== undefined || giveUp.signal.aborted) return grant ?? null;
        // A new owner, so that the withdrawal of the old claim cannot remove the new one.
        attempt = newAttempt();
      }
    };
    const subject = `the lock ${JSON.stringify(name)}`;
    const explain = () => (attempt.claim.isBlocked ? `${subject} is held` : `the cluster did not answer the request for ${subject}`);
    try {
      const grant = await wait(promised(begin), { ...limits, lifetime, explain });
      if (lifetime.ended) throw lifetime.error();
      return grant && new Lock(attempt.claim, grant);
    } catch (/** @type {any} */ error) {
      if (error.code === 'ETIMEOUT') error.held = attempt.claim.isBlocked;
      giveUp.abort();
      attempt.controller.abort();
      attempt.claim.withdraw();
      throw error;
    }
  }

  /**
   * Resolves with `undefined` if the attempt was interrupted.
   * @param {Attempt} attempt
   * @param {boolean} waits
   */
  async #contend(attempt, waits) {
    const { signal } = attempt.controller;
    const { membership } = this.host;
    this.#attempts.add(attempt);
    try {
      const grant = await contend(attempt.claim, waits, { signal });
      // The claim of an interrupted attempt is being withdrawn, so its grant is void.
      return signal.aborted ? undefined : grant;
    } catch (/** @type {any} */ error) {
      // A removal ends the requests in flight as a stop does. The caller must get the true cause.
      if (error.code === 'ESTOPPED') await membership.until(() => membership.ended, { signal }).catch(() => {});
      if (!signal.aborted) throw error;
      return undefined;
    } finally {
      this.#attempts.delete(attempt);
    }
  }
}

module.exports = Locks;
