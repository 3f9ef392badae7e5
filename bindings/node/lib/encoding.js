'use strict';

// Commands, results and snapshots are always stored as JSON. The `v8` encoding wraps a value that
// JSON cannot reproduce as {"$skiff.v8": BASE64}, so one log can hold both encodings.

const { MAX_STRING_LENGTH } = require('node:buffer').constants;
const v8 = require('node:v8');

const { ApplyFailure } = require('./apply-failure');
const { checkJson, checkV8 } = require('./fidelity');

/** @import { Encoding, Path, Report, Visit } from './fidelity' */

const KEY = '$skiff.v8';
const PREFIX = `{"${KEY}":`;
/**
 * Starts a command or query for the lock table, and a snapshot that includes it. `JSON.stringify`
 * never writes `-0`, so no JSON value of a user has this marker, whichever release wrote it.
 */
const LOCK_KEY = '$skiff.lock';
const LOCK_MARKER = `{"${LOCK_KEY}":-0`;
const [VERSION_TAG, FORMAT_VERSION] = v8.serialize(null);
const MAX_PATH_SHOWN = 16;
const USE_PARTS = 'Use options.snapshotParts and options.restoreParts, and options.digest for comparisons';

/**
 * @param {{ encoding?: unknown }} options
 * @returns {Encoding}
 */
const encodingOf = (options) => (options.encoding === 'v8' ? 'v8' : 'json');

/** @param {string | number} key */
const accessor = (key) => {
  if (/^\d+$/.test(String(key))) return `[${key}]`;
  return /^[a-z_$][\w$]*$/i.test(String(key)) ? `.${key}` : `[${JSON.stringify(key)}]`;
};

/**
 * @param {string} subject
 * @param {Path} path
 */
const placeOf = (subject, path) => {
  const accessors = path.slice(0, MAX_PATH_SHOWN).map(accessor).join('');
  return `${subject}${accessors}${path.length > MAX_PATH_SHOWN ? '...' : ''}`;
};

/**
 * @param {string} subject
 * @param {string} what
 * @param {Path} path
 */
const unsupported = (subject, what, path) => new TypeError(`${placeOf(subject, path)} is ${what}`);

/**
 * @param {string} subject
 * @param {Encoding} encoding
 * @param {any} cause
 * @param {string} remedy
 */
const unencodable = (subject, encoding, cause, remedy) => {
  const problem = `the ${subject} cannot be written as ${encoding === 'json' ? 'JSON' : encoding}`;
  const error = new TypeError(`${problem}: ${cause?.message ?? cause}. ${remedy}`, { cause });
  return Object.assign(error, { code: 'EUNDECODABLE' });
};

/** The encoded value would exceed the longest string. */
class TooLong extends RangeError {}

/**
 * Runs the step of an encoding that makes its text. The value was checked before, so a RangeError
 * comes neither from its depth nor from its getters.
 * @param {() => string} write
 */
const toText = (write) => {
  try {
    return write();
  } catch (/** @type {any} */ cause) {
    if (cause?.name !== 'RangeError' && cause?.code !== 'ERR_STRING_TOO_LONG') throw cause;
    throw new TooLong(`it exceeds the ${MAX_STRING_LENGTH} characters that a string can hold`, { cause });
  }
};

/**
 * @param {unknown} value
 * @returns {string} JSON text.
 */
const wrapInV8 = (value) => {
  const bytes = v8.serialize(value);
  // Proves that the value can be read back.
  v8.deserialize(bytes);
  return toText(() => `${PREFIX}"${bytes.toString('base64')}"}`);
};

/**
 * @param {string} subject Names the value in errors.
 * @param {unknown} value
 * @param {Encoding} encoding
 * @param {(...change: Parameters<Report>) => boolean} [accepts] Whether a change is acceptable.
 * @param {Visit} [onVisit] Called only in the JSON encoding.
 * @returns {string} JSON text.
 */
const encode = (subject, value, encoding, accepts, onVisit) => {
  /** @type {Report} */
  const report = (change, what, path) => {
    if (!accepts?.(change, what, path)) throw unsupported(subject, what, path);
  };
  try {
    if (encoding === 'json') checkJson(value, report, onVisit);
    if (encoding === 'json' || checkV8(value, report)) {
      const text = toText(() => JSON.stringify(value));
      if (!text.startsWith(PREFIX)) return text;
      if (encoding === 'json') throw unsupported(subject, 'a reserved key', [KEY]);
    }
    return wrapInV8(value);
  } catch (cause) {
    if (cause instanceof TooLong) throw unencodable(subject, encoding, cause, subject === 'snapshot' ? USE_PARTS : 'Use smaller values');
    const alternative = encoding === 'json' && v8Accepts(value) ? ", or set encoding: 'v8', which keeps it" : '';
    throw unencodable(subject, encoding, cause, `Convert it to plain data${alternative}`);
  }
};

/** @param {unknown} value */
const v8Accepts = (value) => {
  try {
    encode('value', value, 'v8');
    return true;
  } catch {
    return false;
  }
};

/**
 * Conversions are harmless in a command, since every node applies the same converted copy.
 * @param {unknown} command
 * @param {Encoding} encoding
 */
const encodeCommand = (command, encoding) => {
  if (encoding === 'v8' && hasLockMarker(command)) {
    throw unencodable('command', encoding, unsupported('command', 'a reserved key', [LOCK_KEY]), 'Rename it');
  }
  return encode('command', command, encoding, isConversion);
};

/** @param {unknown} change */
const isConversion = (change) => change === 'converted';

/** @param {object} operation */
const encodeLockCommand = (operation) => `${LOCK_MARKER},${JSON.stringify(operation).slice(1)}`;

/** @param {any} value */
const hasLockMarker = (value) => Object.is(value?.[LOCK_KEY], -0);

/**
 * Decodes either encoding. A failure is an `ApplyFailure`: the writer could read the value, so a
 * node that rejected it would diverge.
 * @param {any} stored Parsed JSON.
 * @returns {any}
 */
const decode = (stored) => {
  const text = stored?.[KEY];
  if (typeof text !== 'string' || Object.keys(stored).length !== 1) return stored;
  // Not from the shared pool: decoded typed arrays are views of this buffer.
  const bytes = Buffer.alloc(Buffer.byteLength(text, 'base64'));
  bytes.write(text, 'base64');
  if (bytes[0] === VERSION_TAG && bytes[1] > FORMAT_VERSION) {
    throw new ApplyFailure(`a value has V8 format ${bytes[1]}, but this process reads up to ${FORMAT_VERSION}: upgrade Node.js`);
  }
  try {
    return v8.deserialize(bytes);
  } catch (cause) {
    const problem = `a value in the v8 encoding cannot be decoded (${/** @type {Error} */ (cause).message})`;
    throw new ApplyFailure(`${problem}: use the runtime that wrote it, such as Node.js or Bun`, { cause });
  }
};

module.exports = {
  LOCK_MARKER,
  decode,
  encode,
  encodeCommand,
  encodeLockCommand,
  encodingOf,
  hasLockMarker,
  placeOf,
  unencodable,
  unsupported,
  wrapInV8,
};
