'use strict';

const assert = require('node:assert');
const { test } = require('node:test');

const { eventually, single, trio, warningsOf } = require('./support/native');
const { heard, until } = require('./support/nodes');

const mailing = { emits: true, apply: (items, _, { emit }) => items.forEach(emit) };

test('a relay continues at the item that has failed, with the same key', async (t) => {
  const warnings = warningsOf(t, 'ERELAY');
  const node = await single(t, mailing);
  const calls = [];
  const relayed = node.relay('mail', (key, item) => {
    if (calls.push([key, item]) === 3) throw new Error('no answer', { cause: new Error('refused') });
  });
  await node.command(['a', 'b', 'c', 'd']);
  await eventually(() => calls.length === 5);
  assert.deepStrictEqual(calls.map(([, item]) => item), ['a', 'b', 'c', 'c', 'd']);
  assert.strictEqual(new Set(calls.map(([key]) => key)).size, 4);
  assert.match(warnings().join(), /no answer \(refused\)/);
  await node.stop();
  await relayed;
});

test('relayBatches gathers the pending items of several commands', async (t) => {
  const node = await single(t, mailing);
  for (const items of [[1, 2], [], [3], [4, 5, 6, 7]]) await node.command(items);
  const batches = [];
  void node.relayBatches('mail', 5, (batch) => batches.push(batch.map(({ item }) => item)));
  await eventually(() => batches.flat().length === 7);
  assert.deepStrictEqual(batches, [[1, 2, 3, 4, 5], [6, 7]]);
});

test('a graceful stop waits for the item in progress, which the next leader does not repeat', async (t) => {
  const nodes = await trio(t, () => mailing);
  const leader = await until(() => nodes.find((node) => node.role === 'leader'));
  const items = [];
  const deliver = async (_, item, { signal }) => {
    items.push(item);
    if (item !== 'first') return;
    const stopping = heard(leader, 'stopped');
    void leader.stop();
    await stopping;
    assert(!signal.aborted);
  };
  const relays = nodes.map((node) => node.relay('mail', deliver));
  const other = nodes.find((node) => node !== leader);
  await other.command(['first'], { key: '1' });
  await relays[nodes.indexOf(leader)];
  await other.command(['second'], { key: '2' });
  await eventually(() => items.includes('second'));
  assert.deepStrictEqual(items, ['first', 'second']);
});

test('a relay and run reject once their node is removed', async (t) => {
  const nodes = await trio(t, () => mailing);
  const follower = await until(() => nodes.find((node) => node.role === 'follower'));
  const ends = [follower.relay('mail', () => {}), follower.run()].map((end) => assert.rejects(end, { code: 'EREMOVED' }));
  await nodes.find((node) => node !== follower).remove(follower.id);
  await Promise.all(ends);
  assert.strictEqual(process.listenerCount('SIGTERM'), 0);
});
