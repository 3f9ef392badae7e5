'use strict';

// The two ways to follow the state: its commands, and wake-ups without data.

const { setImmediate: nextTurn } = require('node:timers/promises');

const { withCallers } = require('./callers');
const { decode, hasLockMarker } = require('./encoding');
const { failure } = require('./failure');
const spent = require('./turn');
const { Lifetime, aborted, wait } = require('./wait');

/** @import { Backend, FeedItem, FeedSource } from './application' */

const EXCLUSIONS = ['EREMOVED', 'EOTHERINSTANCE'];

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
 * @param {Lifetime} loop Says how the feed ends after the last command of an excluded node.
 * @param {FeedSource} source
 * @param {AbortSignal | undefined} signal
 */
async function* commands(lifetime, loop, source, signal) {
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
  } catch (/** @type {any} */ error) {
    if (EXCLUSIONS.includes(error?.code)) {
      // The feed can learn of the exclusion before the node does.
      await loop.until(() => loop.ended);
      return await withCallers(loop.ignoreStop(loop.error()));
    }
    await withCallers(lifetime.ignoreStop(error));
  } finally {
    source.close();
  }
}

/**
 * Yields the applied index at once, and then whenever it has advanced.
 * @param {Lifetime} lifetime
 * @param {Backend} backend
 * @param {AbortSignal | undefined} signal
 */
async function* indexes(lifetime, backend, signal) {
  const { membership, progress } = backend;
  let seen = -1;
  try {
    for (;;) {
      // An excluded node still reports its last index, which needs no wait.
      const hasLastIndex = membership.ended && progress.index > seen;
      await progress.until(() => progress.index > seen, { signal, lifetime: hasLastIndex ? backend.lifetime : lifetime });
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
 * @param {Lifetime} node Ends when the node stops, or earlier.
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
const feed = ({ lifetime, membership }, source, signal) => {
  const loop = membership.forLoop();
  return interruptible(lifetime, (own) => commands(own, loop, source, signal));
};

/**
 * @param {Backend} backend
 * @param {AbortSignal | undefined} signal
 */
const changes = (backend, signal) => interruptible(backend.membership.forLoop(), (own) => indexes(own, backend, signal));

module.exports = { changes, feed };
