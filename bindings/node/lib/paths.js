'use strict';

const { fileURLToPath } = require('node:url');

/**
 * Converts a `file:` URL to a path. Any other value is left for the caller to check.
 * @template T
 * @param {string} name Names the value in errors.
 * @param {T | URL} value
 * @param {'EINVAL' | 'EOPTIONS'} [code]
 * @returns {T | string}
 */
const toPath = (name, value, code = 'EINVAL') => {
  if (!(value instanceof URL)) return value;
  try {
    return fileURLToPath(value);
  } catch (cause) {
    throw Object.assign(new TypeError(`${name} must be a path or a local file: URL, not ${value.href}`, { cause }), { code });
  }
};

module.exports = toPath;
