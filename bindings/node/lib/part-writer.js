'use strict';

// Encodes the parts of one snapshot, a chunk of lines at a time. `native/parts.rs` of the addon
// describes the format.

const { inspect } = require('node:util');

const { invalid } = require('./arguments');
const { failure } = require('./failure');
const spent = require('./turn');
const { Lifetime, promised, wait } = require('./wait');

/** A chunk ends with the part that reaches this many characters. */
const CHUNK_LENGTH = 256 << 10;

/**
 * Both functions return JSON text, which has no line break.
 * @typedef {object} PartEncoder
 * @property {(part: unknown) => string} encode
 * @property {(text: string) => string} finish Completes the text of the last part.
 */

/**
 * Each part is held back until the next one shows that it is not the last, so a chunk can be empty.
 * @param {any} source The result of `options.snapshotParts`.
 * @param {PartEncoder} encoder
 */
async function* chunksOf(source, { encode, finish }) {
  const parts = typeof source === 'function' ? await source() : source;
  // A string is iterable too, but its characters are not meant.
  const isIterable = typeof parts === 'object' && parts !== null && (Symbol.iterator in parts || Symbol.asyncIterator in parts);
  if (!isIterable) throw invalid('the result of options.snapshotParts', 'an iterable, or a function that returns one', parts);
  let lines = '';
  let held = '';
  // Commands wait for the first chunk of a view, so that chunk ends as soon as one part is read.
  let chunkLength = typeof source === 'function' ? 0 : CHUNK_LENGTH;
  for await (const part of parts) {
    if (held) lines += `${held}\n`;
    held = encode(part);
    // The request for the next chunk arrives in a later turn of the event loop.
    if (lines.length < chunkLength && !spent()) continue;
    yield lines;
    lines = '';
    chunkLength = CHUNK_LENGTH;
  }
  if (held) yield `${lines}${finish(held)}\n`;
}

class PartWriter {
  #chunks;
  #hasStarted = false;
  #lifetime = new Lifetime();

  /**
   * @param {unknown} source The result of `options.snapshotParts`.
   * @param {PartEncoder} encoder
   */
  constructor(source, encoder) {
    /** Whether commands may run while the parts are read. */
    this.isView = typeof source === 'function';
    this.#chunks = chunksOf(source, encoder);
  }

  /**
   * Reads the first part of a view. Call it while commands wait: a function or generator that takes
   * its view only when it starts would otherwise see a later state.
   */
  async open() {
    if (this.isView) await this.#read();
  }

  /** @returns {Promise<string>} The lines of the next parts, or an empty string after the last. */
  async next() {
    let chunk = await this.#read();
    while (chunk === '') chunk = await this.#read();
    return chunk ?? '';
  }

  /** @returns {Promise<string | void>} The next chunk, if there is one. */
  async #read() {
    const advance = () => {
      this.#hasStarted = true;
      return this.#chunks.next().catch((error) => {
        // `wait` would take a falsy error for success.
        throw error || failure(`the iterator of options.snapshotParts threw ${inspect(error)}`, 'ESNAPSHOTFAILED');
      });
    };
    const { value } = await wait(promised(advance), { lifetime: this.#lifetime });
    return value;
  }

  /** Fails a pending `next`, and ends the program's iterator. */
  async close() {
    this.#lifetime.end();
    // A generator that has not started would skip the `finally` block that releases its view.
    if (!this.#hasStarted) await this.#chunks.next();
    await this.#chunks.return();
  }
}

module.exports = PartWriter;
