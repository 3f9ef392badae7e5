'use strict';

// Settles a command of a built-in node whose leader has stepped down before the commit. A later leader
// either commits the entry or rules it out, so the caller waits for that instead of having to guess.

const { failure, notLeader } = require('./failure');
const { monotonicNow } = require('./timers');
const { sleep, wait } = require('./wait');

/** @import { Start } from './wait' */
/** @typedef {Error & { code: string, position: { index: number } }} Doubt */

/**
 * @typedef {object} Engine
 * @property {string} [leader]
 * @property {boolean} [hasLostStore]
 * @property {import('./native-backend')} backend
 * @property {(request: object, done: Parameters<Start<any>>[0]) => () => void} call
 */

/** The milliseconds between two requests for the commit status, which the node answers locally. */
const POLL_INTERVAL = 20;

/**
 * @param {Engine} engine
 * @param {Doubt} doubt
 * @param {number} deadline
 * @param {AbortSignal} signal
 * @returns {Promise<unknown>} The command's response.
 */
const resolve = async (engine, doubt, deadline, signal) => {
  const { membership, node, progress, responses } = engine.backend;
  const { position } = doubt;
  const limits = () => ({ signal, lifetime: membership, timeout: Math.max(deadline - monotonicNow(), 0) });
  // `stop` waits for the leader tasks, whose commands must not make it wait for an election too. A node
  // that has lost its directory applies no further entry.
  const mayLearn = () => monotonicNow() < deadline && !node.ending && !engine.hasLostStore;
  let status = 'undecided';
  try {
    while (mayLearn()) {
      status = await wait((done) => engine.call({ do: 'outcome', position }, done), limits());
      const isPending = status === 'undecided' || (status === 'applied' && progress.index < position.index);
      if (!isPending) break;
      await sleep(POLL_INTERVAL, limits());
    }
  } catch {
    // The wait has ended early. Its error says nothing about the command, but the status does.
  }
  if (status === 'never') {
    const leaderAddress = engine.backend.leaderAddress();
    throw Object.assign(notLeader(engine.leader), { leaderAddress, cause: doubt });
  }
  if (status !== 'applied') throw doubt;
  const response = responses.at(position.index);
  if (response !== undefined) return response;
  const message = 'the command is committed, so do not send it again, but this node does not have its result';
  throw failure(message, 'ERESPONSELOST', { outcome: 'applied', position, cause: doubt });
};

/**
 * Extends a command's request by the wait for its commit status.
 * @param {Engine} engine
 * @param {Start<unknown>} send
 * @param {number} timeout
 * @returns {Start<unknown>}
 */
const resolvingDoubt = (engine, send, timeout) => (done) => {
  const deadline = monotonicNow() + timeout;
  /** @type {AbortController | undefined} */
  let waiting;
  const cancel = send((/** @type {any} */ error, response) => {
    if (error?.code !== 'ELEADERSHIPLOST' || !error.position) return done(error, response);
    waiting = new AbortController();
    resolve(engine, error, deadline, waiting.signal).then((resolved) => done(undefined, resolved), done);
  });
  return () => {
    cancel?.();
    waiting?.abort();
  };
};

module.exports = resolvingDoubt;
