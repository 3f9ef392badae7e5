'use strict';

// Runs a node until its process is asked to end.

/** @import { Backend } from './application' */

const SIGNALS = ['SIGTERM', 'SIGINT'];

/**
 * Resolves after a graceful stop. Rejects if the node fails or is excluded from its cluster.
 * @param {Backend} backend
 */
const run = async ({ node, membership }) => {
  const stop = () => void node.stop();
  for (const signal of SIGNALS) process.on(signal, stop);
  const stopped = node.stopped();
  try {
    await Promise.race([stopped, membership.until(() => membership.ended)]);
    const { removal } = node.engine;
    await node.stop();
    await stopped;
    if (removal) throw removal;
  } finally {
    for (const signal of SIGNALS) process.off(signal, stop);
  }
};

module.exports = run;
