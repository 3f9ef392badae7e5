'use strict';

// The two ways to follow the state: its commands, and wake-ups without data.

const { setImmediate: nextTurn } = require('node:timers/promises');

const { withCallers } = require('./callers');
const { decode, hasLockMarker } = require('./encoding');
const { failure } = require('./failure');
const spent = require('./turn');
const { Lifetime, aborted, wait } = require('./wait');

/** @import { Backend, FeedItem, FeedSource } from './application' */

/**
 * @param {FeedItem} item
 * @returns {object | null} The item as a consumer gets it, if at all.
 */
const present = (item) => {
  if (item.type === 'skipped') return item;
  const { cursor } = item;
  if (item.type === 'progress' || hasLockMarker(item.command)) return cursor ? { type: 'progress', emitted: [], cursor } : null;
  const { type, index, term, time } = item;
  const plain = { type, command: decode(item.command), index, term, time };
  if (!cursor) return plain;
  const emitted = item.emitted.map((one) => {
    if ('json' in one) return decode(JSON.parse(one.json));
    const problem = `the items of the command at index ${index} are unavailable (${one.dropped})`;
    throw failure(`${problem}: to skip them, resume at this error's cursor`, 'EUNDECODABLE', { index, cursor });
  });
  return { ...plain, emitted, cursor };
};

/**
 * Fetches a batch only when the previous one is consumed.
 * @param {Lifetime} lifetime
 * @param {FeedSource} source
 * @param {AbortSignal | undefined} signal
 */
async function* commands(lifetime, source, signal) {
  try {
    for (;;) {
      const items = await wait((done) => source.next(done), { signal, lifetime });
      if (!items) throw lifetime.error();
      for (const item of items) {
        if (spent()) await nextTurn();
        if (signal?.aborted) throw aborted(signal);
        if (lifetime.ended) throw lifetime.error();
        const presented = present(item);
        if (presented) yield presented;
      }
    }
  } catch (error) {
    await withCallers(lifetime.ignoreStop(error));
  } finally {
    source.close();
  }
}

/**
 * Yields the applied index at once, and then whenever it has advanced.
 * @param {Lifetime} lifetime
 * @param {Backend['progress']} progress
 * @param {AbortSignal | undefined} signal
 */
async function* indexes(lifetime, progress, signal) {
  let seen = -1;
  try {
    for (;;) {
      await progress.until(() => progress.index > seen, { signal, lifetime });
      seen = progress.index;
      yield seen;
    }
  } catch (error) {
    await withCallers(lifetime.ignoreStop(error));
  }
}

/**
 * A generator queues `return` behind a pending `next`, which waits for the next command. So this one
 * gets a lifetime of its own, which `return` ends first.
 * @template T
 * @param {Lifetime} node Ends when the node stops or is excluded from its cluster.
 * @param {(lifetime: Lifetime) => AsyncGenerator<T, void, void>} generate
 */
const interruptible = (node, generate) => {
  const lifetime = new Lifetime(node);
  const generator = generate(lifetime);
  const finish = generator.return.bind(generator);
  generator.return = (value) => {
    lifetime.end();
    return finish(value);
  };
  return generator;
};

/**
 * @param {Backend} backend
 * @param {FeedSource} source
 * @param {AbortSignal | undefined} signal
 */
const feed = ({ membership }, source, signal) => interruptible(membership.forLoop(), (own) => commands(own, source, signal));

/**
 * @param {Backend} backend
 * @param {AbortSignal | undefined} signal
 */
const changes = ({ membership, progress }, signal) => interruptible(membership.forLoop(), (own) => indexes(own, progress, signal));

module.exports = { changes, feed };
