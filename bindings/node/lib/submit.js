'use strict';

const { MAX_DELAY, wait } = require('./wait');

/**
 * @typedef {(error: unknown, result: any, index?: number) => void} Done
 * @typedef {{ command(text: string, timeout: number, done: Done): () => void }} Engine
 */

/**
 * Proposes an encoded command.
 * @param {Engine} engine
 * @param {string} text
 * @param {number} timeout
 * @param {AbortSignal} [signal]
 * @returns {Promise<{ result: any, index?: number }>}
 */
const submit = (engine, text, timeout, signal) =>
  wait(
    (done) => engine.command(text, Math.min(timeout, MAX_DELAY), (error, result, index) => done(error, { result, index })),
    { signal, outcome: 'unknown' },
  );

module.exports = submit;
