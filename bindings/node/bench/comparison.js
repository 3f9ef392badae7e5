'use strict';

// The longest that a command takes on one node while its state is compared, and the time in all.
// usage: node bench/comparison.js [MEGABYTES...]

const Node = require('..');

/** The length of a note and its key as JSON. */
const NOTE_BYTES = 200;

/** @param {number} megabytes */
const measure = async (megabytes) => {
  const notes = new Map();
  for (let at = 0; at < (megabytes * 1e6) / NOTE_BYTES; at++) {
    notes.set(`note-${String(at).padStart(10, '0')}`, { text: Buffer.alloc(155, 'x').toString(), revision: 1 });
  }
  let isFilled = false;
  const node = new Node({
    listen: '127.0.0.1:0',
    inMemory: true,
    bootstrap: true,
    commandTimeout: 120_000,
    snapshotAfter: 1e9,
    apply: () => {},
    // The initial state of a cluster must be small.
    snapshot: () => (isFilled ? [...notes] : []),
    restore: () => {},
  });
  await node.replayed();
  isFilled = true;
  for (let run = 0; run < 3; run++) {
    const began = performance.now();
    const progress = { isDone: false };
    const comparison = node.compare().finally(() => (progress.isDone = true));
    let longest = 0;
    while (!progress.isDone) {
      const sent = performance.now();
      await node.command(1);
      longest = Math.max(longest, performance.now() - sent);
    }
    await comparison;
    console.log(`${megabytes} MB: pause ${longest.toFixed(1)} ms, in all ${(performance.now() - began).toFixed(1)} ms`);
  }
  await node.stop();
};

const main = async () => {
  const sizes = process.argv.length > 2 ? process.argv.slice(2).map(Number) : [1, 100, 500];
  for (const megabytes of sizes) await measure(megabytes);
};

main().catch((error) => {
  console.error(error);
  process.exitCode = 1;
});
