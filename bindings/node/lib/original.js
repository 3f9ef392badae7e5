'use strict';

const { Original: Core } = require('./addon');
const { encodeCommand, encodingOf } = require('./encoding');
const { failure, notLeader } = require('./failure');
const Jobs = require('./jobs');
const Machine = require('./machine');
const memory = require('./memory');
const Peer = require('./peer');
const { call, check, watched } = require('./provider');
const ProviderBackend = require('./provider-backend');
const { savedBatches, savedNumber, watchCallbacks } = require('./saved-state');
const { clearTimeout, monotonicNow, setImmediate, setTimeout } = require('./timers');
const spent = require('./turn');

// So many entries of a saved log are read at once.
const PIECE = 100;
// A timer that is so many milliseconds late was held up by something that held up what has arrived, too.
const LATE = 10;

// A node that speaks the original's protocol, through the transport and the persistence of its user. What is to be
// done is decided by the core in the addon, which returns it as a list of jobs; each has its method here.
class Original {
  constructor(node, features) {
    const { options } = node;
    if (options.persistence) {
      const save = options.persistence.appendMeta ? 'appendMeta' : 'saveMeta';
      check('persistence', options.persistence, [save, 'loadMeta', 'applyLog', 'lastAppliedCommitIndex']);
    }
    this.node = node;
    this.backend = new ProviderBackend(this, features);
    this.persistence = options.persistence ? watchCallbacks(node) : memory((entry, index) => this.backend.apply(entry, index));
    if (options.transport && options.noopCommand != null) this.noop = encodeCommand(options.noopCommand, encodingOf(options));
    const mode = { mayHavePeers: Boolean(options.transport), keepsHistory: this.backend.isStandalone };
    this.core = new Core({ ...pick(options), ...mode, id: node.id, seed: Math.random() });
    this.jobs = new Jobs(this, () => this.wait());
    this.machine = new Machine(this);
    // What `saveMeta` is given: one object, which grows in place.
    this.meta = { currentTerm: 0, votedFor: null, log: { length: 0 } };
    this.commands = new Map();
    this.replies = new Map();
    this.held = [];
    this.numbers = 0;
    this.term = 0;
    this.load();
  }

  get leader() {
    return this.core.leader() || undefined;
  }

  // What it was before. Both are asked at once, as the original did.

  load() {
    const answers = {};
    for (const method of ['loadMeta', 'lastAppliedCommitIndex']) {
      call(this.persistence, method, [this.node.id], (error, result) => {
        answers[method] = result;
        // Later, so that whoever has just made the node can hear of it.
        if (error) setImmediate(() => this.breakOff(error));
        else if (Object.keys(answers).length === 2) setImmediate(() => this.recover(answers, 0));
      });
    }
  }

  recover(answers, from) {
    if (this.stopped || this.broken) return;
    const { loadMeta: meta, lastAppliedCommitIndex: applied } = answers;
    const { currentTerm = 0, votedFor = null, log = [] } = meta || {};
    try {
      for (let at = from; at < log.length; at += PIECE) {
        if (at > from && spent()) return setImmediate(() => this.recover(answers, at));
        const piece = Array.prototype.slice.call(log, at, at + PIECE);
        this.core.recover(JSON.stringify(piece));
        if (!this.persistence.appendMeta) piece.forEach((entry) => append(this.meta.log, entry));
      }
      const index = savedNumber('the result of lastAppliedCommitIndex', applied);
      // Without a transport no other log can prevail, so the whole saved log is committed.
      const committed = this.node.options.transport ? index : Math.max(index, log.length ?? 0);
      this.jobs.add(this.core.start(savedNumber('currentTerm from loadMeta', currentTerm), votedFor, committed));
      for (const batch of savedBatches(log, index, committed)) this.jobs.waiting.push(batch);
      this.backend.loaded(index, committed);
    } catch (error) {
      return this.breakOff(failure(`cannot load the saved state: ${error.message}`, 'ELOAD', { cause: error }));
    }
    this.begin();
  }

  begin() {
    const { node } = this;
    node.loaded = true;
    this.term = this.core.term();
    for (const peer of node.peers) this.jobs.add(this.core.joined(peer.id));
    this.jobs.after(() => node.tell('loaded'));
    if (!this.machine.busy) this.backend.update();
    for (const { peer, type, args, reply } of this.held.splice(0)) this.called(peer, type, args, reply);
  }

  // A node that does not know what it has promised takes no part.
  breakOff(error) {
    if (this.stopped || this.broken) return;
    this.broken = error;
    this.node.end();
    for (const { reply } of this.held.splice(0)) this.tell(reply, error);
    this.node.report(error);
  }

  // What its user wants.

  hasJoined(peer) {
    return this.node.peers.some(({ id }) => id === peer);
  }

  join(id) {
    const number = this.node.peers.length;
    const called = (...call) => this.called(number, ...call);
    const peer = new Peer(id, this.node.options.transport, called, (error) => this.node.report(error));
    this.node.peers.push(peer);
    try {
      peer.connect();
    } catch (error) {
      this.node.peers.pop();
      throw error;
    }
    if (this.node.loaded) this.jobs.run(this.core.joined(id));
  }

  command(text, timeout, done, key) {
    this.backend.requested();
    const refusal = key === undefined ? this.refusal() : failure('the option key needs listen or dataDir', 'EUNSUPPORTED', { outcome: 'not applied' });
    if (refusal) {
      done(refusal);
      return () => {};
    }
    const token = ++this.numbers;
    const cancel = () => {
      this.forget(token);
      this.jobs.run(this.core.cancelled(token));
    };
    const late = () => {
      cancel();
      done(failure(`the command timed out after ${timeout} ms and may still be applied`, 'ETIMEOUT', { outcome: 'unknown' }));
    };
    this.commands.set(token, { done, timer: setTimeout(late, timeout) });
    this.jobs.run(this.core.command(token, text));
    return cancel;
  }

  // Why the node takes no command now, if it takes none.
  refusal() {
    if (this.stopped) return this.backend.lifetime.error('not applied');
    if (this.separation) return failure(this.separation, 'ECONFLICT', { outcome: 'not applied' });
    if (this.node.state.name !== 'leader') return notLeader(this.leader);
  }

  stop(done) {
    this.stopped = true;
    this.jobs.stop();
    clearTimeout(this.timer);
    setImmediate(() => {
      const error = () => failure('the node has stopped', 'ESTOPPED', { outcome: 'unknown' });
      for (const token of [...this.commands.keys()]) this.settle(token, error());
      const replies = [...this.held.splice(0), ...this.replies.values()];
      for (const { reply } of replies) this.tell(reply, error());
      const { peers } = this.node;
      let open = peers.length;
      if (open === 0) return done();
      for (const peer of peers) peer.over = true;
      for (const peer of peers) peer.close(() => --open === 0 && done());
    });
  }

  // What peers and providers say.

  called(peer, type, args, reply) {
    if (this.stopped || this.broken) return this.tell(reply, this.broken || failure('the node has stopped', 'ESTOPPED'));
    if (!this.node.loaded) return this.held.push({ peer, type, args, reply });
    const number = ++this.numbers;
    try {
      // The core takes them apart, and knows which calls there are.
      const text = Array.isArray(args) ? 'null' : (JSON.stringify(args) ?? 'null');
      this.replies.set(number, { type, reply });
      const jobs = this.core.called(peer, number, String(type), text);
      this.node.tell(type, [args, reply]);
      this.jobs.run(jobs);
    } catch (error) {
      this.replies.delete(number);
      this.tell(reply, error);
      this.node.report(error);
    }
  }

  applied(index) {
    this.jobs.run(this.core.applied(index));
  }

  wait() {
    const wait = this.core.wait();
    this.term = this.core.term();
    clearTimeout(this.timer);
    if (this.stopped || wait < 0) return;
    const due = monotonicNow() + wait;
    const timeout = () => this.stopped || this.jobs.run(this.core.timeout());
    this.timer = setTimeout(() => {
      if (monotonicNow() - due > LATE) setImmediate(timeout);
      else timeout();
    }, Math.ceil(wait));
  }

  // The jobs.

  first({ first }) {
    first();
  }

  save({ save, term, votedFor, keep, entries }) {
    const { id } = this.node;
    const done = (error) => {
      if (this.stopped) return;
      this.jobs.run(this.core.saved(save, !error));
      if (error) this.node.report(error);
    };
    if (this.persistence.appendMeta) {
      const change = { currentTerm: term, votedFor, keep, entries };
      return call(this.persistence, 'appendMeta', [id, change], done);
    }
    const { log } = this.meta;
    this.meta.currentTerm = term;
    this.meta.votedFor = votedFor;
    while (log.length > keep) delete log[--log.length];
    for (const entry of entries) append(log, entry);
    call(this.persistence, 'saveMeta', [id, this.meta], done);
  }

  apply(batch) {
    this.machine.apply(batch);
  }

  // Whoever waits for a command is told once.
  settle(token, error, result, index) {
    const command = this.forget(token);
    if (command) command.done(error, result, index);
  }

  forget(token) {
    const command = this.commands.get(token);
    if (command) clearTimeout(command.timer);
    this.commands.delete(token);
    return command;
  }

  refuse({ token, code, message, leader, outcome }) {
    this.settle(token, code === 'ENOTLEADER' ? notLeader(leader) : failure(message, code, { outcome }));
  }

  call({ peer: number, call: id, kind, arguments: args }) {
    const { node } = this;
    const peer = node.peers[number];
    node.tell('outgoing call', peer, kind, args);
    peer.invoke(kind, args, (error, result) => {
      if (this.stopped) return;
      node.tell('response', peer, error, result);
      if (error || !result) return this.jobs.run(this.core.failed(number, id));
      const agrees = Boolean(kind === 'RequestVote' ? result.voteGranted : result.success);
      const term = Number.isInteger(result.term) ? result.term : undefined;
      this.jobs.run(this.core.answered(number, id, term, agrees));
    });
  }

  reconnect({ peer }) {
    this.node.peers[peer].reconnect((error) => error && this.node.report(error));
  }

  reply({ call: id, term, agrees }) {
    const { type, reply } = this.replies.get(id);
    this.replies.delete(id);
    const answer = type === 'RequestVote' ? { term, voteGranted: agrees } : { term, success: agrees };
    this.term = Math.max(this.term, term);
    this.node.tell('reply', [null, answer]);
    this.tell(reply, null, answer);
  }

  fail({ call: id, message }) {
    const { reply } = this.replies.get(id);
    this.replies.delete(id);
    this.tell(reply, failure(message, 'EREFUSED'));
  }

  tell(reply, ...answer) {
    const failed = (error) => this.node.report(error);
    try {
      watched(reply(...answer), failed);
    } catch (error) {
      failed(error);
    }
  }

  // Whoever hears `state` still finds the old one.
  enter({ state, term }) {
    const { node } = this;
    // Only a candidate's own increment follows the event.
    this.term = state === 'candidate' ? term - 1 : term;
    node.tell('state', state, node);
    if (this.stopped) return;
    node.state = { name: state };
    this.term = term;
    if (state === 'follower') this.timerReset();
    if (state === 'leader' && this.noop && this.core.needsNoop()) {
      this.command(this.noop, node.options.commandTimeout, () => {});
    }
    if (state === 'leader') this.backend.update();
    node.tell(state, node);
  }

  electionTimeout() {
    this.node.tell('election timeout');
    this.timerReset();
  }

  timerReset() {
    const { node } = this;
    node.tell('reset election timeout');
    const { minElectionTimeout: min, maxElectionTimeout: max } = node.options;
    // The wording is the original's, and programs compare it.
    if (max < min) node.report(failure('maxElectionTimeout is greater than minElectionTimeout', 'EOPTIONS'));
  }

  follow({ leader, term }) {
    this.term = term;
    this.node.tell('new leader', leader || undefined);
  }

  heartbeat() {
    this.node.tell('heartbeat');
  }

  voteGranted({ candidate }) {
    this.term = this.core.term();
    this.node.tell('vote granted', candidate);
  }

  conflict({ leader, index }) {
    const message = `rejected leader ${leader}: its log conflicts with committed entry ${index}`;
    this.node.report(failure(message, 'ECONFLICT', { leader }));
  }

  separate({ peer }) {
    const problem = `this node and ${peer} belong to separate clusters, because a node has committed commands before it joined its peers`;
    const remedy = 'keep the data of one cluster, empty the other nodes, and restart all; call join right after construction';
    this.separation = `${problem}: ${remedy}`;
    this.node.report(failure(this.separation, 'ECONFLICT', { peer }));
  }

  slowSave() {
    this.node.tell('slow save');
  }

  halt({ message }) {
    this.fatal = failure(message, 'ESTOPPED');
    this.node.enterStopped(true);
    this.node.stop();
    // An earlier `stop` may still wait for a leader task.
    this.node.end();
    this.node.report(this.fatal);
  }
}

const pick = ({ heartbeatInterval, minElectionTimeout, maxElectionTimeout, callsAtOnce }) => ({
  heartbeatInterval,
  minElectionTimeout,
  maxElectionTimeout,
  callsAtOnce,
});

const append = (log, entry) => {
  log[log.length++] = entry;
};

module.exports = Original;
