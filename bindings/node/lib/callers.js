'use strict';

// Adds the program's frames to the stack of a rejection.
//
// Most errors are created in a callback of the addon or of a timer, where no caller is on the stack.
// A stack that is captured in the rejected promise's continuation lists the functions that await it.
// So the stack is captured there, after the failure, and a successful call captures none.

const { isPromise } = require('node:util').types;

/** @type {WeakSet<object>} An error that is thrown again must not grow each time. */
const extended = new WeakSet();

/**
 * Keeps the existing frames, which for an error of `apply` show the place of the throw.
 * @param {any} error
 */
const addCallers = (error) => {
  try {
    if (typeof error.stack !== 'string' || extended.has(error)) return;
    // In Node.js 26, `stack` is an accessor, which freezing does not protect.
    if (Object.isFrozen(error)) return;
    const here = { stack: '' };
    Error.captureStackTrace(here, addCallers);
    // The first line is the heading, and the second is the frame of `withCallers`.
    const frames = here.stack.split('\n').slice(2);
    if (frames.length === 0) return;
    extended.add(error);
    error.stack = [error.stack, ...frames].join('\n');
  } catch {
    // The program can throw `null`, and can replace the format of stacks.
  }
};

/**
 * @template T
 * @param {Promise<T>} promise
 * @returns {Promise<T>}
 */
const withCallers = async (promise) => {
  try {
    return await promise;
  } catch (error) {
    addCallers(error);
    throw error;
  }
};

/**
 * Applies `withCallers` to the promises that these methods return.
 * @param {any} owner
 * @param {string[]} names
 */
const showCallers = (owner, names) => {
  for (const name of names) {
    const method = owner[name];
    /** @param {unknown[]} args */
    owner[name] = function (...args) {
      const result = method.apply(this, args);
      return isPromise(result) ? withCallers(result) : result;
    };
    Object.defineProperties(owner[name], { name: { value: name }, length: { value: method.length } });
  }
};

module.exports = { showCallers, withCallers };
