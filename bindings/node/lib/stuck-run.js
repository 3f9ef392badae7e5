'use strict';

// Detects a run of a leader task that ignores its signal. The next run waits for it, so the task
// would run nowhere whenever this node leads.

const { clearTimeout, setTimeout } = require('./timers');
const { MAX_DELAY } = require('./wait');

/** The default of `stallTimeout`, in milliseconds. The Rust library has the same. */
const STALL_TIMEOUT = 5000;

/**
 * Reports the run as stuck from `stallTimeout` after its signal has aborted, until it settles.
 * @param {import('./application').Backend} backend
 * @param {number} token The run's term.
 * @param {AbortSignal} signal
 * @returns {() => void} To be called when the run has settled. Further calls have no effect.
 */
const watchRun = (backend, token, signal) => {
  const timeout = backend.node.options.stallTimeout ?? STALL_TIMEOUT;
  if (timeout === 0) return () => {};
  let isStuck = false;
  /** @type {NodeJS.Timeout | undefined} */
  let timer;
  const report = () => {
    isStuck = true;
    backend.countStuckRuns(1);
    const problem = `the whileLeader task of term ${token} has not settled ${timeout} ms after its signal aborted`;
    const effect = 'until it settles, it cannot run again on this node, and leadership avoids the node';
    backend.node.warn(`${problem}; ${effect}: pass the signal to everything that the task awaits, or raise stallTimeout`, 'ESTALLED');
  };
  const startTimer = () => {
    timer = setTimeout(report, Math.min(timeout, MAX_DELAY)).unref();
  };
  signal.addEventListener('abort', startTimer);
  return () => {
    signal.removeEventListener('abort', startTimer);
    clearTimeout(timer);
    if (isStuck) backend.countStuckRuns(-1);
    isStuck = false;
  };
};

module.exports = { STALL_TIMEOUT, watchRun };
