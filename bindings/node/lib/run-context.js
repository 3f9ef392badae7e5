'use strict';

// Keeps a change of leader from waiting for the `whileLeader` run that requested it.
//
// A planned change waits for the leader's runs to settle. A run that calls `await node.stop()` in
// turn waits for the change, so both would be stuck until the timeout. Each run therefore has an
// asynchronous context, and a request made in that context exempts the run from the wait.
//
// All nodes share one storage, because the request may go through a client or another node.

const { AsyncLocalStorage } = require('node:async_hooks');

/**
 * @typedef {object} Run
 * @property {{ id: string }} node
 * @property {(change: 1 | -1) => void} countRequests Counts the run's own changes of leader in flight.
 */

/** @type {AsyncLocalStorage<Run[]>} A list, because a run can await another `whileLeader`. */
const storage = new AsyncLocalStorage();
/** @type {Set<Run>} */
const active = new Set();

/** The runs that the calling code belongs to. A timer or a socket can outlive its run. */
const currentRuns = () => (storage.getStore() ?? []).filter((run) => active.has(run));

/**
 * Calls a task in the context of its run.
 * @param {Run} run
 * @param {() => unknown} task
 */
const enterRun = (run, task) => {
  active.add(run);
  return storage.run([...currentRuns(), run], task);
};

/** @param {Run} run A run that has settled. */
const exitRun = (run) => {
  active.delete(run);
  // Before Node.js 24, context tracking slows down every promise in the process.
  if (active.size === 0) storage.disable();
};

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

module.exports = { enterRun, exemptDuring, exemptFromStop, exitRun };
