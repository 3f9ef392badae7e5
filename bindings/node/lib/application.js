'use strict';

// The methods of a node that applications build on. They validate their arguments and then use the
// node's backend, which hides the differences between built-in mode and the 2014 protocol.

const adminMethods = require('./admin');
const check = require('./arguments');
const { showCallers } = require('./callers');
const cursors = require('./cursor');
const { explainFields } = require('./explain');
const { failure, judged } = require('./failure');
const { changes, feed } = require('./feed');
const { whileLeader } = require('./leadership');
const Locks = require('./lock');
const { memberHost } = require('./lock-hosts');
const relay = require('./relay');
const { indexed } = require('./results');
const run = require('./run');
const Session = require('./session');
const submit = require('./submit');
const { promised, wait } = require('./wait');

/** @import { Lifetime, Progress } from './wait' */

/**
 * @typedef {{
 *   type: 'command', command: any, index: number, term: number, time: number,
 *   cursor: string | null, emitted: import('./items').Item[]
 * } | { type: 'progress', cursor: string } | { type: 'skipped' }} FeedItem
 */

/**
 * @typedef {object} FeedSource
 * @property {import('./wait').Start<FeedItem[] | undefined>} next Yields no batch once the node has stopped.
 *   Fails after the last command of a node that is excluded from its cluster.
 * @property {() => void} close
 */

/**
 * @typedef {object} SessionChannel
 * @property {(text: string) => Promise<unknown>} command
 * @property {() => Promise<unknown>} retry Resolves the latest command's unknown outcome.
 * @property {() => Promise<void>} end
 */

/**
 * A method that cannot work in the node's mode throws `EUNSUPPORTED`.
 * @typedef {object} Backend
 * @property {any} node
 * @property {Lifetime} lifetime
 * @property {import('./membership')} membership
 * @property {Progress} progress
 * @property {import('./leadership').Leadership} leadership
 * @property {import('./state-machine')} machine
 * @property {() => string} role
 * @property {() => void} watchLeadership Keeps `leadership` current from now on.
 * @property {(token: number) => Promise<boolean>} leads Whether the node still leads in this term.
 * @property {(token: number) => Promise<void>} resign Transfers leadership after a task has failed.
 * @property {(change: 1 | -1) => void} countStuckRuns A node with a stuck leader task is unavailable.
 * @property {(consistency: check.Consistency, timeout: number) => import('./wait').Start<void>} barrier
 * @property {(look: () => unknown) => Promise<unknown>} look Runs a function between two commands.
 * @property {() => Promise<void>} replayed
 * @property {import('./observers')} observers
 * @property {() => string | undefined} [replayProgress] Describes a replay that has a leader.
 * @property {(from: number | string) => FeedSource} openFeed Takes an index or a cursor.
 * @property {(name: string, maxItems: number) => import('./relay').RelaySource} openRelay
 * @property {() => string} cursor
 * @property {(method: 'holdFeed' | 'releaseFeed' | 'feedHolds', request?: any) => Promise<any>} holds
 * @property {() => Promise<SessionChannel>} openSession
 * @property {(method: string, request: object) => Promise<any>} admin
 */

/**
 * @typedef {object} Self
 * @property {import('./submit').Engine & { backend: Backend, removal?: Error, locks?: Locks }} engine
 * @property {{ commandTimeout: number }} options
 */

/** @param {Self} node */
const locksOf = (node) => {
  const table = node.engine.backend.machine.locks;
  if (!table) throw failure('lock needs the option locks: true on every member, and no custom providers', 'EUNSUPPORTED');
  return (node.engine.locks ??= new Locks(memberHost(node, table)));
};

/** @type {Record<string, (this: Self, ...args: any[]) => unknown>} */
const methods = {
  ...adminMethods((/** @type {Self} */ node, method, request) => node.engine.backend.admin(method, request)),

  async snapshot() {
    return this.engine.backend.admin('snapshot', { do: 'snapshot' });
  },

  async setPriority(priority) {
    await this.engine.backend.admin('setPriority', { do: 'setPriority', priority: check.integer('priority', priority, 0, 2 ** 32 - 1) });
  },

  async setLastResort(value) {
    await this.engine.backend.admin('setLastResort', { do: 'setLastResort', value: check.boolean('lastResort', value) });
  },

  async setAvailable(value) {
    await this.engine.backend.admin('setAvailable', { do: 'setAvailable', value: check.boolean('available', value) });
  },

  async commandIndexed(command, options) {
    let limits, text;
    try {
      limits = check.commandOptions(options);
      text = this.engine.backend.machine.encoder.encode(command);
    } catch (error) {
      throw judged(error, 'not applied');
    }
    const { signal, key, timeout = this.options.commandTimeout } = limits;
    return indexed(await submit(this.engine, text, timeout, signal, key));
  },

  async read(look, options) {
    const { backend } = this.engine;
    const hasLook = look !== undefined && look !== null;
    if (hasLook) check.callable('the first argument of read', look);
    const { consistency, signal, timeout } = check.options(options, ['consistency', 'signal', 'timeout']);
    await wait(backend.barrier(check.consistency(consistency), timeout ?? this.options.commandTimeout), { signal });
    return hasLook ? backend.look(look) : undefined;
  },

  async replayed(options) {
    const { backend } = this.engine;
    const explain = () => backend.replayProgress?.() ?? 'the state is not current yet, which needs a leader: see waiting_for and unready in status()';
    const limits = { ...check.limits(options), lifetime: backend.membership, explain };
    await backend.observers.during(wait(promised(() => backend.replayed()), limits));
  },

  async readiness(options) {
    const { signal, timeout = this.options.commandTimeout } = check.limits(options);
    const probe = () => this.engine.backend.admin('readiness', { do: 'readiness', timeout });
    return explainFields(await wait(promised(probe), { signal }));
  },

  async run() {
    await run(this.engine.backend);
  },

  async relay(name, deliver) {
    const { backend } = this.engine;
    const deliverOne = /** @type {Function} */ (check.callable('deliver', deliver));
    const source = backend.openRelay(check.holdName(name), 1);
    await backend.observers.during(relay(backend, source, ([{ key, item }], context) => deliverOne(key, item, context)));
  },

  async relayBatches(name, maxItems, deliver) {
    const { backend } = this.engine;
    check.callable('deliver', deliver);
    const source = backend.openRelay(check.holdName(name), check.integer('maxItems', maxItems, 1));
    await backend.observers.during(relay(backend, source, deliver));
  },

  async whileLeader(task, options) {
    const { backend } = this.engine;
    const { signal } = check.options(options, ['signal']);
    return backend.observers.during(whileLeader(backend, check.callable('task', task), signal));
  },

  feed(from, options) {
    const { backend } = this.engine;
    const { signal } = check.options(options, ['signal']);
    return feed(backend, backend.openFeed(check.integer('from', from, 0)), signal);
  },

  feedFrom(cursor, options) {
    const { backend } = this.engine;
    const { signal } = check.options(options, ['signal']);
    return feed(backend, backend.openFeed(cursors.check(cursor)), signal);
  },

  cursor() {
    const { backend } = this.engine;
    if (backend.lifetime.ended) throw backend.lifetime.error();
    return backend.cursor();
  },

  async holdFeed(name, cursor) {
    await this.engine.backend.holds('holdFeed', { name: check.holdName(name), cursor: cursors.check(cursor) });
  },

  async releaseFeed(name) {
    await this.engine.backend.holds('releaseFeed', { name: check.holdName(name) });
  },

  async feedHolds() {
    return new Map(Object.entries(await this.engine.backend.holds('feedHolds')));
  },

  changes(options) {
    return changes(this.engine.backend, check.options(options, ['signal']).signal);
  },

  async session() {
    const { backend } = this.engine;
    return new Session(await backend.openSession(), backend.machine.encoder);
  },

  async lock(name, options) {
    const request = check.lockRequest(name, options);
    return locksOf(this).lock(request);
  },

  async tryLock(name, options) {
    const request = check.lockRequest(name, options);
    return locksOf(this).tryLock(request);
  },
};

/** @type {Record<string, (backend: Backend) => unknown>} */
const getters = {
  role: (backend) => (backend.lifetime.ended ? 'stopped' : backend.role()),
  applied: (backend) => backend.progress.index,
};

/**
 * Adds the methods and getters to the prototype of nodes.
 * @param {object} prototype
 */
const install = (prototype) => {
  Object.assign(prototype, methods);
  showCallers(prototype, Object.keys(methods));
  for (const [name, get] of Object.entries(getters)) {
    Object.defineProperty(prototype, name, {
      get() {
        return this.engine && get(this.engine.backend);
      },
      // A program for the 2014 library may keep a property of this name on its nodes.
      set(value) {
        Object.defineProperty(this, name, { value, configurable: true, enumerable: true, writable: true });
      },
    });
  }
};

module.exports = install;
