'use strict';

// As a program, writes the compatibility fixture of a durable state machine below the directory in
// the first argument: the node's directory `data`, its `database.json` and a backup. The process then
// kills itself, so the database has commands that follow the node's checkpoint.

const assert = require('node:assert');
const fs = require('node:fs');
const path = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');

const Node = require('../..');

const IN_SNAPSHOT = [{ list: ['größe', null, 0.5] }, { number: 2 }];
const IN_CHECKPOINT = [{ number: 3 }, { number: 4 }];
const IN_LOG = [{ number: 5 }, { number: 6 }];

// A database in one file. `calls` lists what the node has asked of it since it was opened.
const openDatabase = (file) => {
  const read = () => (fs.existsSync(file) ? JSON.parse(fs.readFileSync(file, 'utf8')) : { rows: [], index: 0 });
  const store = (rows, index) => fs.writeFileSync(file, JSON.stringify({ rows, index }));
  const calls = [];
  const options = {
    lastAppliedCommitIndex: () => read().index,
    apply(command, index) {
      if (command === 'invalid') throw new Error('rejected');
      calls.push({ apply: command });
      const rows = [...read().rows, command];
      store(rows, index);
      return rows.length;
    },
    snapshot: () => read().rows,
    restore(rows, version, index) {
      calls.push({ restore: rows });
      store(rows, index);
    },
  };
  return { calls, options, read };
};

const write = async (root) => {
  const dataDir = path.join(root, 'data');
  const { options } = openDatabase(path.join(root, 'database.json'));
  const node = new Node({ id: 'a', dataDir, bootstrap: true, locks: true, commandTimeout: 30_000, ...options });
  const checkpoint = () => fs.readFileSync(path.join(dataDir, 'machine-checkpoint'));
  const ttl = 3_600_000;
  await node.ready();

  for (const command of IN_SNAPSHOT) await node.command(command);
  const released = await node.lock('released', { ttl });
  await node.backup(path.join(root, 'backup'));
  await node.snapshot();

  await node.lock('in checkpoint', { ttl });
  await assert.rejects(node.command('invalid'));
  for (const command of IN_CHECKPOINT) await node.command(command);
  // An idle node writes a checkpoint after a second.
  const earlier = checkpoint();
  while (checkpoint().equals(earlier)) await sleep(5);
  const last = checkpoint();

  await released.release();
  await node.lock('in log', { ttl });
  await assert.rejects(node.command('invalid'));
  for (const command of IN_LOG) await node.command(command);
  assert(checkpoint().equals(last), 'a further checkpoint has covered the tail of the log');
  fs.writeFileSync(path.join(root, 'locks.json'), JSON.stringify(node.engine.backend.machine.locks.save()));
  process.kill(process.pid, 'SIGKILL');
};

if (require.main === module) {
  fs.mkdirSync(process.argv[2]);
  void write(process.argv[2]);
}

module.exports = { IN_CHECKPOINT, IN_LOG, IN_SNAPSHOT, openDatabase };
