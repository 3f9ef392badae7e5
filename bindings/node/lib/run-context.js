'use strict';

// Keeps a change of leader from waiting for the `whileLeader` run that requested it.
//
// A planned change waits for the leader's runs to settle. A run that calls `await node.stop()` in
// turn waits for the change, so both would be stuck until the timeout. A request that a run makes
// therefore exempts that run from the wait. The request may go through a client or another node, so
// the runs of all nodes are in one list.
//
// An AsyncLocalStorage knows the run of any code, but before Node.js 24 it slows down every promise in
// the process. There, the asynchronous stack trace is used instead, which costs nothing until a change
// is requested. It shows the functions that await the calling code, and each run has a function with a
// unique name. It does not lead out of a callback, so a request from a timer of the run is not exempt.

const { AsyncLocalStorage } = require('node:async_hooks');
const { randomUUID } = require('node:crypto');

/**
 * @typedef {object} Run
 * @property {{ id: string }} node
 * @property {(change: 1 | -1) => void} countRequests Counts the run's own changes of leader in flight.
 */

const isStorageCheap = Number.parseInt(process.versions.node, 10) >= 24 || 'bun' in process.versions || 'deno' in process.versions;

/** @type {AsyncLocalStorage<Run[]> | undefined} A list, because a run can await another `whileLeader`. */
const storage = isStorageCheap ? new AsyncLocalStorage() : undefined;
/** @type {Map<Run, { name: string, outer: Run[] }>} The unsettled runs, with the names of their functions. */
const active = new Map();

/** The names of the functions that have called or await the calling code. */
const callerNames = () => {
  const { prepareStackTrace, stackTraceLimit } = Error;
  try {
    // Unlike an assignment, this does not throw if the program has frozen `Error`.
    Reflect.set(Error, 'stackTraceLimit', Infinity);
    Reflect.set(Error, 'prepareStackTrace', (/** @type {Error} */ _, /** @type {NodeJS.CallSite[]} */ sites) =>
      sites.map((site) => site.getFunctionName()).join('\n'));
    return String(new Error().stack);
  } finally {
    Reflect.set(Error, 'stackTraceLimit', stackTraceLimit);
    Reflect.set(Error, 'prepareStackTrace', prepareStackTrace);
  }
};

const runsOnStack = () => {
  const names = callerNames();
  const found = [...active].filter(([, { name }]) => names.includes(name));
  return [...new Set(found.flatMap(([run, { outer }]) => [...outer, run]))];
};

/** The runs that the calling code belongs to. A timer or a socket can outlive its run. */
const currentRuns = () => {
  if (active.size === 0) return [];
  const runs = storage ? (storage.getStore() ?? []) : runsOnStack();
  return runs.filter((run) => active.has(run));
};

/**
 * Calls a task in the context of its run.
 * @param {Run} run
 * @param {Run[]} outer The runs that have called this run's `whileLeader`.
 * @param {() => unknown} task
 */
const enterRun = (run, outer, task) => {
  const name = `whileLeader run ${randomUUID()}`;
  active.set(run, { name, outer });
  if (storage) return storage.run([...outer, run], task);
  // Without `await`, the function would be missing from the stack once the task has suspended.
  return { [name]: async () => await task() }[name]();
};

/** @param {Run} run A run that has settled. */
const exitRun = (run) => void active.delete(run);

/**
 * Exempts the caller's runs on a node that is stopping. This is final, because a stop cannot fail.
 * @param {object} node
 */
const exemptFromStop = (node) => {
  for (const run of currentRuns()) {
    if (run.node === node) run.countRequests(1);
  }
};

/**
 * Exempts the caller's runs while a request is in flight. If the request is refused, a later change
 * waits for the runs again.
 * @template T
 * @param {string | undefined} member The member that is to stop leading; `undefined` for any leader.
 * @param {() => Promise<T>} send
 * @returns {Promise<T>}
 */
const exemptDuring = async (member, send) => {
  const runs = currentRuns().filter((run) => member === undefined || run.node.id === member);
  for (const run of runs) run.countRequests(1);
  try {
    return await send();
  } finally {
    for (const run of runs) run.countRequests(-1);
  }
};

module.exports = { currentRuns, enterRun, exemptDuring, exemptFromStop, exitRun };
