'use strict';

// Writes the compatibility fixture of the locks: one node for each encoding, below the directory
// in the first argument. The process then kills itself, so that no lock is released.

const fs = require('node:fs');
const path = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');

const Node = require('../..');

const root = process.argv[2];
const ttl = 3_600_000;

/** @param {'json' | 'v8'} encoding */
const write = async (encoding) => {
  let commands = [];
  const node = new Node({
    id: encoding,
    dataDir: path.join(root, encoding),
    bootstrap: true,
    locks: true,
    encoding,
    commandTimeout: 30_000,
    apply: (command) => commands.push(command),
    snapshot: () => commands,
    restore: (state) => (commands = state),
  });
  await node.ready();
  const table = () => node.engine.backend.machine.locks.save();
  const value = (number) => (encoding === 'v8' ? new Map([[BigInt(number), new Date(number)]]) : { number });

  await node.command(value(1));
  await node.lock('in snapshot', { ttl });
  void node.lock('in snapshot', { ttl, timeout: ttl });
  while (table()[0][4].length === 0) await sleep(5);
  const released = await node.lock('released', { ttl });
  await node.snapshot();

  await released.release();
  await node.lock('in log', { ttl });
  await node.command(value(2));
  fs.writeFileSync(path.join(root, `${encoding}.locks.json`), JSON.stringify(table()));
};

fs.mkdirSync(root);
Promise.all([write('json'), write('v8')]).then(() => process.kill(process.pid, 'SIGKILL'));
