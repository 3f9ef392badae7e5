'use strict';

// Times the hand-over of a lock with few and with many waiters, on one node in memory. The two sizes
// take turns within each round.
// usage: node bench/locks.js

const Node = require('..');

const ROUNDS = 5;
const HAND_OVERS = 3000;
const WAITERS = [30, 3000];

/**
 * The microseconds per hand-over. Each holder queues again, so the number of waiters stays the same.
 * @param {Node} node
 * @param {number} waiters
 */
const handOver = async (node, waiters) => {
  let left = HAND_OVERS;
  let ended = 0;
  const contend = async () => {
    while (left > 0) {
      const lock = await node.lock('bench');
      if (--left === 0) ended = performance.now();
      await lock.release();
    }
  };
  const first = await node.lock('bench');
  const all = Promise.all(Array.from({ length: waiters }, contend));
  // This command follows the waiters' requests in the log.
  await node.command(null);
  const began = performance.now();
  await first.release();
  await all;
  return (1000 * (ended - began)) / HAND_OVERS;
};

const main = async () => {
  const state = { apply() {}, snapshot: () => 0, restore() {} };
  const node = new Node({ ...state, listen: '127.0.0.1:0', inMemory: true, bootstrap: true, locks: true });
  await node.replayed();
  const times = WAITERS.map(() => /** @type {number[]} */ ([]));
  for (let round = 0; round < ROUNDS; round++) {
    for (const [at, waiters] of WAITERS.entries()) times[at].push(await handOver(node, waiters));
  }
  const medians = times.map((all) => all.sort((one, other) => one - other)[ROUNDS >> 1]);
  for (const [at, waiters] of WAITERS.entries()) {
    console.log(`${waiters} waiters: ${Math.round(medians[at])} µs, ${(medians[at] / medians[0]).toFixed(2)} times`);
  }
  await node.stop();
};

void main();
