'use strict';

// Backs up a node whose volume is almost full, and prints the parts of the backup or the error.
// Arguments: the volume, the bytes to leave free on it, and a directory on another volume.

const fs = require('node:fs');
const path = require('node:path');

const Node = require('../..');

const [volume, free, elsewhere] = process.argv.slice(2);

/** @param {number} at */
const partAt = (at) => String(at).padEnd(100_000, '.');

const main = async () => {
  /** @type {string[]} */
  let parts = [];
  /** @type {Node.Options} */
  const options = {
    commandTimeout: 60_000,
    apply: (length) => void (parts = Array.from({ length }, (_, at) => partAt(at))),
    snapshotParts: () => parts,
    async restoreParts(stored) {
      parts = [];
      for await (const part of stored) parts.push(part);
    },
  };
  const node = new Node({ ...options, dataDir: path.join(volume, 'data'), bootstrap: true });
  node.on('error', () => {});
  await node.replayed();
  await node.command(70);
  const { bavail, bsize } = fs.statfsSync(volume);
  fs.writeFileSync(path.join(volume, 'filler'), Buffer.alloc(bavail * bsize - Number(free)));
  const file = path.join(elsewhere, 'backup');
  await node.backup(file).finally(() => node.stop());

  parts = [];
  const dataDir = path.join(elsewhere, 'data');
  await Node.restore(file, { dataDir });
  const copy = new Node({ ...options, dataDir });
  await copy.replayed().finally(() => copy.stop());
  return `${parts.length} parts, ${parts.filter((part, at) => part === partAt(at)).length} intact`;
};

main().then(console.log, (error) => console.log(error.message));
