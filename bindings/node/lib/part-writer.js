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
 * @param {any} source The result of `options.snapshotParts`.
 * @param {(part: unknown) => string} encode
 */
async function* chunksOf(source, encode) {
  const parts = typeof source === 'function' ? await source() : source;
  // A string is iterable too, but its characters are not meant.
  const isIterable = typeof parts === 'object' && parts !== null && (Symbol.iterator in parts || Symbol.asyncIterator in parts);
  if (!isIterable) throw invalid('the result of options.snapshotParts', 'an iterable, or a function that returns one', parts);
  let lines = '';
  // Commands wait for the first chunk of a view, so that chunk has only one part.
  let chunkLength = typeof source === 'function' ? 0 : CHUNK_LENGTH;
  for await (const part of parts) {
    lines += `${encode(part)}\n`;
    // The request for the next chunk arrives in a later turn of the event loop.
    if (lines.length < chunkLength && !spent()) continue;
    yield lines;
    lines = '';
    chunkLength = CHUNK_LENGTH;
  }
  if (lines) yield lines;
}

class PartWriter {
  #chunks;
  #hasStarted = false;
  /** @type {string | undefined} The chunk that `open` has read ahead. */
  #firstChunk;
  #lifetime = new Lifetime();

  /**
   * @param {unknown} source The result of `options.snapshotParts`.
   * @param {(part: unknown) => string} encode Returns JSON text, which has no line break.
   */
  constructor(source, encode) {
    /** Whether commands may run while the parts are read. */
    this.isView = typeof source === 'function';
    this.#chunks = chunksOf(source, encode);
  }

  /**
   * Reads the first part of a view. Call it while commands wait: a function or generator that takes
   * its view only when it starts would otherwise see a later state.
   */
  async open() {
    if (this.isView) this.#firstChunk = await this.next();
  }

  /** @returns {Promise<string>} The lines of the next parts, or an empty string after the last. */
  async next() {
    const firstChunk = this.#firstChunk;
    this.#firstChunk = undefined;
    if (firstChunk !== undefined) return firstChunk;
    const advance = () => {
      this.#hasStarted = true;
      return this.#chunks.next().catch((error) => {
        // `wait` would take a falsy error for success.
        throw error || failure(`the iterator of options.snapshotParts threw ${inspect(error)}`, 'ESNAPSHOTFAILED');
      });
    };
    const { value } = await wait(promised(advance), { lifetime: this.#lifetime });
    return value ?? '';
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
