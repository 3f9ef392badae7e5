'use strict';

const { setImmediate: nextTurn, setTimeout: sleep } = require('node:timers/promises');

const { isApplyFailure } = require('./apply-failure');
const { StateCapture, digestRefusal } = require('./digest');
const { decode, encodingOf, hasLockMarker } = require('./encoding');
const { failure } = require('./failure');
const { LockQueries } = require('./lock-queries');
const { encodeAnswer, encodeRefusal, encodeRejection, encodeResult } = require('./results');
const Snapshots = require('./snapshots');
const StateLock = require('./state-lock');
const StoredIndex = require('./stored-index');
const { monotonicNow } = require('./timers');
const spent = require('./turn');

/**
 * @typedef {import('./snapshots').SnapshotOptions & {
 *   apply?: unknown, digest?(): unknown, commandTimeout: number
 * }} MachineOptions
 */

/**
 * @typedef {object} Host
 * @property {import('./state-machine')} machine
 * @property {((query: any) => unknown) | undefined} query
 * @property {(index: number) => void} applied
 * @property {(index: number) => void} restored
 * @property {(index: number, original: { value: unknown } | { error: Error }) => void} keep
 * @property {(indices: number[], answers: string[]) => void} keepBatch
 * @property {(error: Error) => boolean} failed Returns whether to retry the command.
 * @property {(message: string, code: string) => void} warn
 */

/**
 * @typedef {object} Batch
 * @property {unknown[]} commands
 * @property {number[]} indices
 * @property {number[]} terms
 * @property {number[]} times
 * @property {number[]} versions The versions that the senders have required.
 * @property {() => { commands: unknown[] }} reparse
 */

/** The milliseconds after which a batch ends. */
const BATCH_TIME = 50;
/** Milliseconds before a retry. The delay doubles each time. */
const RETRY_DELAY = { first: 50, max: 1000 };

/** Runs the user's state machine for the addon, one job at a time. Each job resolves with JSON text. */
class NativeMachine {
  #options;
  #host;
  #snapshots;
  #capture;
  #storedIndex;
  #closed = false;
  #hasWarnedOfSender = false;
  /** @type {Map<number, import('./part-writer')>} The snapshots in parts that are being written, by ticket. */
  #writers = new Map();
  /** The number of calls of `abandonParts`. */
  #abandonments = 0;
  /** @type {import('./part-reader') | undefined} */
  #reader;

  /**
   * @param {MachineOptions} options
   * @param {Host} host
   */
  constructor(options, host) {
    this.#options = options;
    this.#host = host;
    this.#snapshots = new Snapshots(options, host.warn);
    this.#capture = new StateCapture(options);
    this.#storedIndex = new StoredIndex(options, host);
    this.lockQueries = new LockQueries(host.machine.locks);
    this.lock = StateLock.of(options.commandTimeout, host.warn);
  }

  /** @param {Batch} batch */
  async apply(batch) {
    /** @type {string[]} */
    const answers = [];
    this.#host.keepBatch(batch.indices, answers);
    const deadline = monotonicNow() + BATCH_TIME;
    for (let at = 0; at < batch.indices.length; at++) {
      // The addon sends the other commands again, after it has delivered these results.
      if (at > 0 && monotonicNow() > deadline) break;
      if (at > 0 && spent()) await nextTurn();
      const reads = this.lock.beginWrite();
      if (reads) await reads;
      const answer = this.#attempt(batch, at, RETRY_DELAY.first);
      answers.push(typeof answer === 'string' ? answer : await answer);
      this.#host.applied(batch.indices[at]);
      this.lock.endWrite();
    }
    return `[[${answers}],${JSON.stringify(this.#host.machine.items.take())}]`;
  }

  async snapshot() {
    const { machine } = this.#host;
    this.#snapshots.initial &&= !machine.hasApplied;
    return machine.wrapSnapshot(await this.#snapshots.take());
  }

  /** @param {{ state: unknown, note: unknown, version: number, index: number }} job */
  async restore({ state, note, version, index }) {
    await this.lock.beginWrite();
    // After a failure the lock stays taken: the state may be half restored.
    const own = this.#host.machine.unwrapSnapshot(state);
    if (own !== undefined) await this.#snapshots.restore(own, note, version, index);
    this.#host.restored(index);
    this.lock.endWrite();
    return 'null';
  }

  async checkpoint() {
    if (this.#closed) throw failure('the node was stopped', 'ESTOPPED');
    return JSON.stringify({ index: await this.#storedIndex.forCheckpoint(), locks: this.#host.machine.wrapSnapshot('null') });
  }

  /** @param {{ locks: unknown, index: number }} job */
  async resume({ locks, index }) {
    this.#host.machine.unwrapSnapshot(locks);
    this.#host.restored(index);
    return 'null';
  }

  /** @param {{ command: unknown, index: number, time: number }} job */
  async replayLock({ command, index, time }) {
    this.#host.machine.apply(command, index, { term: 0, time });
    return 'null';
  }

  /** @param {{ ticket: number }} job */
  async openParts({ ticket }) {
    const abandonments = this.#abandonments;
    const writer = await this.#snapshots.takeParts();
    this.#writers.set(ticket, writer);
    // The addon has stopped waiting for this snapshot, and will not ask to close it.
    if (this.#abandonments !== abandonments) {
      this.closeParts({ ticket });
      throw failure('the node was stopped', 'ESTOPPED');
    }
    await writer.open();
    return JSON.stringify({ head: this.#host.machine.wrapSnapshot('null'), isView: writer.isView });
  }

  /**
   * @param {{ ticket: number }} job
   * @returns {Promise<string>} Lines of JSON text.
   */
  async nextParts({ ticket }) {
    const writer = this.#writers.get(ticket);
    if (!writer) throw failure('the node was stopped', 'ESTOPPED');
    return writer.next();
  }

  /** @param {{ ticket: number }} job */
  closeParts({ ticket }) {
    // The addon awaits no answer, so an error of the program's cleanup is only reported.
    this.#writers.get(ticket)?.close().catch(this.#host.failed);
    this.#writers.delete(ticket);
  }

  /** Fails the snapshots in parts that are in progress. `close` does not, because a node that fails may save its state. */
  abandonParts() {
    this.#abandonments++;
    for (const ticket of this.#writers.keys()) this.closeParts({ ticket });
  }

  /** @param {{ head: unknown, version: number, index: number }} job */
  async beginRestore({ head, version, index }) {
    // As in `restore`, the lock stays taken after a failure.
    await this.lock.beginWrite();
    this.#host.machine.unwrapSnapshot(head);
    this.#reader = this.#snapshots.restoreParts(version, index);
    return 'null';
  }

  /** @param {{ parts: unknown[], note: unknown }} job */
  async restoreParts({ parts, note }) {
    await this.#reader?.push(parts, note);
    return 'null';
  }

  /** @param {{ index: number }} job */
  async endRestore({ index }) {
    await this.#reader?.end();
    this.#reader = undefined;
    this.#host.restored(index);
    this.lock.endWrite();
    return 'null';
  }

  /**
   * Gives the version that each command of a client requires, or the reason to refuse that command.
   * @param {{ commands: unknown[] }} job
   */
  async screen({ commands }) {
    const verdicts = commands.map((encoded) => {
      try {
        return this.#host.machine.encoder.versionOf(decode(encoded));
      } catch (/** @type {any} */ error) {
        // A lone surrogate would make the addon reject the verdicts of the other commands too.
        return Buffer.from(`on the member that received the command, ${error?.message}`).toString();
      }
    });
    return JSON.stringify(verdicts);
  }

  async timer() {
    return JSON.stringify(this.#closed ? null : this.#host.machine.timer());
  }

  /**
   * @param {{ query: any }} job
   * @param {(text: string) => void} answerLater
   * @returns {Promise<string>} `null` if the answer is deferred.
   */
  async query({ query }, answerLater) {
    try {
      if (this.#closed) throw failure('the node has stopped', 'ESTOPPED');
      if (hasLockMarker(query)) return this.lockQueries.answer(query, answerLater);
      if (!this.#host.query) throw failure('the node answers no queries: set the option query', 'EUNSUPPORTED');
      const answer = await this.#host.query.call(this.#options, decode(query));
      if (typeof answer !== 'function') return encodeAnswer(answer, encodingOf(this.#options));
      const finish = async () => encodeAnswer(await answer(), encodingOf(this.#options));
      finish().catch(encodeRefusal).then(answerLater);
      return 'null';
    } catch (error) {
      return encodeRefusal(error);
    }
  }

  /** @returns {Error | undefined} Why this node's options rule out comparisons, if they do. */
  digestRefusal() {
    return digestRefusal(this.#options);
  }

  /**
   * @param {{ maxPause: number | null }} job
   * @param {(text: Promise<string>) => void} answerLater
   * @returns {Promise<string>} `null` if the answer is deferred.
   */
  async digest({ maxPause }, answerLater) {
    if (this.#closed) throw failure('the node was stopped', 'ESTOPPED');
    const state = await this.#capture.capture(this.#host.machine.locks?.save() ?? [], maxPause);
    if (typeof state === 'string') return state;
    answerLater(state());
    return 'null';
  }

  /** Ends all use of the state, which its owner may now release. */
  close() {
    this.#closed = true;
    this.lock.close();
    this.lockQueries.close();
    this.#storedIndex.close();
    this.#reader?.close();
    this.#snapshots.close();
  }

  /**
   * @param {Batch} batch
   * @param {number} at The command's position in the batch.
   * @param {number} delay
   * @returns {string | Promise<string>}
   */
  #attempt(batch, at, delay) {
    const index = batch.indices[at];
    if (this.#closed) throw failure('the node was stopped', 'ESTOPPED');
    try {
      const context = { term: batch.terms[at], time: batch.times[at] };
      const command = decode(batch.commands[at]);
      this.#checkSender(command, batch.versions[at], index);
      const result = this.#host.machine.apply(command, index, context);
      if (typeof result?.then === 'function') return this.#awaited(result, batch, at, delay);
      if (!hasLockMarker(command)) this.#storedIndex.accepted = index;
      return this.#returned(result, index);
    } catch (error) {
      return this.#threw(error, batch, at, delay);
    }
  }

  /**
   * Reveals a new command that has reached the log without its version, because its sender knew no
   * new program.
   * @param {unknown} command
   * @param {number} declared
   * @param {number} index
   */
  #checkSender(command, declared, index) {
    if (this.#hasWarnedOfSender || hasLockMarker(command) || !this.#host.machine.encoder.isUndeclared(command, declared)) return;
    this.#hasWarnedOfSender = true;
    const problem = `the command at index ${index} was sent for version ${declared} of the program, but requires a later one`;
    this.#host.warn(`${problem}: give every Client and node that sends it the new program's options.requiredVersion`, 'EUPGRADE');
  }

  /**
   * @param {PromiseLike<unknown>} result
   * @param {Batch} batch
   * @param {number} at
   * @param {number} delay
   */
  async #awaited(result, batch, at, delay) {
    try {
      const value = await result;
      this.#storedIndex.accepted = batch.indices[at];
      return this.#returned(value, batch.indices[at]);
    } catch (error) {
      return this.#threw(error, batch, at, delay);
    }
  }

  /**
   * @param {unknown} value
   * @param {number} index
   */
  #returned(value, index) {
    try {
      return encodeResult(value, encodingOf(this.#options), index, this.#host.keep);
    } catch (error) {
      // Not a rejection: `apply` has accepted the command, and results may differ between nodes.
      if (error instanceof Error) this.#host.keep(index, { error });
      return encodeRefusal(error, index);
    }
  }

  /**
   * @param {unknown} error
   * @param {Batch} batch
   * @param {number} at
   * @param {number} delay
   * @returns {string | Promise<string>}
   */
  #threw(error, batch, at, delay) {
    const index = batch.indices[at];
    const { abandoned } = this.#capture;
    if (abandoned) {
      // The cause may be local, such as a transaction that `digest` still holds. As a rejection,
      // that would make this node diverge.
      batch.commands = batch.reparse().commands;
      return abandoned.then(() => this.#retry(batch, at, delay));
    }
    if (!isApplyFailure(error)) {
      // Any other value reaches the caller as an Error that describes it.
      if (error instanceof Error) this.#host.keep(index, { error });
      return encodeRejection(error, index);
    }
    error.index = index;
    if (!this.#host.failed(error)) throw error;
    batch.commands = batch.reparse().commands;
    return this.#retry(batch, at, delay);
  }

  /**
   * @param {Batch} batch
   * @param {number} at
   * @param {number} delay
   * @returns {Promise<string>}
   */
  async #retry(batch, at, delay) {
    const index = batch.indices[at];
    await sleep(delay);
    if (!this.#closed && (await this.#storedIndex.includes(index))) {
      this.#storedIndex.accepted = index;
      const problem = `the database has committed the command at index ${index} although apply failed, so its result is lost`;
      return encodeRefusal(failure(problem, 'ERESPONSELOST'), index);
    }
    return this.#attempt(batch, at, Math.min(2 * delay, RETRY_DELAY.max));
  }
}

module.exports = NativeMachine;
