'use strict';

// The two ways to follow the state: its commands, and wake-ups without data.

const { setImmediate: nextTurn } = require('node:timers/promises');

const { decode, isLockCommand } = require('./encoding');
const spent = require('./turn');
const { aborted, wait } = require('./wait');

/** @import { Backend } from './application' */

/**
 * Fetches a batch only when the previous one is consumed.
 * @param {Backend} backend
 * @param {import('./application').FeedSource} source
 * @param {AbortSignal | undefined} signal
 */
async function* feed({ lifetime }, source, signal) {
  try {
    for (;;) {
      const items = await wait((done) => source.next(done), { signal, lifetime });
      if (!items) throw lifetime.error();
      for (const item of items) {
        if (spent()) await nextTurn();
        if (signal?.aborted) throw aborted(signal);
        if (lifetime.ended) throw lifetime.error();
        if (item.type === 'skipped') yield item;
        else if (!isLockCommand(item.command)) yield { ...item, command: decode(item.command) };
      }
    }
  } catch (error) {
    await lifetime.ignoreStop(error);
  } finally {
    source.close();
  }
}

/**
 * Yields the applied index at once, and then whenever it has advanced.
 * @param {Backend} backend
 * @param {AbortSignal | undefined} signal
 */
async function* changes({ lifetime, progress }, signal) {
  let seen = -1;
  try {
    for (;;) {
      await progress.until(() => progress.index > seen, { signal, lifetime });
      seen = progress.index;
      yield seen;
    }
  } catch (error) {
    await lifetime.ignoreStop(error);
  }
}

module.exports = { changes, feed };
