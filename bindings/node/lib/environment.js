'use strict';

// Reads a node's options from environment variables. The addon has the rules.

const addon = require('./addon');
const check = require('./arguments');

/**
 * @param {unknown} prefix
 * @returns {Record<string, unknown>} It omits the options that have no variable and no default.
 */
const env = (prefix) => {
  const name = check.text('prefix', prefix);
  try {
    const options = JSON.parse(addon.readEnvironment(name, { ...process.env }));
    return Object.fromEntries(Object.entries(options).filter(([, value]) => value !== null));
  } catch (/** @type {any} */ error) {
    throw Object.assign(new TypeError(error.message), { code: 'EOPTIONS' });
  }
};

module.exports = env;
