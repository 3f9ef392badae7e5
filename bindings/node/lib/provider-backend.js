'use strict';

const { failure } = require('./failure');
const { Leadership } = require('./leadership');
const LocalFeed = require('./local-feed');
const LocalTimer = require('./local-timer');
const Membership = require('./membership');
const Observers = require('./observers');
const StateLock = require('./state-lock');
const StateMachine = require('./state-machine');
const submit = require('./submit');
const { Lifetime, MAX_DELAY, Notifier, Progress, promised } = require('./wait');

/** @import { Backend } from './application' */

/**
 * @param {string} what
 * @param {string} provider
 */
const unsupported = (what, provider) =>
  failure(`${what} does not work with a custom ${provider}: use the option listen or dataDir instead`, 'EUNSUPPORTED');

/**
 * The backend of a node that uses the 2014 protocol. That protocol has no log time, and a leader
 * does not learn that it has lost its quorum, so most features need a node without a transport.
 * @implements {Backend}
 */
class ProviderBackend {
  lifetime = new Lifetime();
  membership = new Membership(this.lifetime);
  progress = new Progress();
  leadership = new Leadership();
  #engine;
  #features;
  #feed;
  #stateLock;
  #timer;
  /** Notifies when the role changes or a batch is applied. */
  #changed = new Notifier();
  /** The length of the saved log, once it is loaded. */
  #savedLength = Infinity;
  /** The node's only term as leader: without peers, nothing ends it. */
  #term = 0;
  /** @type {number | undefined} The log time of the batch being applied, which its entries share. */
  #batchTime;

  /**
   * @param {any} engine
   * @param {import('./feature-options').Features} features
   */
  constructor(engine, features) {
    const { node } = engine;
    this.#engine = engine;
    this.#features = features;
    this.node = node;
    this.observers = new Observers(node);
    this.isStandalone = !node.options.transport && !node.options.persistence;
    this.machine = new StateMachine(node.options, features, node);
    this.#feed = new LocalFeed((from, through) => engine.core.history(from, through), this.progress, this.machine.items);
    this.#stateLock = StateLock.of(node.options.commandTimeout, (message, code) => node.warn(message, code));
    if (features.timer || features.locks) {
      const propose = (/** @type {string} */ text) => submit(engine, text, MAX_DELAY);
      this.#timer = new LocalTimer(() => engine.core.time(), propose, (error) => node.report(error));
    }
    this.lifetime.subscribe(() => {
      this.#stateLock.close();
      this.#timer?.close();
    });
  }

  /**
   * Applies an entry of a node without a `persistence`.
   * @param {{ command: unknown, term: number }} entry
   * @param {number} index
   * @returns {unknown}
   */
  apply({ command, term }, index) {
    if (this.isStandalone) this.#batchTime ??= this.#engine.core.timeAt(index);
    const context = this.#batchTime === undefined ? new TimelessContext(term) : { term, time: this.#batchTime };
    const reads = this.#stateLock.beginWrite();
    return reads ? reads.then(() => this.machine.apply(command, index, context)) : this.machine.apply(command, index, context);
  }

  /** @param {number} index The entry that was just applied. */
  applied(index) {
    this.progress.advance(index);
    this.#stateLock.endWrite();
  }

  /**
   * @param {number} applied
   * @param {number} length
   */
  loaded(applied, length) {
    this.#savedLength = length;
    this.progress.advance(applied);
  }

  /** Called after each change of role and each applied batch. */
  update() {
    this.#batchTime = undefined;
    if (this.node.options.transport || this.lifetime.ended) return;
    if (this.node.state.name === 'leader') this.#term = this.#engine.term;
    if (this.#term && this.progress.index >= this.#savedLength) this.leadership.set(this.#term);
    if (this.#term) this.#timer?.set(this.machine.timer());
    this.#changed.notify();
  }

  role() {
    return this.node.state.name;
  }

  watchLeadership() {
    this.#refuse('whileLeader', 'transport');
  }

  async leads() {
    return !this.lifetime.ended;
  }

  /** A node without peers has no successor. */
  async resign() {}

  /** No other node could run the task. */
  countStuckRuns() {}

  /** Called for each command and read, which must not wait for the code that makes them. */
  requested() {
    this.#stateLock.releaseCurrentRead();
    this.machine.applyWatch.requested();
  }

  /** @type {Backend['barrier']} */
  barrier(consistency, timeout) {
    this.#refuse('read', 'persistence');
    const atLeast = typeof consistency === 'object' && 'atLeast' in consistency ? consistency.atLeast : undefined;
    if (consistency !== 'local' && atLeast === undefined) this.#refuse("a read other than 'local' or { atLeast }", 'transport');
    if (consistency === 'lease' && !this.#features.leaseReads) {
      throw failure('a lease read needs the option leaseReads: { maxDrift }', 'EUNSUPPORTED');
    }
    this.requested();
    // A node without peers acknowledges a command only after it has applied it.
    const { progress, lifetime } = this;
    const explain = () => `the node has applied index ${progress.index}, not ${atLeast}`;
    return (done) => {
      const cancel = new AbortController();
      const limits = { timeout, lifetime, explain, signal: cancel.signal };
      promised(() => progress.until(() => progress.index >= (atLeast ?? 0), limits))(done);
      return () => cancel.abort();
    };
  }

  /** @param {() => unknown} look */
  look(look) {
    return this.#stateLock.read(look);
  }

  replayed() {
    this.#refuse('replayed', 'transport');
    // As with `listen`, the node then has a leader, and so takes commands.
    return this.#changed.until(() => this.#term && this.progress.index >= this.#savedLength, { lifetime: this.lifetime });
  }

  /** @type {Backend['openFeed']} */
  openFeed(from) {
    this.#refuse('feed', 'transport', 'persistence');
    return this.#feed.open(from);
  }

  cursor() {
    this.#refuse('cursor', 'transport', 'persistence');
    return this.#feed.cursor();
  }

  /** @type {Backend['holds']} */
  async holds(method, request) {
    this.#refuse(method, 'transport', 'persistence');
    if (this.lifetime.ended) throw this.lifetime.error();
    return this.#feed[method](request);
  }

  /** @type {Backend['openRelay']} */
  openRelay() {
    throw failure('relay needs the option listen or dataDir', 'EUNSUPPORTED');
  }

  /** A local command has no timeout of its own, so its outcome is unknown only if the node stops. */
  async openSession() {
    this.#refuse('session', 'transport', 'persistence');
    await this.#changed.until(() => this.#term, { lifetime: this.lifetime });
    return {
      command: async (/** @type {string} */ text) => (await submit(this.#engine, text, MAX_DELAY)).result,
      retry: () => Promise.reject(this.lifetime.error('unknown')),
      end: async () => {},
    };
  }

  /** @type {Backend['admin']} */
  admin(method) {
    throw failure(`${method} needs the option listen or dataDir`, 'EUNSUPPORTED');
  }

  /**
   * @param {string} what
   * @param {...('transport' | 'persistence')} providers The providers that rule it out.
   */
  #refuse(what, ...providers) {
    const provider = providers.find((name) => this.node.options[name]);
    if (provider) throw unsupported(what, provider);
  }
}

/** The context of a command in the 2014 protocol. */
class TimelessContext {
  /** @param {number} term */
  constructor(term) {
    this.term = term;
  }

  /** @returns {number} */
  get time() {
    throw unsupported('the log time', 'transport');
  }
}

module.exports = ProviderBackend;
