'use strict';

const { randomBytes } = require('node:crypto');

const { START, parse } = require('./cursor');
const { failure } = require('./failure');

/** The feed of an in-memory node without peers. Its log is never compacted, so a hold only stores a cursor. */
class LocalFeed {
  #instance = randomBytes(16).toString('hex');
  /** @type {Map<string, number>} */
  #holds = new Map();
  #history;
  #progress;
  #items;

  /**
   * @param {(from: number, through: number) => string} history Returns entries with their log times, as JSON.
   * @param {import('./wait').Progress} progress
   * @param {import('./items')} items
   */
  constructor(history, progress, items) {
    this.#history = history;
    this.#progress = progress;
    this.#items = items;
  }

  cursor(index = this.#progress.index) {
    return `${this.#instance}:${index}`;
  }

  /** @type {import('./application').Backend['openFeed']} */
  open(from) {
    const hasCursor = typeof from === 'string';
    let next = 0;
    /** @type {(entry: [{ command: unknown, term: number }, number]) => import('./application').FeedItem} */
    const toItem = ([{ command, term }, time]) => {
      const index = next++;
      const cursor = hasCursor ? this.cursor(index) : null;
      return { type: 'command', command, index, term, time, cursor, emitted: this.#items.byIndex.get(index) ?? [] };
    };
    return {
      next: (done) => {
        next ||= hasCursor ? this.#indexOf(from) + 1 : Math.max(from, 1);
        const deliver = () => {
          const { index } = this.#progress;
          if (index >= next) done(undefined, JSON.parse(this.#history(next, index)).map(toItem));
        };
        deliver();
        return this.#progress.subscribe(deliver);
      },
      close: () => {},
    };
  }

  /** @param {{ name: string, cursor: string }} request */
  holdFeed({ name, cursor }) {
    const index = this.#indexOf(cursor);
    if (index > this.#progress.index) throw failure(`cursor ${cursor} is beyond the log: use the cursor of a feed`, 'EINVALIDHOLD');
    this.#holds.set(name, Math.max(index, this.#holds.get(name) ?? 0));
  }

  /** @param {{ name: string }} request */
  releaseFeed({ name }) {
    this.#holds.delete(name);
  }

  feedHolds() {
    return Object.fromEntries([...this.#holds].map(([name, index]) => [name, this.cursor(index)]));
  }

  /** @param {string} cursor */
  #indexOf(cursor) {
    const { instance, index } = parse(cursor);
    if (cursor === START || instance === this.#instance) return index;
    const problem = `cursor ${cursor} does not belong to this node's instance ${this.#instance}`;
    throw failure(`${problem}: set dataDir, so that the log outlasts the node`, 'EFOREIGNCURSOR');
  }
}

module.exports = LocalFeed;
