'use strict';

const assert = require('node:assert');
const { once } = require('node:events');
const { test } = require('node:test');

const Node = require('..');
const { backup, directory, eventually, machine, ready, single } = require('./support/native');
const { start } = require('./support/nodes');
const addresses = require('./support/ports');

// No claim expires or is repeated during a test.
const LONG = { ttl: 86_400_000 };
const options = () => ({ listen: '127.0.0.1:0', locks: true, ...machine(0, (sum) => sum + 1) });

// The founder is the only voter, so nothing depends on the timing of an election.
const withLearners = async (t, ids) => {
  const a = await single(t, { id: 'a', ...options(), minElectionTimeout: 150, maxElectionTimeout: 300 });
  const learners = [];
  for (const id of ids) learners.push(await ready(t, { id, peers: [a.address], learner: true, ...options() }));
  return [a, ...learners];
};

const drain = async (iterator) => {
  while (!(await iterator.next()).done);
};

const loops = (node) => ({
  feedFrom: drain(node.feedFrom()),
  feed: drain(node.feed(0)),
  changes: drain(node.changes()),
  whileLeader: node.whileLeader(({ signal }) => once(signal, 'abort')),
});

const waits = (node) => ({
  ...loops(node),
  lock: node.lock('held', LONG),
  read: node.read(null, { consistency: { atLeast: 1_000_000 } }),
});

const assertAllFail = (calls, expected) =>
  Promise.all(Object.entries(calls).map(([name, call]) => assert.rejects(call, expected, name)));

// Resolves once the waiter is in the queue. The result holds its promise, with the error as a value.
const enqueue = async (node, name) => {
  const { locks } = node.engine.backend.machine;
  const size = () => JSON.stringify(locks.save()).match(/[0-9a-f-]{36}/g).length;
  await node.read();
  const before = size();
  const settled = node.lock(name, LONG).catch((error) => error);
  await eventually(() => size() > before);
  return { settled };
};

test('every wait on a removed node fails with EREMOVED', async (t) => {
  const [a, b] = await withLearners(t, ['b']);
  await a.lock('held', LONG);
  await a.command(1);
  await b.read();
  const expected = { code: 'EREMOVED', message: /node b was removed/ };
  await Promise.all([assertAllFail(waits(b), expected), a.remove('b')]);
  await assertAllFail({ ...waits(b), ready: b.ready(), replayed: b.replayed(), tryLock: b.tryLock('free') }, expected);
  // Calls that never waited keep their results.
  assert.strictEqual(await b.read(b.options.snapshot, { consistency: { atLeast: 1 } }), 1);
  await assert.rejects(b.command(1), { code: 'ENOTLEADER', outcome: 'not applied' });
  assert.strictEqual(b.role, 'idle');
});

test('the loops of a node that leaves end as on stop, and later ones fail', async (t) => {
  const [, b] = await withLearners(t, ['b']);
  await Promise.all([...Object.values(loops(b)), b.leave()]);
  await assertAllFail(loops(b), { code: 'EREMOVED' });
});

for (const [name, leave] of Object.entries({ leave: (node) => node.leave(), remove: (node) => node.remove(node.id) })) {
  test(`a node that departs by ${name} first withdraws its lock waiters`, async (t) => {
    const [a, b] = await withLearners(t, ['b']);
    const held = await a.lock('x', LONG);
    const first = await enqueue(b, 'x');
    const second = await enqueue(a, 'x');
    await leave(b);
    assert.strictEqual((await first.settled).code, 'EREMOVED');
    await b.stop();
    await held.release();
    assert((await second.settled).token > held.token);
  });
}

test('the lock waiters of a node that cannot leave keep waiting', async (t) => {
  const node = await single(t, options());
  const held = await node.lock('x', LONG);
  const { settled } = await enqueue(node, 'x');
  await assert.rejects(node.leave(), { code: 'ELASTVOTER' });
  await held.release();
  assert((await settled).token > held.token);
});

test('every wait on a superseded node fails, also after a restart', async (t) => {
  const peers = await addresses(2);
  const member = (at) => ({ ...options(), id: 'ab'[at], listen: peers[at], dataDir: directory() });
  const a = await ready(t, { ...member(0), bootstrap: true });
  const b = await ready(t, { ...member(1), peers: [a.address], learner: true });
  await a.lock('held', LONG);
  const file = await backup(a);
  await b.read();
  b.on('error', () => {});
  const expected = { code: 'EOTHERINSTANCE', message: /superseded/ };
  const failed = assertAllFail(waits(b), expected);
  await a.stop();
  const successor = member(0);
  await Node.restore(file, successor);
  await ready(t, successor);
  await failed;
  await b.stop();
  const again = start(t, b.options).on('error', () => {}).on('waiting', () => {});
  await assertAllFail({ ...loops(again), ready: again.ready(), replayed: again.replayed() }, expected);
});
