'use strict';

const { failure } = require('./failure');
const { currentRuns, enterRun, exitRun } = require('./run-context');
const { STALL_TIMEOUT, watchRun } = require('./stuck-run');
const { Notifier, aborted, sharedController } = require('./wait');

/** @import { Backend } from './application' */
/** @typedef {(leadership: { token: number, signal: AbortSignal }) => unknown} Task */

const INTERRUPTIONS = ['ENOTLEADER', 'ELEADERSHIPLOST', 'ESTOPPED', 'ETIMEOUT', 'EDISCONNECTED'];

/** Tracks whether this node leads with a state machine that has caught up. */
class Leadership extends Notifier {
  /** @type {{ token: number } | undefined} A new object for each period of leadership. */
  current;
  /** @type {WeakSet<object>} The errors of this node's own admin requests. */
  refusals = new WeakSet();
  /** @type {Set<{ token: number, requests: number }>} The unsettled runs, with the number of their own changes of leader in flight. */
  #runs = new Set();
  #settled = new Notifier();
  #isClosed = false;

  /** @param {number | undefined} token */
  set(token) {
    if (this.#isClosed) token = undefined;
    if (token === this.current?.token) return;
    this.current = token === undefined ? undefined : { token };
    this.notify();
  }

  /**
   * @param {number} token
   * @param {{ id: string }} node
   * @returns {import('./run-context').Run & { remove(): void }} Call `remove` when the run has settled.
   */
  addRun(token, node) {
    const run = {
      token,
      node,
      requests: 0,
      countRequests: (/** @type {1 | -1} */ change) => {
        run.requests += change;
        this.#settled.notify();
      },
      remove: () => {
        exitRun(run);
        this.#runs.delete(run);
        this.#settled.notify();
      },
    };
    this.#runs.add(run);
    return run;
  }

  /**
   * Whether a change of leader has to wait for a run of this term. A stuck run of an earlier term
   * delays nothing, nor does a run that has itself requested a change.
   * @param {number | undefined} token
   */
  hasRuns(token) {
    return [...this.#runs].some((run) => run.token === token && run.requests === 0);
  }

  /**
   * Waits until no run of this term delays a change, or a limit is reached. Never rejects.
   * @param {number | undefined} token
   * @param {import('./wait').Limits} limits
   */
  settled(token, limits) {
    return this.#settled.until(() => !this.hasRuns(token), limits).catch(() => {});
  }

  /** Aborts the runs, and starts no more. */
  close() {
    this.#isClosed = true;
    this.set(undefined);
  }
}

/**
 * Ends the leader tasks before a stop, while their commands still work.
 * @param {Backend} backend
 * @param {() => void} stop Called at once if there is no run to wait for, or after a fatal error.
 */
const stopAfterRuns = ({ leadership, lifetime, node }, stop) => {
  const term = node.currentTerm();
  if (node.halted || !leadership.hasRuns(term)) return stop();
  leadership.close();
  leadership.settled(term, { lifetime, timeout: node.options.stallTimeout || STALL_TIMEOUT }).then(stop);
};

/**
 * Whether a task failed only because its leadership ended.
 * @param {any} error
 * @param {AbortSignal} signal
 */
const isInterruption = (error, signal) =>
  error === signal.reason || error?.name === 'AbortError' || INTERRUPTIONS.includes(error?.code);

/**
 * Runs the task for the current period of leadership, until the task settles.
 * @param {Backend} backend
 * @param {Task} task
 * @param {{ token: number }} period
 * @param {AbortSignal | undefined} signal
 * @param {ReturnType<typeof currentRuns>} outer
 * @returns {Promise<{ result: unknown } | undefined>} Undefined if the run was interrupted.
 */
const run = async (backend, task, period, signal, outer) => {
  const { leadership, membership, node } = backend;
  const controller = sharedController();
  const lose = () => controller.abort(failure(`leadership of term ${period.token} is ending`, 'ENOTLEADER'));
  const cancel = () => controller.abort(signal?.reason);
  const subscriptions = [leadership.subscribe(lose), membership.subscribe(lose)];
  signal?.addEventListener('abort', cancel);
  const unwatch = watchRun(backend, period.token, controller.signal);
  const thisRun = leadership.addRun(period.token, node);
  try {
    const result = await enterRun(thisRun, outer, () => task({ token: period.token, signal: controller.signal }));
    return controller.signal.aborted ? undefined : { result };
  } catch (error) {
    // The steps below abort the signal and take time, but the run has settled.
    unwatch();
    thisRun.remove();
    // A command can fail for the loss of leadership before the news of it arrives.
    if (!controller.signal.aborted && !(await backend.leads(period.token))) lose();
    // A change that the run itself requested may have aborted it and then failed. A new run would
    // repeat the job and the request without end.
    const isRefused = leadership.refusals.has(Object(error)) && !signal?.aborted && !node.ending;
    if (!controller.signal.aborted || (isRefused && (await backend.leads(period.token)))) {
      controller.abort();
      await backend.resign(period.token);
      throw error;
    }
    if (!isInterruption(error, controller.signal)) node.report(error);
    return undefined;
  } finally {
    unwatch();
    thisRun.remove();
    for (const unsubscribe of subscriptions) unsubscribe();
    signal?.removeEventListener('abort', cancel);
    // Ends any work that the task left running.
    controller.abort();
  }
};

/**
 * @param {Backend} backend
 * @param {Task} task
 * @param {AbortSignal | undefined} signal
 */
const whileLeader = async (backend, task, signal) => {
  const { leadership } = backend;
  const lifetime = backend.membership.forLoop();
  // A later stack trace no longer shows the caller.
  const outer = currentRuns();
  backend.watchLeadership();
  /** @type {Leadership['current']} */
  let previous;
  for (;;) {
    try {
      await leadership.until(() => leadership.current && leadership.current !== previous, { signal, lifetime });
    } catch (error) {
      return lifetime.ignoreStop(error);
    }
    if (signal?.aborted) throw aborted(signal);
    previous = leadership.current;
    const completed = previous && !lifetime.ended && (await run(backend, task, previous, signal, outer));
    if (completed) return completed.result;
  }
};

module.exports = { Leadership, stopAfterRuns, whileLeader };
