'use strict';

// The items that `apply` emits for the feed. `emit` never throws: whether it succeeds depends on the
// node's options, so an exception could make members diverge.

const { encode, encodingOf } = require('./encoding');
const { failure } = require('./failure');

/** @typedef {{ json: string } | { dropped: string }} Item */
/** @typedef {{ report(error: Error): void, warn(message: string, code: string): void }} Reporter */

const NEEDS_EMITS = 'apply emitted an item, which is ignored: set the option emits: true, and use no custom providers';
const TOO_LATE = 'an item was emitted after its apply had finished, and is ignored: await the work in apply';

class Items {
  /** @type {Map<number, Item[]>} The items of the commands that succeeded, by log index. */
  byIndex = new Map();
  #encoding;
  #node;
  /** @type {PropertyDescriptor | undefined} The `emit` of a node that records nothing. */
  #ignore;

  /**
   * @param {{ encoding?: unknown }} options
   * @param {boolean | undefined} records
   * @param {Reporter} node
   */
  constructor(options, records, node) {
    this.#encoding = encodingOf(options);
    this.#node = node;
    if (!records) this.#ignore = { value: () => node.warn(NEEDS_EMITS, 'EEMIT'), writable: true };
  }

  /**
   * Calls `apply`, with `emit` in its context. That is not enumerable, so the context stays plain data.
   * @param {import('./state-machine').Options} options
   * @param {unknown} command
   * @param {number} index
   * @param {import('./state-machine').Context} context
   */
  apply(options, command, index, context) {
    if (this.#ignore) return options.apply?.(command, index, Object.defineProperty(context, 'emit', this.#ignore));
    /** @type {Item[] | undefined} */
    let items = [];
    /** @param {unknown} item */
    const emit = (item) => void (items ? items.push(this.#encode(item, index)) : this.#node.warn(TOO_LATE, 'EEMIT'));
    /** @param {unknown} value */
    const keep = (value) => {
      if (items?.length) this.byIndex.set(index, items);
      items = undefined;
      return value;
    };
    const result = options.apply?.(command, index, Object.defineProperty(context, 'emit', { value: emit }));
    return typeof result?.then === 'function' ? Promise.resolve(result).then(keep) : keep(result);
  }

  /** Removes all items, and returns each with its index. */
  take() {
    const all = [...this.byIndex].flatMap(([index, items]) => items.map((item) => [index, item]));
    this.byIndex.clear();
    return all;
  }

  /**
   * @param {unknown} item
   * @param {number} index
   * @returns {Item}
   */
  #encode(item, index) {
    try {
      return { json: encode('item', item, this.#encoding, (change) => change === 'converted') };
    } catch (/** @type {any} */ cause) {
      this.#node.report(failure(`the items of a command are dropped: ${cause.message}`, 'EEMIT', { cause, index }));
      return { dropped: cause.message.toWellFormed() };
    }
  }
}

module.exports = Items;
