'use strict';

// Captures the state for a comparison, as JSON text. The addon hashes that text on another thread,
// so commands and the event loop wait only for `JSON.stringify`.

const { types } = require('node:util');

const { encodingOf, unsupported } = require('./encoding');
const { failure } = require('./failure');
const { checkJson, checkV8, tagOf } = require('./fidelity');
const { clearTimeout, setTimeout } = require('./timers');

/**
 * @typedef {object} DigestOptions
 * @property {unknown} [encoding]
 * @property {() => any} [digest]
 * @property {() => any} [snapshot]
 * @property {unknown} [snapshotParts]
 */

/** A snapshot that is checked for lost content in an automatic comparison has at most this length. */
const CHECKED_LENGTH = 1 << 20;
/** The values that a state may expand to, for each of its objects and in any case. */
const EXPANSION = { perObject: 1000, base: 100_000 };
/** Hexadecimal or base64 text. */
const ENCODED_BYTES = /^[\w+/=-]{16,}$/;

/**
 * Converts a value of the `v8` encoding to plain data. What a JSON snapshot changes without notice,
 * such as an undefined property or -0, `JSON.stringify` then changes too. A restored state would
 * otherwise differ from a replayed one. Members compare the result, so a change needs a new
 * `DigestSource` in the addon.
 * @param {unknown} root
 */
const toPlain = (root) => {
  /** @type {Map<object, { plain: unknown, size: number } | null>} `null` while the object is converted. */
  const known = new Map();
  // JSON repeats an object for each reference to it, so this can grow exponentially.
  let size = 0;
  /** @type {(value: any) => unknown} */
  const convertObject = (value) => {
    if (Array.isArray(value)) return value.map(convert);
    if (types.isMap(value)) return { '#unordered': Array.from(value, (entry) => entry.map(convert)) };
    if (types.isSet(value)) return { '#unordered': Array.from(value, convert) };
    if (types.isDate(value) || types.isRegExp(value)) return { [`#${tagOf(value)}`]: String(value.valueOf()) };
    if (types.isArrayBuffer(value)) return { '#bytes': Buffer.from(value).toString('base64') };
    if (types.isArrayBufferView(value)) return { '#bytes': Buffer.from(value.buffer, value.byteOffset, value.byteLength).toString('base64') };
    return Object.fromEntries(Object.keys(value).map((key) => [key, convert(value[key])]));
  };
  /** @type {(value: any) => unknown} */
  const convert = (value) => {
    if (typeof value === 'bigint') return { '#bigint': String(value) };
    if (typeof value === 'number' && !Number.isFinite(value)) return { '#number': String(value) };
    if (typeof value !== 'object' || value === null) return value;
    const earlier = known.get(value);
    if (earlier === null) throw new TypeError('it has a cycle');
    const before = size;
    size += earlier?.size ?? 1;
    if (earlier) return earlier.plain;
    known.set(value, null);
    const plain = convertObject(value);
    known.set(value, { plain, size: size - before });
    return plain;
  };
  const plain = convert(root);
  if (size > EXPANSION.base + EXPANSION.perObject * known.size) throw new RangeError('its objects share too many references');
  return plain;
};

/**
 * A snapshot that the program has serialized itself is compared by its content, if that is JSON.
 * Other bytes are not compared, because equal states may have different ones.
 * @param {unknown} state
 */
const unserialized = (state) => {
  const isBytes = types.isArrayBufferView(state) || types.isArrayBuffer(state);
  if (isBytes || (typeof state === 'string' && ENCODED_BYTES.test(state))) {
    throw failure('options.snapshot returns bytes, which can differ for equal states: add options.digest', 'EDIGEST');
  }
  if (typeof state !== 'string') return state;
  try {
    return JSON.parse(state);
  } catch {
    return state;
  }
};

/**
 * @param {DigestOptions} options
 * @param {'digest' | 'snapshot'} subject
 * @param {unknown} result
 * @param {boolean} isRequested
 */
const toText = (options, subject, result, isRequested) => {
  if (result === undefined) {
    throw failure(`options.${subject} returned undefined: return a value that represents the state`, 'EDIGEST');
  }
  const state = subject === 'snapshot' ? unserialized(result) : result;
  /** @type {import('./fidelity').Report} */
  const refuseLoss = (change, what, path) => {
    if (change === 'lost') throw unsupported(subject, what, path);
  };
  try {
    if (subject === 'digest' || encodingOf(options) === 'v8') {
      checkV8(state, refuseLoss);
      return JSON.stringify(toPlain(state));
    }
    const text = JSON.stringify(state);
    // For a large state, the check would multiply the pause. Its snapshots report the loss too.
    if (isRequested || text.length <= CHECKED_LENGTH) checkJson(state, refuseLoss);
    return text;
  } catch (/** @type {any} */ cause) {
    const remedy = 'let options.digest return plain data, such as a checksum';
    throw failure(`the result of options.${subject} cannot be hashed (${cause?.message}): ${remedy}`, 'EDIGEST');
  }
};

/**
 * Parts are not hashed, because equal states can be split differently.
 * @param {DigestOptions} options
 * @returns {Error | undefined} Why these options rule out comparisons, if they do.
 */
const digestRefusal = (options) => {
  if (typeof options.digest === 'function' || typeof options.snapshotParts !== 'function') return undefined;
  return failure('a node with options.snapshotParts is compared only by options.digest: add that option', 'EDIGEST');
};

/** Calls the program's function for each comparison. */
class StateCapture {
  /** @type {Promise<unknown> | undefined} Resolves when a call of `digest` ends that commands no longer await. */
  abandoned;
  #options;

  /** @param {DigestOptions} options */
  constructor(options) {
    this.#options = options;
  }

  /**
   * @param {unknown} lockTable
   * @param {number | null} maxPause The milliseconds for which commands may wait; `null` if a caller
   *   has requested the comparison.
   * @returns {Promise<string | (() => Promise<string>)>} The text, or a function that commands do not await.
   */
  async capture(lockTable, maxPause) {
    const options = this.#options;
    const refusal = digestRefusal(options);
    if (refusal) throw refusal;
    if (this.abandoned) throw failure('the previous call of options.digest has not ended: make that function quicker', 'EDIGEST');
    const subject = typeof options.digest === 'function' ? 'digest' : 'snapshot';
    const locks = JSON.stringify(lockTable);
    /** @param {unknown} state */
    const withLocks = (state) => `{"state":${toText(options, subject, state, maxPause === null)},"locks":${locks}}`;

    let state = options[subject] ? options[subject]() : null;
    if (typeof state?.then === 'function') {
      // `snapshot` is always awaited, because a program relies on `apply` not running beside it.
      state = await (subject === 'digest' && maxPause !== null ? this.#awaitBriefly(state, maxPause) : state);
    }
    if (subject === 'digest' && typeof state === 'function') return async () => withLocks(await state());
    return withLocks(state);
  }

  /**
   * Rejects if the promise takes too long. Commands then continue, so its result would be of no use.
   * @param {PromiseLike<unknown>} result
   * @param {number} maxPause
   */
  #awaitBriefly(result, maxPause) {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => {
        this.abandoned = ended;
        const remedy = 'let it return a checksum, or a function that reads a view of the state';
        reject(failure(`options.digest has made commands wait for ${maxPause} ms: ${remedy}`, 'EDIGEST'));
      }, maxPause);
      const ended = Promise.resolve(result)
        .then(resolve, reject)
        .finally(() => {
          clearTimeout(timer);
          this.abandoned = undefined;
        });
    });
  }
}

module.exports = { StateCapture, digestRefusal };
