'use strict';

const { NO_INSTANCE, START } = require('./cursor');
const { failure } = require('./failure');
const { Leadership } = require('./leadership');
const Membership = require('./membership');
const Observers = require('./observers');
const { Responses } = require('./results');
const StateMachine = require('./state-machine');
const { STALL_TIMEOUT } = require('./stuck-run');
const { Lifetime, Progress, wait } = require('./wait');

/** @import { Backend } from './application' */
/** @import { Start } from './wait' */

/** The addon's default of `changeTimeout`, in milliseconds. */
const CHANGE_TIMEOUT = 30_000;

/** Closes the addon's side of a session or feed that was dropped without being ended. */
const forgotten = new FinalizationRegistry((/** @type {() => void} */ close) => close());

/**
 * The backend of a node in built-in mode.
 * @implements {Backend}
 */
class NativeBackend {
  lifetime = new Lifetime();
  membership = new Membership(this.lifetime);
  progress = new Progress();
  leadership = new Leadership();
  isLearner = true;
  /** @type {number | undefined} The index at which the replay ends, while it lasts. */
  replayEnd;
  #engine;
  #handles = 0;
  #watchesLeadership = false;
  #stuckRuns = 0;
  /** @type {number | undefined} The addon's view, which can be ahead of the node's events. */
  #token;

  /**
   * @param {any} engine
   * @param {import('./feature-options').Features} features
   */
  constructor(engine, features) {
    this.#engine = engine;
    this.node = engine.node;
    this.observers = new Observers(this.node);
    this.machine = new StateMachine(this.node.options, features, this.node);
    this.responses = new Responses(this.progress, this.lifetime, (message, code) => this.node.warn(message, code));
  }

  role() {
    const { name } = this.node.state;
    return name === 'follower' && this.isLearner ? 'learner' : name;
  }

  /** @returns {string | undefined} */
  leaderAddress() {
    const { id, address, leader, peers } = this.node;
    return leader === id ? address : peers.find((/** @type {{ name?: string }} */ peer) => leader && peer.name === leader)?.address;
  }

  watchLeadership() {
    if (this.#watchesLeadership) return;
    this.#watchesLeadership = true;
    this.#call({ do: 'open', handle: ++this.#handles, what: 'leadership' })(() => {});
  }

  /** @param {number | undefined} token */
  lead(token) {
    this.#token = token;
    this.roleChanged(this.node.state.name);
  }

  /**
   * Aborts the runs before a planned change of leader. The addon limits its wait for the ticket.
   * @param {number} ticket
   */
  async endRuns(ticket) {
    const token = this.#token;
    this.lead(undefined);
    const { leadership, lifetime } = this;
    if (leadership.hasRuns(token)) {
      // `depart` pauses the lock waiters, but a run may need a lock to finish. They get half of the
      // addon's wait, so that they are out of their queues again before the removal.
      const { stallTimeout, changeTimeout } = this.node.options;
      const limit = Math.min(stallTimeout || STALL_TIMEOUT, (changeTimeout ?? CHANGE_TIMEOUT) / 2);
      await this.#engine.locks?.withWaiters(() => leadership.settled(token, { lifetime, timeout: limit / 2 }));
    }
    await leadership.settled(token, { lifetime });
    this.#call({ do: 'runsEnded', ticket })(() => {});
  }

  /** @param {string} state */
  roleChanged(state) {
    const isCurrent = state === 'leader' && (this.#token ?? -1) >= this.#engine.term;
    this.leadership.set(isCurrent ? this.#token : undefined);
  }

  /** @param {number} token */
  async leads(token) {
    const status = await wait(this.#call({ do: 'status' })).catch(() => undefined);
    return status?.state === 'leader' && status.term === token;
  }

  /** @param {number} term */
  async resign(term) {
    await wait(this.#call({ do: 'resign', term })).catch(() => {});
  }

  /** @type {Backend['countStuckRuns']} */
  countStuckRuns(change) {
    this.#stuckRuns += change;
    this.#call({ do: 'setTaskStuck', value: this.#stuckRuns > 0 })(() => {});
  }

  /** @type {Backend['barrier']} */
  barrier(consistency, timeout) {
    const awaitsIndex = typeof consistency === 'object' && 'atLeast' in consistency && consistency.atLeast > this.progress.index;
    /** @type {Start<void>} */
    const read = (done) =>
      this.#call({ do: 'read', consistency, timeout })((error, applied) => {
        // The log also has entries without a command, which JavaScript does not see.
        if (!error) this.progress.advance(applied);
        // Such a read needs no leader, so this refusal means that the node is excluded. The event with
        // the cause follows.
        if (awaitsIndex && /** @type {any} */ (error)?.code === 'ENOTLEADER') return;
        done(error);
      });
    return awaitsIndex ? this.#whileMember(read) : read;
  }

  /** @param {() => unknown} look */
  look(look) {
    return this.#engine.machine.lock.read(look);
  }

  replayed() {
    return wait(this.#call({ do: 'replayed' }));
  }

  replayProgress() {
    const { index } = this.progress;
    if (this.replayEnd === undefined || !this.node.leader || index >= this.replayEnd) return undefined;
    return `the node is replaying its log, at index ${index} of ${this.replayEnd}`;
  }

  /** @param {Error & { code?: string }} error */
  explainTimeout(error) {
    const progress = ['ETIMEOUT', 'ENOTREPLAYED', 'EUNAVAILABLE'].includes(error.code ?? '') && this.replayProgress();
    if (!progress) return error;
    const problem = error.code === 'ETIMEOUT' ? error.message : 'the request timed out';
    const message = `${problem}; ${progress}: await node.replayed() before the first request`;
    // A process that ends with this error prints only the stack.
    error.stack = error.stack?.replace(error.message, () => message);
    return Object.assign(error, { message });
  }

  cursor() {
    const instance = this.#engine.core.instance() ?? NO_INSTANCE;
    if (instance !== NO_INSTANCE) return `${instance}:${this.progress.index}`;
    // Index 1 is the initial state.
    if (this.progress.index <= 1) return START;
    throw failure('the node is still starting: take the cursor inside read', 'ENOTREPLAYED');
  }

  /** @type {Backend['holds']} */
  holds(method, request) {
    return wait(this.#whileMember(this.#call({ do: method, ...request })));
  }

  /** @type {Backend['openFeed']} */
  openFeed(from) {
    const handle = ++this.#handles;
    let isOpen = false;
    /** @type {import('./application').FeedSource} */
    const source = {
      next: (done) => {
        const request = isOpen ? { do: 'step', handle, step: 'next' } : { do: 'open', handle, what: { feed: from } };
        isOpen = true;
        return this.#call(request)(done);
      },
      close: () => {
        forgotten.unregister(source);
        this.#close(handle);
      },
    };
    this.#closeWith(source, handle);
    return source;
  }

  /** @type {Backend['openRelay']} */
  openRelay(name, maxItems) {
    const handle = ++this.#handles;
    // A graceful stop waits for the batch in progress, so its result must still get through.
    const send = (/** @type {object} */ request) => wait((done) => this.#engine.call(request, done, true));
    return {
      first: () => send({ do: 'open', handle, what: { relay: { name, maxItems } } }),
      next: (failed) => send({ do: 'step', handle, step: failed === undefined ? 'next' : { failed } }),
      close: () => this.#close(handle),
    };
  }

  async openSession() {
    const handle = ++this.#handles;
    try {
      await wait(this.#call({ do: 'open', handle, what: 'session' }));
    } catch (error) {
      this.#close(handle);
      throw error;
    }
    /** @param {unknown} step */
    const send = (step) => this.#call({ do: 'step', handle, step });
    /** @param {unknown} step */
    const run = (step) => wait((done) => this.responses.request(send(step), done));
    /** @type {import('./application').SessionChannel} */
    const channel = {
      // `finally` keeps the channel, and so the handle, alive while a command is in flight.
      command: (command) => run({ command }).finally(() => channel),
      retry: () => run('retry').finally(() => channel),
      end: () =>
        wait(send('end')).finally(() => {
          forgotten.unregister(channel);
          this.#close(handle);
        }),
    };
    this.#closeWith(channel, handle);
    return channel;
  }

  /** @type {Backend['admin']} */
  admin(method, request) {
    const removesItself = method === 'remove' && 'name' in request && request.name === this.node.id;
    return removesItself ? this.depart(request) : this.#administer(request);
  }

  /** @param {object} request */
  async #administer(request) {
    try {
      return await wait(this.#call(request));
    } catch (/** @type {any} */ error) {
      this.leadership.refusals.add(error);
      throw error;
    }
  }

  /**
   * Sends a request that removes this node. A removed node can send no command, so its lock waiters
   * leave their queues first.
   * @param {object} request
   */
  async depart(request) {
    const send = async () => {
      this.membership.departures++;
      try {
        await this.#administer(request);
        // The response can precede the addon's report of the removal.
        this.#engine.removed();
      } finally {
        this.membership.departures--;
      }
    };
    const { locks } = this.#engine;
    await (locks ? locks.withoutWaiters(send) : send());
  }

  /**
   * @param {object} request
   * @returns {Start<any>}
   */
  #call(request) {
    return (done) => this.#engine.call(request, done);
  }

  /**
   * Fails an operation once the node is removed or superseded.
   * @template T
   * @param {Start<T>} start
   * @returns {Start<T>}
   */
  #whileMember(start) {
    return (done) => {
      const { membership } = this;
      const checkMembership = () => {
        if (membership.ended && !this.lifetime.ended) done(membership.error());
      };
      const cancel = start(done);
      const unsubscribe = membership.subscribe(checkMembership);
      checkMembership();
      return () => {
        cancel?.();
        unsubscribe();
      };
    };
  }

  /**
   * A separate method, so that the callback shares no scope with the references to `owner`.
   * @param {object} owner
   * @param {number} handle
   */
  #closeWith(owner, handle) {
    forgotten.register(owner, this.#close.bind(this, handle), owner);
  }

  /** @param {number} handle */
  #close(handle) {
    this.#call({ do: 'close', handle })(() => {});
  }
}

module.exports = NativeBackend;
