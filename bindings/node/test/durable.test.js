'use strict';

const assert = require('node:assert');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');

const Node = require('..');
const { directory, eventually, single, trio, warningsOf } = require('./support/native');
const { heard, start } = require('./support/nodes');
const addresses = require('./support/ports');

// A database that outlives its nodes.
const database = (rows = [], index = 0) => {
  const db = { rows, index, restores: 0 };
  db.options = {
    lastAppliedCommitIndex: async () => db.index,
    apply(command, index) {
      if (command === 'invalid') throw new Error('rejected');
      Object.assign(db, { rows: [...db.rows, command], index });
      return db.rows.length;
    },
    snapshot: () => db.rows,
    restore: (rows, version, index) => Object.assign(db, { rows, index, restores: db.restores + 1 }),
  };
  return db;
};

const checkpointOf = (dataDir) => path.join(dataDir, 'machine-checkpoint');

const open = async (t, dataDir, db, options) => {
  const node = await single(t, { dataDir, ...db.options, ...options });
  await node.replayed();
  return node;
};

// Runs `work`, and leaves the directory as a crash before the next checkpoint would.
const crashAfter = async (node, work) => {
  const file = checkpointOf(node.options.dataDir);
  const checkpoint = fs.readFileSync(file);
  const result = await work();
  await node.stop();
  fs.writeFileSync(file, checkpoint);
  return result;
};

const failureOf = async (t, options) => {
  const node = start(t, { bootstrap: true, ...options });
  node.on('error', () => {});
  return node.ready().then(() => assert.fail('the node has started'), (error) => error);
};

test('a restart applies no command twice, and restores nothing', async (t) => {
  const dataDir = directory();
  const db = database();
  let node = await open(t, dataDir, db);
  await node.command('a');
  await node.snapshot();
  await node.command('b');
  await node.stop();
  const { restores } = db;

  node = await open(t, dataDir, db);
  await crashAfter(node, async () => {
    await node.command('c');
    await assert.rejects(node.command('invalid'));
    await node.command('d');
  });
  node = await open(t, dataDir, db);
  assert.strictEqual(await node.command('e'), 5);
  assert.deepStrictEqual([db.rows.join(''), db.restores], ['abcde', restores]);
});

test('locks and sessions survive a crash after the checkpoint', async (t) => {
  const dataDir = directory();
  const db = database();
  const options = { locks: true, listen: (await addresses(1))[0] };
  let node = await open(t, dataDir, db, options);
  const client = new Node.Client({ peers: [options.listen], exactlyOnce: true, commandTimeout: 60_000 });
  t.after(() => client.close());
  const early = await node.lock('early', { ttl: 600_000 });
  await node.snapshot();
  await crashAfter(node, async () => {
    await early.release();
    await node.lock('late', { ttl: 600_000 });
    await client.command('a');
  });

  node = await open(t, dataDir, db, options);
  assert.strictEqual(await node.tryLock('late'), null);
  assert.ok((await node.tryLock('early')).token > early.token);
  assert.strictEqual(await client.command('b'), 2);
});

test('a database that has lost commits is rebuilt, and so is one with a corrupt checkpoint', async (t) => {
  const faults = {
    'lost commit': (db) => Object.assign(db, { rows: ['a', 'b'], index: db.index - 1 }),
    empty: (db) => Object.assign(db, { rows: [], index: 0 }),
    corrupt: (db, file) => fs.writeFileSync(file, fs.readFileSync(file).fill(7, 3, 4)),
    'interrupted restore': (db, file) => {
      db.rows.push('half');
      fs.writeFileSync(file, '');
    },
  };
  for (const [name, fault] of Object.entries(faults)) {
    const dataDir = directory();
    const db = database();
    const node = await open(t, dataDir, db);
    await node.command('a');
    await node.snapshot();
    for (const row of 'bc') await node.command(row);
    await node.stop();
    fault(db, checkpointOf(dataDir));
    await (await open(t, dataDir, db)).stop();
    assert.strictEqual(db.rows.join(''), 'abc', name);
  }
});

test('a commit whose call has failed is not repeated', async (t) => {
  const db = database();
  const apply = (command, index) => {
    const result = db.options.apply(command, index);
    if (command === 'a' && db.rows.length === 1) throw new Node.ApplyFailure('the connection was lost');
    return result;
  };
  const node = await open(t, directory(), db, { apply });
  node.on('error', () => {});
  await assert.rejects(node.command('a'), { code: 'ERESPONSELOST', outcome: 'applied' });
  assert.strictEqual(await node.command('b'), 2);
});

test('a checkpoint waits for a database that is unavailable', async (t) => {
  const db = database();
  let failures = 0;
  const lastAppliedCommitIndex = () => {
    if (failures-- > 0) throw new Error('the database is busy');
    return db.index;
  };
  const node = await open(t, directory(), db, { lastAppliedCommitIndex });
  const causes = [];
  node.on('error', (error) => causes.push(error.cause.message));
  await node.command('a');
  failures = 2;
  await eventually(() => failures < 0);
  assert.strictEqual(await node.command('b'), 2);
  assert.deepStrictEqual(causes, ['the database is busy', 'the database is busy']);
});

test('commands that the database had not committed at a checkpoint are not skipped', async (t) => {
  const dataDir = directory();
  const db = database();
  let committed = null;
  const node = await open(t, dataDir, db, { lastAppliedCommitIndex: () => (committed ?? db).index });
  node.on('warning', () => {});
  await node.command('a');
  await node.snapshot();
  committed = { rows: db.rows, index: db.index };
  await node.command('b');
  await node.stop();
  Object.assign(db, committed);
  await open(t, dataDir, db);
  assert.deepStrictEqual(db.rows, ['a', 'b']);
});

test('a database that cannot be restored is not given its commands again', async (t) => {
  const dataDir = directory();
  const db = database();
  const options = { dataDir, ...db.options, snapshot: null, restore: null };
  const node = await open(t, dataDir, db, options);
  for (const row of 'abc') await node.command(row);
  await node.stop();
  Object.assign(db, { rows: ['a', 'b'], index: db.index - 1 });
  assert.match((await failureOf(t, options)).message, /lastAppliedCommitIndex returned \d+, but the state is at index 1/);
  assert.deepStrictEqual(db.rows, ['a', 'b']);
});

test('a new directory does not overwrite or adopt a database', async (t) => {
  const db = database(['precious'], 7);
  const error = await failureOf(t, { dataDir: directory(), ...db.options });
  assert.strictEqual(error.code, 'ESTART');
  assert.match(error.message, /returned 7, but the data directory .* has no checkpoint/);
  assert.deepStrictEqual([db.rows, db.restores], [['precious'], 0]);
});

test('a member catches up by a snapshot, and the log is compacted', async (t) => {
  const dbs = [database(), database(), database()];
  const nodes = await trio(t, (at) => ({ dataDir: directory(), snapshotAfter: 10, ...dbs[at].options }));
  const at = nodes.findIndex((node) => node.role !== 'leader');
  const other = nodes[(at + 1) % 3];
  await other.command('first');
  await other.remove(nodes[at].id);
  await nodes[at].stop();
  const rest = nodes.filter((node) => node !== nodes[at]);
  const write = () => other.command('more');
  await eventually(async () => (await write()) && (await Promise.all(rest.map((node) => node.status()))).every(({ first }) => first > 10));

  const db = database();
  const joined = start(t, { listen: '127.0.0.1:0', peers: [other.address], dataDir: directory(), forbidBootstrap: true, ...db.options });
  await heard(joined, 'loaded');
  other.join(joined.address);
  await heard(joined, 'snapshot installed');
  const count = await write();
  await eventually(() => db.rows.length >= count);
  assert.deepStrictEqual(db.rows, dbs[(at + 1) % 3].rows);
});

test('mistakes name the option', async (t) => {
  const { options } = database();
  for (const wrong of [{}, { listen: '127.0.0.1:0' }, { dataDir: directory(), apply: null }, { dataDir: directory(), emits: true }]) {
    assert.throws(() => new Node({ ...options, ...wrong }), { code: 'EOPTIONS', message: /options\.lastAppliedCommitIndex/ });
  }
  for (const value of [undefined, null, -1, 1.5, 'seven', { applied: 1 }]) {
    const error = await failureOf(t, { dataDir: directory(), ...options, lastAppliedCommitIndex: () => value });
    assert.match(error.message, /options\.lastAppliedCommitIndex returned .*whole number/s);
  }
  const warnings = warningsOf(t, 'EOPTIONS');
  const node = await single(t, { dataDir: directory(), apply() {}, lastAppliedCommitIndex: () => 0n });
  await node.command('not stored');
  await eventually(() => warnings().some((warning) => warning.includes('does not return the index of the last command')));
});

test('the index itself, instead of a function, is refused', () => {
  const options = { dataDir: directory(), ...database().options, lastAppliedCommitIndex: 0 };
  assert.throws(() => new Node(options), /options\.lastAppliedCommitIndex is 0: pass a function/);
});

test('the checkpoint is private, also if an earlier release has left it readable', { skip: process.platform === 'win32' }, async (t) => {
  const umask = process.umask(0);
  t.after(() => process.umask(umask));
  const dataDir = path.join(directory(), 'data');
  const db = database();
  const shared = () => ['.', ...fs.readdirSync(dataDir, { recursive: true })].filter((name) => fs.statSync(path.join(dataDir, name)).mode & 0o077);
  const node = await open(t, dataDir, db);
  await node.command('a');
  await node.snapshot();
  await node.stop();
  assert(fs.existsSync(checkpointOf(dataDir)));
  assert.deepStrictEqual(shared(), []);

  fs.chmodSync(checkpointOf(dataDir), 0o644);
  const restarted = await open(t, dataDir, db);
  assert(!shared().includes('machine-checkpoint'));
  await restarted.stop();
});
