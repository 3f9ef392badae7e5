'use strict';

// Validates the arguments of methods. Every error is a TypeError with the code `EINVAL`.

const { inspect } = require('node:util');

const addon = require('./addon');

/** @typedef {'linearizable' | 'lease' | 'local' | { maxStaleness: number } | { atLeast: number }} Consistency */
/** @typedef {{ name: string, ttl: number, signal?: AbortSignal, timeout?: number }} LockRequest */

const TTL = { default: 10_000, min: 100, max: 86_400_000 };
const MAX_LOCK_NAME = 1024;
const MAX_HOLD_NAME = 128;

/**
 * @param {string} name
 * @param {string} expected
 * @param {unknown} value
 */
const invalid = (name, expected, value) => {
  const shown = inspect(value, { depth: 1, maxStringLength: 80, maxArrayLength: 5, breakLength: Infinity });
  return Object.assign(new TypeError(`${name} must be ${expected}, not ${shown}`), { code: 'EINVAL' });
};

/**
 * @param {string} name
 * @param {any} value
 * @param {number} min
 * @param {number} [max]
 * @returns {number}
 */
const integer = (name, value, min, max) => {
  if (Number.isSafeInteger(value) && value >= min && value <= (max ?? value)) return value;
  throw invalid(name, max ? `a whole number from ${min} to ${max}` : `a whole number of at least ${min}`, value);
};

/**
 * @param {string} name
 * @param {unknown} value
 */
const text = (name, value) => {
  if (typeof value === 'string' && value !== '') return value;
  throw invalid(name, 'a non-empty string', value);
};

/**
 * @param {string} name
 * @param {unknown} value
 * @returns {string}
 */
const address = (name, value) => {
  try {
    return addon.parseDialAddress(value);
  } catch {
    throw invalid(name, 'an address of the form HOST:PORT', value);
  }
};

/**
 * @template T
 * @param {string} name
 * @param {T} value
 */
const callable = (name, value) => {
  if (typeof value === 'function') return value;
  throw invalid(name, 'a function', value);
};

/**
 * @param {any} value
 * @returns {AbortSignal | undefined}
 */
const signal = (value) => {
  if (value === undefined || value === null) return undefined;
  if (typeof value.addEventListener === 'function' && typeof value.removeEventListener === 'function') return value;
  throw invalid('signal', 'an AbortSignal', value);
};

/**
 * Checks an options argument that may have these keys. The result omits `null` values.
 * @param {any} given
 * @param {string[]} keys
 * @returns {{ signal?: AbortSignal, timeout?: number, [key: string]: any }}
 */
const options = (given, keys) => {
  const expected = `an object with the keys ${keys.join(', ')}`;
  if (typeof (given ?? {}) !== 'object' || given instanceof AbortSignal) throw invalid('the options', expected, given);
  const entries = Object.entries(given ?? {}).filter(([, value]) => value !== null && value !== undefined);
  const unknown = entries.find(([key]) => !keys.includes(key));
  if (unknown) throw invalid('an option', `one of ${keys.join(', ')}`, unknown[0]);
  const checked = Object.fromEntries(entries);
  const { timeout } = checked;
  if (timeout !== undefined && !(Number.isFinite(timeout) && timeout > 0)) {
    throw invalid('timeout', 'a number of milliseconds above zero', timeout);
  }
  signal(checked.signal);
  return checked;
};

/** @param {unknown} given */
const limits = (given) => options(given, ['signal', 'timeout']);

/**
 * Checks the key in the options of a command. A key that is `undefined` is an error, because a missing
 * HTTP header would otherwise turn the deduplication off unnoticed.
 * @param {any} given
 * @returns {string | undefined}
 */
const commandKey = (given) => {
  if (typeof given !== 'object' || given === null || !('key' in given)) return undefined;
  // All lone surrogates would reach the addon as one character.
  if (/\p{Cs}/u.test(text('key', given.key))) throw invalid('key', 'well-formed text', given.key);
  return given.key;
};

/** @param {unknown} given */
const commandOptions = (given) => ({ ...options(given, ['signal', 'timeout', 'key']), key: commandKey(given) });

/**
 * @param {any} given
 * @returns {Consistency}
 */
const consistency = (given = 'linearizable') => {
  if (['linearizable', 'lease', 'local'].includes(given)) return given;
  const keys = typeof given === 'object' ? Object.keys(given).join() : '';
  if (keys === 'maxStaleness') return { maxStaleness: integer('maxStaleness', given.maxStaleness, 0) };
  if (keys === 'atLeast') return { atLeast: integer('atLeast', given.atLeast, 0) };
  throw invalid('consistency', "'linearizable', 'lease', 'local', { maxStaleness } or { atLeast }", given);
};

/** @param {any} given */
const position = (given) => {
  const instance = given?.instance;
  if (typeof instance !== 'string' || !/^[0-9a-f]{32}$/.test(instance)) {
    throw invalid('position', 'the `position` of an error', given);
  }
  return { instance, term: integer('position.term', given.term, 1), index: integer('position.index', given.index, 1) };
};

/**
 * @param {any} name
 * @param {unknown} given
 * @returns {LockRequest}
 */
const lockRequest = (name, given) => {
  if (text('name', name).length > MAX_LOCK_NAME) throw invalid('name', `at most ${MAX_LOCK_NAME} characters long`, name);
  const { ttl = TTL.default, ...rest } = options(given, ['ttl', 'signal', 'timeout']);
  return { name, ttl: integer('ttl', ttl, TTL.min, TTL.max), ...rest };
};

/** @param {any} name */
const holdName = (name) => {
  if (Buffer.byteLength(text('name', name)) <= MAX_HOLD_NAME && !/[\p{Cc}\p{Cs}]/u.test(name)) return name;
  throw invalid('name', `at most ${MAX_HOLD_NAME} bytes of text without control characters`, name);
};

/**
 * @param {string} name
 * @param {unknown} value
 */
const boolean = (name, value) => {
  if (typeof value === 'boolean') return value;
  throw invalid(name, 'true or false', value);
};

module.exports = {
  address,
  boolean,
  callable,
  commandKey,
  commandOptions,
  consistency,
  holdName,
  integer,
  invalid,
  limits,
  lockRequest,
  options,
  position,
  signal,
  text,
};
