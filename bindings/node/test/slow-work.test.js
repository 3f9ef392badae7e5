'use strict';

const assert = require('node:assert');
const { spawn } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');

const { Client } = require('..');
const { directory, eventually, machine, single } = require('./support/native');
const { heard, start } = require('./support/nodes');

const connect = (t, node) => {
  const client = new Client({ peers: [node.address], commandTimeout: 60_000 });
  t.after(() => client.close());
  return client;
};

test('deferred queries delay neither commands nor other queries', async (t) => {
  let [sum, started, finish] = [0, 0];
  const finished = new Promise((resolve) => (finish = resolve));
  const query = (id) => {
    if (id === 'now') return sum;
    if (id === 'fail') return () => assert.fail('mine');
    const view = sum;
    started++;
    return () => finished.then(() => ({ id, view }));
  };
  const client = connect(t, await single(t, { apply: (by) => (sum += by), query }));
  const ids = [...Array(40).keys()];
  const pending = Promise.all(ids.map((id) => client.query(id)));
  await eventually(() => started >= ids.length);
  assert.deepStrictEqual([await client.command(1), await client.query('now')], [1, 1]);
  finish();
  const answers = await pending;
  assert.deepStrictEqual([answers.map(({ id }) => id), answers.filter(({ view }) => view === 0).length], [ids, 32]);
  await assert.rejects(client.query('fail'), { message: 'mine' });
});

test('stop does not wait for a deferred query that never settles', async (t) => {
  const answer = t.mock.fn(() => new Promise(() => {}));
  const node = await single(t, { query: () => answer });
  connect(t, node).query().catch(() => {});
  await eventually(() => answer.mock.callCount() > 0);
  await node.stop();
});

// A lease (F_SETLEASE) blocks `open`, as a hung disk does. Prints when it is taken, and when it blocks.
const LEASE = '$| = 1; $SIG{IO} = sub { print 1 }; open F, "<", shift; fcntl F, 1024, 1 or exit; print 1; <STDIN>';

test('stop waits for a hung disk until the directory is free', { skip: process.platform !== 'linux' }, async (t) => {
  const shared = { ...machine(0, (sum, by) => sum + by), listen: '127.0.0.1:0' };
  const dataDir = directory();
  const node = await single(t, { ...shared, dataDir, snapshotAfter: 8, admission: 'open' });
  while ((await node.status()).first < 4) await node.command(1);
  await node.snapshot();
  const file = path.join(dataDir, fs.readdirSync(dataDir).sort().findLast((name) => name.startsWith('snapshot-')));
  const lease = spawn('perl', ['-e', LEASE, file]).on('error', () => {});
  const isLeased = await Promise.race([heard(lease.stdout, 'data'), heard(lease, 'close').then(() => false)]);
  if (!isLeased) return t.skip('needs Perl and file leases');
  const peer = start(t, { ...shared, peers: [node.address], learner: true });
  await heard(lease.stdout, 'data');
  const early = await Promise.race([node.stop(), sleep(2000, 'waiting')]);
  lease.stdin.end();
  assert.strictEqual(early, 'waiting');
  await Promise.all([peer.stop(), node.stop()]);
  await single(t, { ...shared, dataDir });
});
