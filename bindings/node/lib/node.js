'use strict';

const { EventEmitter } = require('node:events');
const { inherits } = require('node:util');

const { addressOptions, peerAddress } = require('./addresses');
const installApplicationApi = require('./application');
const checkArgument = require('./arguments');
const { showCallers } = require('./callers');
const bindContext = require('./context');
const { failure, judged } = require('./failure');
const { featureOptions } = require('./feature-options');
const { stopAfterRuns } = require('./leadership');
const readOptions = require('./options');
const { MILLISECONDS, check } = readOptions;
const Native = require('./native');
const Original = require('./original');
const toPath = require('./paths');
const { tell } = require('./provider');
const { exemptDuring, exemptFromStop } = require('./run-context');
const { Tls, hasTls, tlsOf } = require('./tls');
const { asyncDispose, wait } = require('./wait');
const watch = require('./watch');

// One node of a cluster, with and without `new`.
function Node(options) {
  if (!(this instanceof Node)) return new Node(options);
  EventEmitter.call(this);
  this.setMaxListeners(Infinity);
  this.options = readOptions(options);
  const native = Boolean(this.options.listen || this.options.dataDir);
  if (this.options.listen) Object.assign(this.options, addressOptions(this.options));
  if (native && hasTls(this.options) && !this.options.listen) {
    throw Object.assign(new TypeError('options.tls needs options.listen'), { code: 'EOPTIONS' });
  }
  const { features, warnings } = featureOptions(this.options, readOptions.NAMES);
  const tls = native && hasTls(this.options) ? new Tls(this.options) : undefined;
  const uuid = () => check('the result of options.uuid', 'string', this.options.uuid());
  this.id = this.options.id ?? uuid();
  // Nodes that turn away those of other clusters need a name that is the same for all.
  this.cluster = { id: this.options.cluster ?? (native ? 'skiff' : uuid()), options: this.options };
  if (!native && !this.options.transport && this.options.peers?.some((peer) => peer !== this.id)) {
    const message = 'No transport defined: options.peers needs options.listen or options.transport';
    throw Object.assign(new TypeError(message), { code: 'EOPTIONS' });
  }
  this.peers = [];
  this.loaded = false;
  this.state = { name: 'idle' };
  const end = () => this.engine.backend.lifetime.end(this.engine.broken);
  Object.defineProperty(this, 'end', { value: end });
  const engine = native ? new Native(this, features, tls) : new Original(this, features);
  Object.defineProperty(this, 'engine', { value: engine });
  Object.defineProperty(this, 'ended', { value: new Promise((resolve) => engine.backend.lifetime.subscribe(resolve)) });
  if (!native) for (const peer of this.options.peers ?? []) if (peer !== this.id) this.join(peer);
  if (!native && this.options.minElectionTimeout <= this.options.heartbeatInterval) {
    this.warn('minElectionTimeout is not above heartbeatInterval, so leadership will be unstable: raise it', 'EOPTIONS');
  }
  if (!native && hasTls(this.options)) this.warn('options.tls is ignored: it needs listen', 'EOPTIONS');
  for (const message of warnings) this.warn(message, 'EOPTIONS');
}

inherits(Node, EventEmitter);
installApplicationApi(Node.prototype);

Object.defineProperty(Node.prototype, 'leader', {
  get() {
    return this.halted ? undefined : this.engine.leader;
  },
});

Node.prototype.join = function join(peer) {
  if (typeof peer !== 'string') throw new Error('peer id must be string');
  if (!this.options.transport && !(this.engine instanceof Native)) throw new Error('No transport defined');
  if (this.engine.stopped) throw failure('the node has stopped', 'ESTOPPED');
  // Counted twice, a node would be a majority with itself.
  if (peer === this.id) return this.warn(`ignored join(${peer}): a node cannot join itself`, 'EJOINED');
  if (this.options.listen && peer !== this.options.listen) peer = peerAddress('join', peer);
  if (this.engine.hasJoined(peer)) {
    return this.warn(`ignored join(${peer}): the peer was already added`, 'EJOINED');
  }
  this.engine.join(peer);
};

Node.prototype.command = function command(value, options, done) {
  if (typeof options === 'function') [options, done] = [undefined, options];
  if (done === undefined) {
    return new Promise((resolve, reject) => {
      propose.call(this, value, options, (error, result) => (error ? reject(error) : resolve(result)));
    });
  }
  if (typeof done !== 'function') throw new TypeError('callback must be a function');
  propose.call(this, value, options, bindContext(done));
};

function propose(value, options, done) {
  const { signal, timeout } = options ?? {};
  let text;
  let limit;
  let key;
  let cancel;
  const aborted = () => {
    cancel();
    done(givenUp(signal, 'unknown'));
  };
  try {
    text = this.engine.backend.machine.encoder.encode(value);
    limit = check('timeout', MILLISECONDS, timeout ?? this.options.commandTimeout);
    key = checkArgument.commandKey(options);
    if (signal) checkArgument.signal(signal);
    if (signal?.aborted) throw givenUp(signal);
    signal?.addEventListener('abort', aborted, { once: true });
  } catch (error) {
    return done(judged(error, 'not applied'));
  }
  cancel = this.engine.command(text, limit, (error, result) => {
    signal?.removeEventListener('abort', aborted);
    // As the original: nothing at all if there is nothing to tell.
    if (error) tell(done, error);
    else if (result === undefined) tell(done);
    else tell(done, null, result);
  }, key);
}

const givenUp = ({ reason }, outcome) =>
  failure('the wait for the command was aborted', 'ABORT_ERR', { name: 'AbortError', cause: reason, outcome });

// What only a node with Skiff's own transport can do.
const ask = (node, method, ...args) =>
  new Promise((resolve, reject) => {
    if (!node.engine[method]) throw failure(`${method} needs the option listen or dataDir`, 'EUNSUPPORTED');
    node.engine[method](...args, (error, result) => (error ? reject(error) : resolve(result)));
  });

// Compares the states of all members. A member that differs from the majority stops.
Node.prototype.compare = function compare() {
  return ask(this, 'compare');
};

// Writes a snapshot with every acknowledged command to a new file.
Node.prototype.backup = async function backup(file) {
  return ask(this, 'backup', check('the backup file', 'string', toPath('the backup file', file)));
};

// How the node stands, in numbers.
Node.prototype.status = function status() {
  return ask(this, 'status');
};

// The node's metrics, in Prometheus's text format.
Node.prototype.metrics = function metrics() {
  const text = this.engine.metrics?.();
  if (typeof text !== 'string') throw failure('metrics needs the option metrics: true, and listen or dataDir', 'EUNSUPPORTED');
  return text;
};

// Has this node removed from the cluster. The others go on without it.
Node.prototype.leave = function leave() {
  return exemptDuring(this.id, () => ask(this, 'leave'));
};

// Reads the TLS directory now. If that fails, the previous credentials stay in effect.
Node.prototype.reloadTls = async function reloadTls() {
  tlsOf(this).reload();
};

// Replaces credentials that were given in memory. If that fails, the previous ones stay in effect.
Node.prototype.replaceTls = async function replaceTls(credentials) {
  tlsOf(this).replace(credentials);
};

Node.prototype.currentTerm = function currentTerm() {
  return this.engine.term;
};

Node.prototype.onceLoaded = function onceLoaded(done) {
  if (this.loaded) done();
  else this.once('loaded', bindContext(checkArgument.callable('callback', done)));
};

// Resolves once this node knows who leads.
Node.prototype.ready = async function ready(limits) {
  const explain = () => this.engine.obstacles?.reasons.join('; ') || 'no leader is known yet';
  const start = (done) => {
    const look = () => {
      if (this.engine.broken) done(this.engine.broken);
      else if (this.engine.stopped) done(failure('the node has stopped', 'ESTOPPED'));
      else if (this.engine.removal) done(this.engine.backend.membership.error());
      else if (this.leader) done();
    };
    this.on('new leader', look);
    const unsubscribe = this.engine.backend.lifetime.subscribe(look);
    look();
    return () => {
      this.off('new leader', look);
      unsubscribe();
    };
  };
  return this.engine.backend.observers.during(wait(start, { ...checkArgument.limits(limits), explain }));
};

// The events of this node, for `for await`.
Node.prototype.watch = function () {
  return watch(this, this.ended);
};

Node.prototype.stop = function stop(done) {
  if (done === undefined) return new Promise((resolve) => this.stop(resolve));
  if (typeof done !== 'function') throw new TypeError('callback must be a function');
  // Also for a repeated call: a run may await a stop that is already waiting for the run.
  exemptFromStop(this);
  this.engine.backend.observers.notice();
  if (!this.ending) {
    // This is set first, because a listener may call `stop` again.
    let stopped;
    this.ending = new Promise((resolve) => (stopped = resolve));
    stopAfterRuns(this.engine.backend, () => {
      this.engine.stop(stopped);
      this.end();
      this.enterStopped(this.state.name === 'leader');
    });
  }
  this.ending.then(() => done());
};

// Resolves once `stop` has completed. Rejects as soon as the node fails, with that failure.
Node.prototype.stopped = async function stopped() {
  this.engine.backend.observers.notice();
  await this.ended;
  if (!this.engine.broken) await this.ending;
  // The node may also fail during its shutdown. With providers, a fatal error stops it.
  const error = this.engine.broken ?? this.engine.fatal;
  if (error) throw error;
};

// Enters the final state, once. With `announce`, emits the events of a state change.
Node.prototype.enterStopped = function enterStopped(announce) {
  if (this.halted) return;
  const { leader } = this;
  Object.defineProperty(this, 'halted', { value: true });
  this.engine.backend.leadership.set(undefined);
  if (announce) this.tell('state', 'stopped', this);
  this.state = { name: 'stopped' };
  if (announce) this.tell('stopped', this);
  if (announce && leader) this.tell('new leader', undefined);
};

Node.prototype[asyncDispose] = function () {
  return this.stop();
};

// As `emit`, but no listener can keep the node from going on.
Node.prototype.tell = function (...event) {
  tell(() => this.emit(...event));
};

// An error that nobody listens for is a warning. `Observers` decides whether a failure also ends the process.
Node.prototype.report = function report(error) {
  if (this.listenerCount('error') > 0) this.tell('error', error);
  else this.warn(error?.message ?? String(error), error?.code);
};

// Each is said once.
Node.prototype.warn = function warn(message, code) {
  this.warned ??= new Set();
  if (this.warned.has(message)) return;
  this.warned.add(message);
  process.emitWarning(`node ${this.id ?? `in ${this.options.dataDir}`}: ${message}`, { type: 'SkiffWarning', code });
};

showCallers(Node.prototype, ['command', 'compare', 'backup', 'status', 'leave', 'ready', 'stopped', 'reloadTls', 'replaceTls']);

module.exports = Node;
