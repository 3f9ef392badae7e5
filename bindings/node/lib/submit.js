'use strict';

const { MAX_DELAY, wait } = require('./wait');

/**
 * @typedef {(error: unknown, result: any, index?: number) => void} Done
 * @typedef {{ command(text: string, timeout: number, done: Done, key?: string): () => void }} Engine
 */

/**
 * Proposes an encoded command.
 * @param {Engine} engine
 * @param {string} text
 * @param {number} timeout
 * @param {AbortSignal} [signal]
 * @param {string} [key]
 * @returns {Promise<{ result: any, index?: number }>}
 */
const submit = (engine, text, timeout, signal, key) =>
  wait(
    (done) => engine.command(text, Math.min(timeout, MAX_DELAY), (error, result, index) => done(error, { result, index }), key),
    { signal, outcome: 'unknown' },
  );

module.exports = submit;
