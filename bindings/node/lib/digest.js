'use strict';

const { createHash } = require('node:crypto');
const { types } = require('node:util');

const { failure } = require('./failure');
const { tagOf } = require('./fidelity');

/** @param {string | NodeJS.ArrayBufferView} data */
const hash = (data) => createHash('sha256').update(data).digest('hex');

/**
 * Describes a value regardless of the order of its keys and of its Map and Set entries. Neither
 * encoding can serve for this: both give different bytes for equal values.
 * @param {any} value
 * @param {Set<object>} ancestors
 * @returns {string}
 */
const canonical = (value, ancestors) => {
  if (typeof value === 'string') return JSON.stringify(value);
  if (typeof value === 'bigint') return `${value}n`;
  if (typeof value !== 'object' || value === null) return String(value);
  if (ancestors.has(value)) {
    throw failure('a value with a cycle cannot be hashed: return one without cycles from options.digest', 'EDIGEST');
  }
  ancestors.add(value);
  const parts = [];
  if (types.isArrayBufferView(value)) parts.push(hash(value));
  else if (types.isArrayBuffer(value)) parts.push(hash(new Uint8Array(value)));
  else if (types.isDate(value) || types.isRegExp(value)) parts.push(String(value.valueOf()));
  else if (types.isMap(value) || types.isSet(value)) for (const entry of value) parts.push(canonical(entry, ancestors));
  else for (const key of Object.keys(value)) parts.push(`${JSON.stringify(key)}:${canonical(value[key], ancestors)}`);
  ancestors.delete(value);
  return `${tagOf(value)}(${hash(parts.sort().join())})`;
};

/**
 * Members compare these numbers, so the result for a value must not change between releases.
 * @param {unknown} value
 * @returns {bigint} An unsigned 64-bit hash.
 */
const digest = (value) => BigInt(`0x${hash(canonical(value, new Set())).slice(0, 16)}`);

module.exports = digest;
