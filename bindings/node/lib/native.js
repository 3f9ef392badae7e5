'use strict';

const { Native: Core } = require('./addon');
const reportDivergence = require('./divergence');
const { LOCK_MARKER } = require('./encoding');
const { explain, explainFields, explainStatus } = require('./explain');
const { failure, notLeader } = require('./failure');
const { addonOptions } = require('./feature-options');
const resolvingDoubt = require('./in-doubt');
const initialId = require('./initial-id');
const Jobs = require('./jobs');
const NativeBackend = require('./native-backend');
const NativeMachine = require('./native-machine');
const NativePeers = require('./native-peers');
const { reportCondition, writeLog } = require('./observation');
const toError = require('./refusal');
const { clearTimeout, setImmediate, setTimeout } = require('./timers');
const Waiting = require('./waiting');

// A node with Skiff's own transport and log. It runs on threads of its own and says what there is to do here: each
// job has its method.
class Native {
  constructor(node, features, tls) {
    const { options } = node;
    this.node = node;
    this.tls = tls;
    this.exactlyOnce = Boolean(features.exactlyOnce);
    this.jobs = new Jobs(this, () => {});
    this.requests = new Map();
    this.tokens = 0;
    this.term = 0;
    const freshId = node.id;
    node.id = initialId(options, freshId);
    this.peers = new NativePeers(node);
    this.backend = new NativeBackend(this, features);
    this.obstacles = new Waiting(node);
    this.machine = new NativeMachine(options, {
      machine: this.backend.machine,
      query: features.query,
      applied: (index) => this.applied({ from: index, to: index }),
      restored: (index) => this.backend.progress.advance(index),
      keep: (index, original) => this.backend.responses.keep(index, original),
      keepBatch: (indices, answers) => this.backend.responses.keepBatch(indices, answers),
      failed: (error) => {
        if (!node.halted) node.report(error);
        return !node.halted;
      },
      warn: (message, code) => node.warn(message, code),
    });
    this.core = this.begin({
      // The addon takes no `null`.
      ...Object.fromEntries(Object.entries(options).filter(([, value]) => value !== null)),
      ...addonOptions(features, options),
      freshId,
      insecure: Boolean(options.insecure),
      bootstrap: Boolean(options.bootstrap),
      forbidBootstrap: Boolean(options.forbidBootstrap),
      digests: typeof options.digest === 'function',
      structured: options.encoding === 'v8',
    });
    // A node with `bootstrap` starts only once it has the joins of this turn.
    Promise.resolve().then(() => this.core.flush());
  }

  begin(options) {
    try {
      return new Core(options, () => this.take(), this.tls?.credentials);
    } catch (error) {
      // Options that contradict each other.
      throw Object.assign(new TypeError(explain(error.message), { cause: error }), { code: 'EOPTIONS' });
    }
  }

  // There may be more than is handed over at once. The addon can wake this thread many times in one turn.
  take() {
    if (this.taking) return;
    const jobs = this.core.take();
    if (!jobs) return;
    this.taking = true;
    setImmediate(() => {
      this.taking = false;
      this.take();
    });
    this.jobs.run(jobs);
  }

  // What its user wants.

  hasJoined(id) {
    return this.peers.given.has(id);
  }

  join(id) {
    this.peers.join(id);
    this.core.join(id);
  }

  request(done, ask, isDraining) {
    if ((this.node.halted && !isDraining) || this.over || this.broken) {
      done(this.backend.lifetime.error('not applied'));
      return () => {};
    }
    this.machine.lock.releaseCurrentRead();
    this.backend.machine.applyWatch.requested();
    const token = (this.tokens = (this.tokens + 1) >>> 0);
    this.requests.set(token, done);
    ask(token);
    return () => this.requests.delete(token);
  }

  command(text, timeout, done, key) {
    const isLock = text.startsWith(LOCK_MARKER);
    if (key !== undefined || (this.exactlyOnce && !isLock)) {
      const ask = (token) => {
        this.core.commandOnce(token, text, timeout, key);
        this.flushSoon();
      };
      return this.backend.responses.request((answered) => this.request(answered, ask), done);
    }
    if (!this.node.loaded && !this.stopped && !this.broken) {
      done(notLeader());
      return () => {};
    }
    // Lock waiters leave their queues after `stop`.
    const isDraining = this.stopped && isLock;
    const send = (answered) => this.request(answered, (token) => this.enqueue(token, text, timeout), isDraining);
    // A lock's commands are idempotent, and its holder repeats them at once.
    return this.backend.responses.request(isLock ? send : resolvingDoubt(this, send, timeout), done);
  }

  enqueue(token, text, timeout) {
    this.core.command(token, text, timeout);
    this.flushSoon();
  }

  // Callers that resume together submit their commands before this microtask runs.
  flushSoon() {
    this.flushing ??= Promise.resolve().then(() => {
      this.flushing = undefined;
      this.core.flush();
    });
  }

  call(request, done, isDraining) {
    return this.request(done, (token) => this.core.call(token, JSON.stringify(request)), isDraining);
  }

  status(done) {
    const answered = (error, status) => done(error, status && explainStatus({ ...status, waiting_for: this.peers.withCause(status.waiting_for) }));
    this.call({ do: 'status' }, answered);
  }

  compare(done) {
    // The library has one code for every reason why a leader has no digest.
    const answered = (error, result) => done((error?.code === 'EUNSUPPORTED' && this.machine.digestRefusal()) || error, result);
    this.call({ do: 'compare' }, answered);
  }

  backup(file, done) {
    this.call({ do: 'backup', file }, done);
  }

  leave(done) {
    this.backend.depart({ do: 'leave' }).then(() => done(), done);
  }

  stop(done) {
    this.stopped = true;
    this.stopping = done;
    this.machine.lockQueries.close();
    if (this.over) return setImmediate(() => this.ended());
    const shutDown = () => {
      if (this.over) return;
      this.core.stop();
      this.limitShutdown();
    };
    if (this.locks) this.locks.drain(shutDown);
    else shutDown();
  }

  limitShutdown() {
    // Whoever waited for an `apply` that takes longer has given up. After the next start it is called again.
    const giveUp = () => {
      this.machine.close();
      this.machine.abandonParts();
      this.core.answer('failed: the node was stopped');
    };
    this.patience ??= setTimeout(giveUp, this.node.options.commandTimeout);
  }

  // The jobs.

  started({ id, cluster, address }) {
    const { node } = this;
    node.id = id;
    node.cluster.id = cluster;
    node.address = address ?? undefined;
    this.peers.update();
    node.loaded = true;
    this.emit('loaded');
  }

  settle({ token, result, error }) {
    const done = this.requests.get(token);
    this.requests.delete(token);
    if (!done) return;
    if (error) done(this.backend.explainTimeout(toError(error)));
    else done(null, result ?? undefined);
  }

  // One after the other, also if they take their time.
  apply(job) {
    this.answer(this.machine.apply(job));
  }

  applied({ from, to }) {
    for (let index = from; index <= to; index++) {
      this.backend.progress.advance(index);
      this.emit('applied log', index);
    }
  }

  emit(...event) {
    if (!this.node.halted) this.node.tell(...event);
  }

  snapshot() {
    this.answer(this.machine.snapshot());
  }

  restore(job) {
    this.answer(this.machine.restore(job));
  }

  checkpoint() {
    this.answer(this.machine.checkpoint());
  }

  resume(job) {
    this.answer(this.machine.resume(job));
  }

  replayLock(job) {
    this.answer(this.machine.replayLock(job));
  }

  openParts(job) {
    this.answer(this.machine.openParts(job));
  }

  nextParts(job) {
    this.answer(this.machine.nextParts(job), job.ticket);
  }

  closeParts(job) {
    this.machine.closeParts(job);
  }

  beginRestore(job) {
    this.answer(this.machine.beginRestore(job));
  }

  restoreParts(job) {
    this.answer(this.machine.restoreParts(job));
  }

  endRestore(job) {
    this.answer(this.machine.endRestore(job));
  }

  digest(job) {
    // Nobody has requested a comparison with a limited pause, so its failure is no `error` event.
    const settled = (text) => (job.maxPause === null ? text : text.catch((error) => this.digestFailed(error)));
    this.answer(settled(this.machine.digest(job, (text) => this.answer(settled(text), job.ticket))));
  }

  digestFailed(error) {
    const reason = String(error?.message ?? error);
    if (!this.node.halted && reason !== this.digestFailure) this.node.warn(`the members cannot compare this node's state: ${reason}`, 'EDIGEST');
    this.digestFailure = reason;
    return `failed: ${reason}`;
  }

  query(job) {
    this.answer(this.machine.query(job, (text) => this.core.answer(text, job.ticket)));
  }

  /** @param {{ commands: unknown[], ticket: number }} job */
  screen(job) {
    this.answer(this.machine.screen(job), job.ticket);
  }

  timer() {
    this.answer(this.machine.timer());
  }

  lead({ token }) {
    this.backend.lead(token ?? undefined);
  }

  /** @param {{ ticket: number }} job */
  endRuns({ ticket }) {
    this.backend.endRuns(ticket);
  }

  // An answer that is no JSON tells the machine that it failed, and why.
  answer(promise, ticket) {
    promise.then(
      (text) => this.core.answer(text, ticket),
      (error) => {
        if (!this.node.halted) this.node.report(error);
        this.core.answer(`failed: ${error?.message ?? error}`, ticket);
      },
    );
  }

  enter({ state, term }) {
    const { node } = this;
    if (node.halted || (this.removal && (state !== 'idle' || node.state.name === 'idle'))) return;
    // A candidate's own increment follows the event, as does the first term of a new cluster.
    if (state !== 'candidate' && term > 1) this.advance({ term });
    const { leader } = this;
    if (state === 'idle' || (state !== 'leader' && leader === node.id)) this.leader = undefined;
    if (state !== 'leader') this.backend.roleChanged(state);
    this.emit('state', state, node);
    if (node.halted) return;
    if (state === 'leader') this.leader = node.id;
    node.state = { name: state };
    this.advance({ term });
    this.backend.roleChanged(state);
    this.emit(state, node);
    if (state === 'idle' && leader && !this.removal) this.emit('new leader', undefined);
    if (this.timedOut) this.electionTimeout();
  }

  // Whoever hears of it finds a candidate, as with the original. Here it is told before.
  electionTimeout() {
    this.timedOut = this.node.state.name !== 'candidate';
    if (!this.timedOut) this.emit('election timeout');
  }

  follow({ leader, term }) {
    if (this.removal) return;
    this.leader = leader ?? undefined;
    this.advance({ term });
    this.emit('new leader', this.leader);
  }

  advance({ term }) {
    this.term = Math.max(this.term, term);
  }

  members({ members, isLearner }) {
    if (!this.removal) this.peers.update(members);
    this.backend.isLearner = isLearner;
  }

  replay({ end }) {
    this.backend.replayEnd = end ?? undefined;
  }

  condition({ condition }) {
    if (!this.stopped && !this.node.halted) reportCondition(this.node, condition);
  }

  log({ line, dropped }) {
    writeLog(this.node, line, dropped);
  }

  metrics() {
    return this.core.metrics();
  }

  removed() {
    this.exclude(failure(`node ${this.node.id} was removed from the cluster: stop it, and use another member`, 'EREMOVED'));
  }

  superseded({ instance }) {
    const problem = `this node is superseded by the recovered or restored cluster instance ${instance}`;
    this.exclude(failure(`${problem}: stop it, and use a member of that instance`, 'EOTHERINSTANCE'));
  }

  exclude(error) {
    if (this.removal) return;
    this.removal = error;
    this.backend.membership.exclude(error);
    this.peers.update([]);
    this.enter({ state: 'idle', term: this.term });
    this.emit('new leader', undefined);
  }

  diverged({ comparison }) {
    if (!this.stopped) reportDivergence(this.node, comparison);
  }

  alert({ code, message }) {
    this.hasLostStore ||= code === 'ESTORE';
    if (!this.stopped) this.node.report(failure(explain(message), code));
  }

  warn({ code, message }) {
    if (!this.stopped) this.node.warn(message, code);
  }

  halted() {
    this.machine.close();
    this.limitShutdown();
    this.node.enterStopped(true);
  }

  tell({ event, values }) {
    const [peer, reason] = values;
    if (event === 'refused' || event === 'disconnected') this.emit(event, peer, explain(reason));
    else this.emit(event, ...values);
  }

  notify({ event, details }) {
    this.emit(event, explainFields(details));
  }

  waiting({ reasons, routine }) {
    this.obstacles.update(this.peers.withCause(reasons.map(explain)), routine);
    this.emit('waiting', ...this.obstacles.reasons);
  }

  failed({ code, message, cause }) {
    this.broken = failure(explain(message), code, cause && { cause: new Error(explain(cause)) });
    // This comes first, because the end of the node also ends the waits that observe it.
    this.backend.observers.failed(this.broken);
    if (this.node.loaded) this.node.enterStopped(true);
    this.node.end();
    if (!this.stopped) this.node.report(this.broken);
  }

  slowStop() {
    this.node.warn('the node cannot stop until its files are closed: check the disk', 'ESLOWSTOP');
  }

  ended() {
    this.over = true;
    this.machine.close();
    this.machine.abandonParts();
    clearTimeout(this.patience);
    this.obstacles.clear();
    this.node.end();
    for (const [token, done] of this.requests) {
      this.requests.delete(token);
      done(this.backend.lifetime.error(this.node.loaded ? 'unknown' : 'not applied'));
    }
    this.core.close();
    this.stopping?.();
  }
}

module.exports = Native;
