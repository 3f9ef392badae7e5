'use strict';

// The durable state machine that support/fixture-durable.js has written with each release.

const assert = require('node:assert');
const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');

const Node = require('..');
const { IN_CHECKPOINT, IN_LOG, IN_SNAPSHOT, openDatabase } = require('./support/fixture-durable');
const { directory, single } = require('./support/native');
const { RELEASES, fixture } = require('./support/releases');

const ROWS = [...IN_SNAPSHOT, ...IN_CHECKPOINT, ...IN_LOG];

const unpack = (release) => {
  const cwd = directory();
  execFileSync('tar', ['-xzf', fixture(release, 'node-durable.tar.gz')], { cwd });
  return cwd;
};

const open = async (t, dataDir, database) => {
  const node = await single(t, { dataDir, locks: true, ...database.options });
  // `replayed` resolves as soon as the database is complete, while the locks may still be replayed.
  await node.read(() => {});
  return node;
};

const assertLocks = async (node, root) => {
  const written = JSON.parse(fs.readFileSync(path.join(root, 'locks.json'), 'utf8'));
  assert.deepStrictEqual(written.map(([name]) => name), ['in checkpoint', 'in log']);
  assert.deepStrictEqual(node.engine.backend.machine.locks.save(), written);
  const options = { ttl: 600_000 };
  assert.strictEqual(await node.tryLock('in checkpoint', options), null);
  assert.strictEqual(await node.tryLock('in log', options), null);
  const lock = await node.tryLock('released', options);
  assert(written.every(([, , token]) => token < lock.token));
  await lock.release();
};

for (const release of RELEASES.slice(RELEASES.indexOf('2bbf032'))) {
  test(`a durable state of ${release} continues from its checkpoint, and applies nothing twice`, async (t) => {
    const root = unpack(release);
    const database = openDatabase(path.join(root, 'database.json'));
    const node = await open(t, path.join(root, 'data'), database);
    assert.deepStrictEqual(database.calls, []);
    assert.deepStrictEqual(database.read().rows, ROWS);
    await assertLocks(node, root);
    assert.strictEqual(await node.command('new'), ROWS.length + 1);
  });

  test(`the directory of a durable state of ${release} fills an empty database`, async (t) => {
    const root = unpack(release);
    const database = openDatabase(path.join(root, 'empty.json'));
    const node = await open(t, path.join(root, 'data'), database);
    const applied = [...IN_CHECKPOINT, ...IN_LOG].map((command) => ({ apply: command }));
    assert.deepStrictEqual(database.calls, [{ restore: IN_SNAPSHOT }, ...applied]);
    assert.deepStrictEqual(database.read(), openDatabase(path.join(root, 'database.json')).read());
    await assertLocks(node, root);
  });

  test(`the backup of a durable state of ${release} fills an empty database`, async (t) => {
    const root = unpack(release);
    const dataDir = directory();
    await Node.restore(path.join(root, 'backup'), { dataDir, locks: true });
    const database = openDatabase(path.join(root, 'empty.json'));
    const node = await open(t, dataDir, database);
    assert.deepStrictEqual(database.read().rows, IN_SNAPSHOT);
    assert.strictEqual(await node.command('new'), IN_SNAPSHOT.length + 1);
  });
}
