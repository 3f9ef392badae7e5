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
const options = () => ({ listen: '127.0.0.1:0', admission: 'open', locks: true, ...machine(0, (sum) => sum + 1) });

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

test('the feed holds of a removed node fail with EREMOVED', async (t) => {
  const [, b] = await withLearners(t, ['b']);
  await b.leave();
  await assertAllFail({ holdFeed: b.holdFeed('x'), feedHolds: b.feedHolds(), releaseFeed: b.releaseFeed('x') }, { code: 'EREMOVED' });
});

test('the loops of a node that leaves end as on stop, and later ones fail', async (t) => {
  const [, b] = await withLearners(t, ['b']);
  await Promise.all([...Object.values(loops(b)), b.leave()]);
  await assertAllFail(loops(b), { code: 'EREMOVED' });
});

const commandsOf = async (feed) => {
  const commands = [];
  try {
    for await (const item of feed) if (item.type === 'command') commands.push(item.command);
    return { commands, code: undefined };
  } catch ({ code }) {
    return { commands, code };
  }
};

for (const leaves of [true, false]) {
  test(`the feeds of a node that ${leaves ? 'leaves' : 'is removed'} deliver every applied command`, async (t) => {
    const [a, b] = await withLearners(t, ['b']);
    // Enough for several batches.
    const commands = [...'abcde'].map((letter) => letter.repeat(150_000));
    const changes = b.changes();
    await changes.next();
    for (const command of commands) await a.command(command);
    await b.read();
    const open = () => [b.feedFrom(), b.feed(0)];
    const unread = open();
    const started = open();
    for (const feed of started) assert.strictEqual((await feed.next()).value.command, commands[0]);
    await (leaves ? b.leave() : a.remove('b'));
    await eventually(() => b.role === 'idle' && b.engine.removal);

    const assertDelivers = async (feeds, expected, code) => {
      for (const feed of feeds) {
        const result = await commandsOf(feed);
        assert.deepStrictEqual([result.commands.length, result.code], [expected.length, code]);
        assert.deepStrictEqual(result.commands, expected);
      }
    };
    const code = leaves ? undefined : 'EREMOVED';
    await assertDelivers(started, commands.slice(1), code);
    await assertDelivers(unread, commands, code);
    await assertDelivers(open(), commands, 'EREMOVED');
    await assertDelivers([b.feed(1_000_000), b.feedFrom(b.cursor())], [], 'EREMOVED');
    for (const iterator of [changes, b.changes()]) assert.strictEqual((await iterator.next()).value, b.applied);
  });
}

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
  await a.command(1);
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
  assert.deepStrictEqual(await commandsOf(b.feedFrom()), { commands: [1], code: 'EOTHERINSTANCE' });
  await b.stop();
  const again = start(t, b.options).on('error', () => {}).on('waiting', () => {});
  await assertAllFail({ ...loops(again), ready: again.ready(), replayed: again.replayed() }, expected);
});
