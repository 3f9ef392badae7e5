'use strict';

// Passes the parts of one snapshot to `options.restoreParts`. The addon sends the next chunk only
// when the last one is consumed, which bounds the memory.

const { setImmediate: nextTurn } = require('node:timers/promises');

const { decode } = require('./encoding');
const { failure } = require('./failure');
const spent = require('./turn');
const { Lifetime, Notifier } = require('./wait');

const UNREAD =
  'options.restoreParts returned before the last part, so the state is incomplete: ' +
  'make it an async function that reads all parts with for await';

class PartReader {
  /** @type {unknown[] | undefined} The parts that are being consumed, as parsed JSON. */
  #chunk;
  #hasLastChunk = false;
  #hasReadAll = false;
  #hasSettled = false;
  #changed = new Notifier();
  #lifetime = new Lifetime();
  #restored;
  /** @type {unknown} The note of the last part. */
  #note;
  #check;

  /**
   * @param {(parts: AsyncIterableIterator<unknown>) => unknown} restore Called at once.
   * @param {(note: unknown) => Promise<void>} check Called when `restore` has read all parts.
   */
  constructor(restore, check) {
    this.#check = check;
    this.#restored = this.#run(restore);
    // `push` or `end` reports the failure.
    this.#restored.catch(() => {});
  }

  /**
   * Resolves when the parts are consumed.
   * @param {unknown[]} parts
   * @param {unknown} note
   */
  async push(parts, note) {
    this.#note = note;
    this.#chunk = parts;
    this.#changed.notify();
    await this.#changed.until(() => !this.#chunk || this.#hasSettled);
    if (this.#hasSettled) await this.#restored;
  }

  /** Resolves when the state is restored. */
  async end() {
    this.#hasLastChunk = true;
    this.#changed.notify();
    await this.#restored;
    await this.#check(this.#note);
  }

  /** Fails the iterator, so that the program does not wait for parts that will not come. */
  close() {
    this.#lifetime.end();
  }

  /** @param {(parts: AsyncIterableIterator<unknown>) => unknown} restore */
  async #run(restore) {
    const parts = this.#parts();
    /** @type {AsyncIterableIterator<unknown>} Has no `return`, so a second loop can continue after a `break`. */
    const iterator = { next: () => parts.next(), [Symbol.asyncIterator]: () => iterator };
    try {
      await restore(iterator);
      // A program that knows the number of parts need not have asked for another.
      await parts.next();
      if (!this.#hasReadAll) throw failure(UNREAD, 'EOPTIONS');
    } finally {
      this.#hasSettled = true;
      this.#changed.notify();
    }
  }

  async *#parts() {
    for (;;) {
      await this.#changed.until(() => this.#chunk || this.#hasLastChunk, { lifetime: this.#lifetime });
      if (!this.#chunk) break;
      for (const part of this.#chunk) {
        if (spent()) await nextTurn();
        yield decode(part);
      }
      this.#chunk = undefined;
      this.#changed.notify();
    }
    this.#hasReadAll = true;
  }
}

module.exports = PartReader;
