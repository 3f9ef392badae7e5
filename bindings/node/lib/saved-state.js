'use strict';

// Reads what a custom persistence has saved, and explains the usual mistakes of one.

const { inspect } = require('node:util');

const { setTimeout } = require('./timers');

/** The entries in one batch of a saved log. */
const BATCH = 100;

/** The methods of a persistence. Each takes a callback as its last argument. */
const METHODS = ['loadMeta', 'lastAppliedCommitIndex', 'saveMeta', 'appendMeta', 'applyLog'];

/** Milliseconds that the callback may follow the resolution of a method's promise without a warning. */
const CALLBACK_GRACE = 1000;

/**
 * Also accepts the digits that a store of strings returns.
 * @param {string} name
 * @param {any} value
 * @returns {number}
 */
const savedNumber = (name, value) => {
  const isPrintable = typeof value === 'string' || typeof value === 'bigint' || Buffer.isBuffer(value);
  const isDigits = isPrintable && /^\d+$/.test(String(value));
  const number = isDigits ? Number(String(value)) : value || 0;
  // The first release truncated any other number.
  if (typeof number === 'number') return number;
  throw new TypeError(`${name} is ${inspect(value, { depth: 0, maxStringLength: 80 })}: it must be a whole number`);
};

/**
 * The jobs that apply the saved entries after `applied`, up to `committed`.
 * @param {ArrayLike<{ term: number, command: unknown }>} log
 * @param {number} applied
 * @param {number} committed
 */
function* savedBatches(log, applied, committed) {
  for (let at = applied; at < committed; at += BATCH) {
    const entries = Array.prototype.slice.call(log, at, at + BATCH);
    // The state machine gets copies, which it may modify.
    const reparse = () => ({ entries: JSON.parse(JSON.stringify(entries.map(({ term, command }) => ({ term, command })))) });
    yield {
      do: 'apply',
      saved: true,
      first: at + 1,
      reparse,
      get entries() {
        return reparse().entries;
      },
    };
  }
}

/**
 * Wraps the node's persistence to warn of a method that resolves a promise instead of calling back.
 * The promise cannot replace the callback: it may resolve before the data is durable.
 * @param {{ options: { persistence: any }, warn(message: string, code: string): void }} node
 */
const watchCallbacks = (node) => {
  const { persistence } = node.options;
  /** @param {string} method */
  const watched = (method) => (/** @type {any[]} */ ...args) => {
    const callback = args.pop();
    let hasAnswered = false;
    const returned = persistence[method](...args, (/** @type {unknown[]} */ ...results) => {
      hasAnswered = true;
      callback(...results);
    });
    const warn = () => {
      const message = `persistence.${method} resolved a promise, but has not called its callback: call it`;
      if (!hasAnswered) node.warn(message, 'EPROVIDER');
    };
    const resolved = () => {
      if (persistence[method].length <= args.length) warn();
      else if (!hasAnswered) setTimeout(warn, CALLBACK_GRACE).unref();
    };
    if (typeof returned?.then === 'function') returned.then(resolved, () => {});
    return returned;
  };
  return Object.fromEntries(METHODS.filter((method) => persistence[method]).map((method) => [method, watched(method)]));
};

module.exports = { savedBatches, savedNumber, watchCallbacks };
