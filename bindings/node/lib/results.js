'use strict';

// The response to a command or query in built-in mode, as JSON: `{ value }` or `{ refusal }`, with the
// `index` of a command.
//
// Every node applies every command, so a node can give its own caller the original of a result or
// error that JSON cannot carry. Encoding it instead could be expensive: `(c) => map.set(c.key, c)`
// returns the whole state.

const { inspect } = require('node:util');

const { decode, encode, unsupported } = require('./encoding');
const { failure, judged } = require('./failure');
const { checkJson } = require('./fidelity');

/** @import { Encoding } from './fidelity' */
/** @import { Lifetime, Progress, Start } from './wait' */

/**
 * @typedef {object} Response
 * @property {any} [value]
 * @property {Error} [error]
 * @property {number} [index]
 * @property {string} [inexact] Names the part of the result that `value` does not reproduce.
 */

/** The milliseconds that a follower waits to apply a command that the leader has answered. */
const LOCAL_APPLY_WAIT = 1000;

/**
 * Finds content that JSON would drop, or a Buffer. Programs rely on other `toJSON` conversions.
 * @param {unknown} value
 */
const inexactPart = (value) => {
  if (value === undefined || value === null || typeof value === 'string' || typeof value === 'boolean') return undefined;
  if (Number.isFinite(value)) return undefined;
  /** @type {string | undefined} */
  let found;
  checkJson(value, (change, what, path) => {
    if (change !== 'converted' || what === 'an instance of Buffer') found ??= unsupported('result', what, path).message;
  });
  return found;
};

/** @param {string} inexact Names the part of a result that JSON would drop. */
const uncarried = (inexact) => {
  const remedy = "return plain data from apply, or set encoding: 'v8' on every member";
  return Object.assign(new TypeError(`${inexact}, which JSON cannot carry: ${remedy}`), { code: 'EUNDECODABLE' });
};

/**
 * @param {unknown} value
 * @param {Encoding} encoding
 * @param {number} index
 * @param {(index: number, original: { value: unknown }) => void} keep Called if the response is inexact.
 */
const encodeResult = (value, encoding, index, keep) => {
  if (encoding === 'v8' && value !== undefined) return encode('result', { value, index }, 'v8');
  const inexact = inexactPart(value);
  if (!inexact) return JSON.stringify({ value, index });
  keep(index, { value });
  try {
    return JSON.stringify({ value, index, inexact });
  } catch {
    // A BigInt or a cycle. A caller without the original must not get `undefined` instead.
    return encodeRefusal(uncarried(inexact), index);
  }
};

/**
 * Only clients get answers, and each of them reads both encodings.
 * @param {unknown} value
 * @param {Encoding} encoding
 */
const encodeAnswer = (value, encoding) => {
  const needsV8 = value !== undefined && (encoding === 'v8' || inexactPart(value));
  return needsV8 ? encode('answer', { value }, 'v8') : JSON.stringify({ value });
};

/**
 * @param {[string, unknown]} field
 * @returns {[string, string][]} The encoded field, unless the `v8` encoding refuses it.
 */
const encodeField = ([key, value]) => {
  try {
    return [[key, encode('field', value, 'v8')]];
  } catch {
    return [];
  }
};

/**
 * @param {any} thrown
 * @param {number} [index] The command's index.
 */
const encodeRefusal = (thrown, index) => {
  try {
    const { name = 'Error', message = String(thrown), code } = thrown ?? {};
    const fields = typeof thrown === 'object' ? Object.entries(thrown ?? {}).flatMap(encodeField) : [];
    return JSON.stringify({ refusal: { name, message, code, fields }, index });
  } catch {
    return JSON.stringify({ refusal: { name: 'Error', message: inspect(thrown) }, index });
  }
};

/**
 * The response to a command for which `apply` threw. The addon recognises its start, and the members
 * compare which commands have such a response.
 * @param {unknown} thrown
 * @param {number} index
 */
const encodeRejection = (thrown, index) => `{"rejected":true,${encodeRefusal(thrown, index).slice(1)}`;

/**
 * @param {any} stored Parsed JSON.
 * @param {string} [outcome] Set for the response to a command.
 * @returns {Response}
 */
const decodeResponse = (stored, outcome) => {
  try {
    const response = decode(stored) ?? {};
    if (!response.refusal) return { value: response.value, index: response.index, inexact: response.inexact };
    const { name, message, code, fields = [] } = response.refusal;
    const error = failure(message, code, { name });
    for (const [key, text] of fields) {
      const field = decode(JSON.parse(text));
      Object.defineProperty(error, key, { value: field, configurable: true, enumerable: true, writable: true });
    }
    return { error: outcome ? judged(error, outcome) : error, index: response.index };
  } catch (cause) {
    const message = `the result cannot be read: ${/** @type {Error} */ (cause).message}`;
    return { error: failure(message, 'EUNDECODABLE', { cause, ...(outcome && { outcome }) }) };
  }
};

/**
 * The result of `commandIndexed`.
 * @param {{ result: unknown, index?: number }} response
 */
const indexed = ({ result, index }) => {
  if (index !== undefined) return { result, index };
  const message = 'the command was applied, but the leader does not report its index: upgrade it';
  throw failure(message, 'ERESPONSELOST', { outcome: 'applied' });
};

/** Delivers responses to a node's own callers, with the originals of inexact results and of errors. */
class Responses {
  /** @type {Map<number, { value: unknown } | { error: Error }>} In index order. */
  #originals = new Map();
  /** @type {Map<number, number>} Counts the commands in flight by the index applied before them, oldest first. */
  #pending = new Map();
  /** @type {{ indices: number[], answers: string[] }[]} The batches since the oldest command in flight. */
  #batches = [];
  #progress;
  #lifetime;
  #warn;

  /**
   * @param {Progress} progress
   * @param {Lifetime} lifetime
   * @param {(message: string, code: string) => void} warn
   */
  constructor(progress, lifetime, warn) {
    this.#progress = progress;
    this.#lifetime = lifetime;
    this.#warn = warn;
  }

  /**
   * @param {number} index
   * @param {{ value: unknown } | { error: Error }} original
   */
  keep(index, original) {
    if (this.#pending.size > 0) this.#originals.set(index, original);
  }

  /**
   * Keeps a batch's responses for the commands in flight, whose leader may be lost before it answers.
   * @param {number[]} indices
   * @param {string[]} answers Grows while the batch is applied.
   */
  keepBatch(indices, answers) {
    if (this.#pending.size > 0) this.#batches.push({ indices, answers });
  }

  /**
   * This node's own response to a command in flight, as parsed JSON, if it has applied the entry.
   * @param {number} index
   * @returns {unknown}
   */
  at(index) {
    // A batch that has ended early shares its last indices with the next one.
    const batch = this.#batches.findLast(({ indices }) => indices[0] <= index);
    const answer = batch?.answers[batch.indices.indexOf(index)];
    return answer && JSON.parse(answer);
  }

  /**
   * @param {Start<unknown>} send Sends a command, and yields its response as parsed JSON.
   * @param {(error?: unknown, value?: any, index?: number) => void} done
   * @returns {() => void} Stops waiting.
   */
  request(send, done) {
    const after = this.#progress.index;
    this.#pending.set(after, (this.#pending.get(after) ?? 0) + 1);
    let isAwaited = true;
    /** @param {Response} [response] */
    const finish = (response) => {
      if (!isAwaited) return;
      isAwaited = false;
      this.#release(after);
      if (response) done(response.error, response.value, response.index);
    };
    const cancel = send((error, stored) => {
      const response = error ? { error: /** @type {Error} */ (error) } : decodeResponse(stored, 'applied');
      if (response.index === undefined || !(response.error || response.inexact)) finish(response);
      else this.#awaitOriginal(response, response.index, finish);
    });
    return () => {
      finish();
      cancel?.();
    };
  }

  /**
   * @param {Response} response
   * @param {number} index
   * @param {(response: Response) => void} finish
   */
  #awaitOriginal(response, index, finish) {
    const deliver = () => finish(this.#withOriginal(response, index));
    if (this.#progress.index >= index) return deliver();
    const limits = { timeout: LOCAL_APPLY_WAIT, lifetime: this.#lifetime };
    this.#progress.until(() => this.#progress.index >= index, limits).then(deliver, deliver);
  }

  /**
   * @param {Response} response
   * @param {number} index
   * @returns {Response}
   */
  #withOriginal(response, index) {
    const original = this.#originals.get(index);
    this.#originals.delete(index);
    if (original) return 'error' in original ? { error: judged(original.error, 'applied') } : { ...original, index };
    // Not an error, because the command has been applied.
    if (response.inexact) {
      this.#warn("this node is behind, so a caller got a result in its JSON form: set encoding: 'v8'", 'ECONVERTED');
    }
    return response;
  }

  /**
   * Also drops the originals and the batches that are older than every command in flight.
   * @param {number} after
   */
  #release(after) {
    const left = (this.#pending.get(after) ?? 0) - 1;
    if (left > 0) return void this.#pending.set(after, left);
    this.#pending.delete(after);
    const [oldest = Infinity] = this.#pending.keys();
    while (this.#batches[0]?.indices.every((index) => index <= oldest)) this.#batches.shift();
    for (const index of this.#originals.keys()) {
      if (index > oldest) break;
      this.#originals.delete(index);
    }
  }
}

module.exports = { Responses, decodeResponse, encodeAnswer, encodeRefusal, encodeRejection, encodeResult, indexed, uncarried };
