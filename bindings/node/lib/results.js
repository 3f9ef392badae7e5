'use strict';

// The response to a command or query in built-in mode, as JSON: `{ value }` or `{ refusal }`, with the
// `index` of a command. `exact` and `fields` carry what JSON cannot; the first release ignores them.

const { inspect } = require('node:util');

const { decode, encode } = require('./encoding');
const { failure, judged } = require('./failure');
const { checkJson } = require('./fidelity');

/** @import { Encoding } from './fidelity' */
/** @import { Lifetime, Progress } from './wait' */

/** The most errors to keep for callers, and the milliseconds that a follower waits for its own. */
const MAX_THROWN = 10_000;
const LOCAL_APPLY_WAIT = 1000;

/**
 * @param {unknown} value
 * @returns {string | undefined} JSON text, unless the `v8` encoding refuses the value.
 */
const tryV8 = (value) => {
  try {
    return encode('result', value, 'v8');
  } catch {
    return undefined;
  }
};

/**
 * Whether JSON would drop content or expand a Buffer. Programs rely on other `toJSON` conversions.
 * @param {unknown} value
 */
const needsV8 = (value) => {
  if (value === undefined || typeof value === 'string' || Number.isFinite(value)) return false;
  let needs = false;
  checkJson(value, (change, what) => void (needs ||= change !== 'converted' || what === 'an instance of Buffer'));
  return needs;
};

/**
 * @param {unknown} value
 * @param {Encoding} encoding
 * @param {number} [index]
 */
const encodeValue = (value, encoding, index) => {
  if (encoding === 'v8' && value !== undefined) return encode('result', { value, ...(index && { index }) }, 'v8');
  const exact = needsV8(value) && tryV8(value);
  if (!exact) return JSON.stringify({ value, index });
  try {
    return JSON.stringify({ value, exact: JSON.parse(exact), index });
  } catch {
    // A BigInt or a cycle.
    return JSON.stringify({ exact: JSON.parse(exact), index });
  }
};

/**
 * @param {any} thrown
 * @param {number} [index] The command's index.
 */
const encodeRefusal = (thrown, index) => {
  try {
    const { name = 'Error', message = String(thrown), code } = thrown ?? {};
    const own = typeof thrown === 'object' ? Object.entries(thrown ?? {}) : [];
    const fields = own.map(([key, value]) => [key, tryV8(value)]).filter(([, text]) => text);
    return JSON.stringify({ refusal: { name, message, code, fields }, index });
  } catch {
    return JSON.stringify({ refusal: { name: 'Error', message: inspect(thrown) }, index });
  }
};

/**
 * @param {any} stored Parsed JSON.
 * @param {string} [outcome] Set for the response to a command.
 * @returns {{ value?: any, error?: Error, index?: number }}
 */
const decodeResponse = (stored, outcome) => {
  const more = outcome && { outcome };
  try {
    const { refusal, exact, value, index } = decode(stored) ?? {};
    if (!refusal) return { value: exact === undefined ? value : decode(exact), index };
    const { name, message, code, fields = [] } = refusal;
    const error = failure(message, code, { name });
    for (const [key, text] of fields) {
      Object.defineProperty(error, key, { value: decode(JSON.parse(text)), configurable: true, enumerable: true, writable: true });
    }
    return { error: Object.assign(error, more), index };
  } catch (cause) {
    return { error: failure(`the result cannot be read: ${/** @type {Error} */ (cause).message}`, 'EUNDECODABLE', { cause, ...more }) };
  }
};

/**
 * The result of `commandIndexed`.
 * @param {{ result: unknown, index?: number }} response
 */
const indexed = ({ result, index }) => {
  if (index !== undefined) return { result, index };
  throw failure('the command was applied, but the leader does not report its index: upgrade it', 'EUPGRADE', { outcome: 'applied' });
};

/** Gives a local caller the error that this node's `apply` threw, with its class and stack. */
class Responses {
  /** @type {Map<number, unknown>} */
  #thrown = new Map();
  #waiting = 0;
  #progress;
  #lifetime;
  #hasRequests;

  /**
   * @param {Progress} progress
   * @param {Lifetime} lifetime
   * @param {() => boolean} hasRequests Whether a local request is in flight.
   */
  constructor(progress, lifetime, hasRequests) {
    this.#progress = progress;
    this.#lifetime = lifetime;
    this.#hasRequests = hasRequests;
  }

  /**
   * @param {number} index
   * @param {unknown} thrown
   */
  remember(index, thrown) {
    // Any other value reaches the caller as an Error that describes it.
    if (!(thrown instanceof Error)) return;
    this.#thrown.set(index, thrown);
    if (this.#thrown.size > MAX_THROWN) this.#thrown.delete(this.#thrown.keys().next().value ?? 0);
    this.#forgetIfIdle();
  }

  /**
   * @param {unknown} stored The response to a command, as parsed JSON.
   * @param {(error?: unknown, value?: any, index?: number) => void} done
   */
  deliver(stored, done) {
    const { value, error, index } = decodeResponse(stored, 'applied');
    if (!error || index === undefined) return done(error, value, index);
    const finish = () => {
      const original = this.#thrown.has(index) && judged(this.#thrown.get(index), 'applied');
      this.#thrown.delete(index);
      this.#waiting--;
      this.#forgetIfIdle();
      done(original || error);
    };
    this.#waiting++;
    if (this.#progress.index >= index) return finish();
    // A follower can get the leader's response before it applies the command itself.
    const limits = { timeout: LOCAL_APPLY_WAIT, lifetime: this.#lifetime };
    this.#progress.until(() => this.#progress.index >= index, limits).then(finish, finish);
  }

  #forgetIfIdle() {
    if (this.#waiting === 0 && !this.#hasRequests()) this.#thrown.clear();
  }
}

module.exports = { Responses, decodeResponse, encodeRefusal, encodeValue, indexed };
