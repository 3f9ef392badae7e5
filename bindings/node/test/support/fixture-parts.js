'use strict';

// As a program, writes the compatibility fixture of snapshots in parts: one node and its backup for
// each encoding, below the directory in the first argument. Each command becomes one part.

const fs = require('node:fs');
const path = require('node:path');

const Node = require('../..');

const LONG = 'größe'.repeat(10_000);
const COMMANDS = {
  json: [{ list: ['größe', null, 0.5] }, LONG, [], { number: 4 }, { number: 5 }],
  v8: [new Map([[1n, new Date(1)]]), LONG, new Set(), { number: 4n }, { number: 5n }],
};
// The number of commands in the snapshot and the backup. The rest is in the log's tail.
const IN_SNAPSHOT = 3;

const write = async (root, encoding) => {
  let commands = [];
  const node = new Node({
    id: encoding,
    dataDir: path.join(root, encoding),
    bootstrap: true,
    encoding,
    commandTimeout: 30_000,
    apply: (command) => commands.push(command),
    snapshotParts: () => commands,
    async restoreParts(parts) {
      commands = [];
      for await (const part of parts) commands.push(part);
    },
  });
  await node.ready();
  for (const command of COMMANDS[encoding].slice(0, IN_SNAPSHOT)) await node.command(command);
  await node.backup(path.join(root, `${encoding}.backup`));
  await node.snapshot();
  for (const command of COMMANDS[encoding].slice(IN_SNAPSHOT)) await node.command(command);
  await node.stop();
};

if (require.main === module) {
  const root = process.argv[2];
  fs.mkdirSync(root);
  for (const encoding of Object.keys(COMMANDS)) void write(root, encoding);
}

module.exports = { COMMANDS, IN_SNAPSHOT };
