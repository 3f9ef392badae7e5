'use strict';

const assert = require('node:assert');
const { test } = require('node:test');

const { Client, Node } = require('..');
const { directory, ready, single, trio } = require('./support/native');
const { start, until } = require('./support/nodes');

const counter = () => {
  let total = 0;
  const apply = ({ by }) => {
    if (by < 0) throw Object.assign(new Error('too low'), { code: 'ELOW' });
    return (total += by);
  };
  return { apply, snapshot: () => total, restore: (saved) => (total = saved), forwardCommands: false };
};

test('a key gives its first result through every member and a client, and refuses another command', async (t) => {
  const nodes = await trio(t, counter);
  const client = new Client({ peers: [nodes[0].address], commandTimeout: 60_000 });
  t.after(() => client.close());
  const key = 'order-1';
  for (const sender of [...nodes, client]) {
    assert.strictEqual(await sender.command({ by: 5, note: 'a' }, { key }), 5);
    assert.strictEqual((await sender.commandIndexed({ note: 'a', by: 5 }, { key })).result, 5);
    await assert.rejects(sender.command({ by: 6 }, { key }), { code: 'EKEYREUSED', outcome: 'not applied' });
    await assert.rejects(sender.command({ by: -1 }, { key: 'low' }), { code: 'ELOW', outcome: 'applied' });
    for (const invalid of [undefined, '', 7, '\ud800']) {
      await assert.rejects(sender.command({ by: 1 }, { key: invalid }), { code: 'EINVAL', outcome: 'not applied' });
    }
  }
  assert.strictEqual(await nodes[0].command({ by: 1 }, { key: 'order-2' }), 6);
});

test('a key outlasts a snapshot and a restart', async (t) => {
  const dataDir = directory();
  const first = await single(t, { dataDir, ...counter() });
  await first.command({ by: 5 }, { key: 'a' });
  await first.snapshot();
  await first.stop();
  const second = await ready(t, { dataDir, ...counter() });
  assert.strictEqual(await second.command({ by: 5 }, { key: 'a' }), 5);
});

test('keys count towards maxSessions', async (t) => {
  const node = await single(t, { maxSessions: 1, ...counter() });
  await node.command({ by: 1 }, { key: 'a' });
  await assert.rejects(node.command({ by: 1 }, { key: 'b' }), { code: 'ESESSIONSFULL', outcome: 'not applied' });
});

test('a key is refused, and not ignored, without built-in mode', async (t) => {
  const node = start(t, { apply: () => 1 });
  await node.ready();
  await assert.rejects(node.command(1, { key: 'a' }), { code: 'EUNSUPPORTED', outcome: 'not applied' });
});

test('with exactlyOnce, concurrent commands on a follower survive the end of the leader', async (t) => {
  const nodes = await trio(t, () => ({ ...counter(), exactlyOnce: true }));
  const leader = await until(() => nodes.find((node) => node.role === 'leader'));
  const follower = nodes.find((node) => node !== leader);
  const results = [];
  const caller = async () => {
    for (let count = 0; count < 20; count++) {
      if (results.push(await follower.command({ by: 1 })) === 100) void leader.stop();
    }
  };
  await Promise.all(Array.from({ length: 20 }, caller));
  assert.deepStrictEqual(results.sort((one, other) => one - other), Array.from({ length: 400 }, (_, at) => at + 1));
});

test('env names a missing variable, and gives a cluster of one without any', (t) => {
  assert.deepStrictEqual(Node.env('KEYS'), { listen: '127.0.0.1:7001', dataDir: 'keys-data', bootstrap: true });
  process.env.KEYS_LISTEN = '0.0.0.0:7001';
  t.after(() => delete process.env.KEYS_LISTEN);
  assert.throws(() => Node.env('KEYS'), { code: 'EOPTIONS', message: /KEYS_PEERS: it is not set/ });
});

test('readiness rejects without a quorum', async (t) => {
  const [a, b, c] = await trio(t, counter);
  assert(Array.isArray(await a.readiness()));
  await Promise.all([b.stop(), c.stop()]);
  await assert.rejects(a.readiness({ timeout: 200 }), { code: 'EUNREADY' });
});
