'use strict';

const assert = require('node:assert');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');

const { ApplyFailure } = require('..');
const { eventually, machine, modes, single, trio } = require('./support/native');

for (const [mode, launch] of modes) {
  test(`${mode}: an ApplyFailure is reported, and the command is retried unchanged`, async (t) => {
    const [applied, errors] = [[], []];
    const apply = (list) => {
      const value = list.pop();
      if (value === 100 && errors.length === 0) throw new ApplyFailure('busy');
      if (value === 100 && errors.length === 1) return Promise.reject(new ApplyFailure('busy'));
      return applied.push(value);
    };
    const node = await launch(t, { apply });
    node.on('error', ({ code, index }) => errors.push([code, typeof index]));
    await Promise.allSettled([1, 100, 1].map((value) => node.command([value])));
    assert.deepStrictEqual(applied, [1, 100, 1]);
    assert.deepStrictEqual(errors, Array(2).fill(['EAPPLY', 'number']));
  });

  test(`${mode}: a node can be stopped while it retries`, async (t) => {
    const node = await launch(t, { apply: () => Promise.reject(new ApplyFailure('busy')) });
    node.on('error', () => node.stop());
    await assert.rejects(node.command(1), { outcome: 'unknown' });
    await node.stop();
  });
}

test('a thrown value that JSON cannot hold rejects the command', async (t) => {
  const node = await single(t, { apply: () => Promise.reject({ code: 7n }) });
  await assert.rejects(node.command(1), { message: /7n/, outcome: 'applied' });
});

test('compare finds the member that diverged, which stops', async (t) => {
  let faulty = -1;
  const counter = (at) => machine({ sum: 0 }, ({ sum }, by) => {
    if (at === faulty) return { sum, by };
    return at === 0 ? { sum: sum + by, by } : { by, sum: sum + by };
  });
  const nodes = await trio(t, counter);
  const codes = new Set();
  for (const node of nodes) node.on('error', () => {}).on('diverged', ({ code }) => codes.add(code));
  const leader = nodes.find(({ id }) => id === nodes[0].leader);
  await leader.command(1);
  await Promise.all(nodes.map((node) => node.read()));
  assert.deepStrictEqual((await leader.compare()).equal, ['a', 'b', 'c']);
  faulty = nodes.findIndex((node) => node !== leader);
  await leader.command(100);
  assert.deepStrictEqual((await leader.compare()).different, [nodes[faulty].id]);
  await eventually(() => nodes[faulty].state.name === 'stopped' && codes.has('EDIVERGED'));
  // A leader that stops first waits for a successor.
  for (const node of nodes) if (node !== leader) await node.stop();
});

test('a digest function that fails once does not disable comparisons', async (t) => {
  const digests = [undefined, 7n];
  const node = await single(t, { id: 'a', apply: () => {}, digest: async () => digests.shift() });
  node.on('error', () => {});
  await assert.rejects(node.compare(), /options\.digest returned undefined/);
  assert.deepStrictEqual((await node.compare()).equal, ['a']);
});

test('read never sees half a command', async (t) => {
  let [a, b, writing] = [0, 0, true];
  const apply = async (amount) => {
    a -= amount;
    await sleep(1);
    b += amount;
  };
  const node = await single(t, { apply });
  const writers = Array.from({ length: 4 }, async () => {
    while (writing) await node.command(1);
  });
  const sums = new Set();
  for (let round = 0; round < 30; round++) {
    sums.add(await node.read(() => a + b));
    sums.add(await node.read(async () => a + (await sleep(3, 0)) + b));
  }
  writing = false;
  await Promise.all(writers);
  assert.deepStrictEqual([...sums], [0]);
});

test('a read function may throw, or await a command', async (t) => {
  const node = await single(t, { apply: (command) => command });
  t.mock.method(node, 'warn');
  await assert.rejects(node.read(() => assert.fail('mine')), /mine/);
  assert.strictEqual(await node.read(async () => node.command(await sleep(1, 7))), 7);
  assert.strictEqual(node.warn.mock.callCount(), 0);
});

test('neither a stuck read nor a stuck write blocks the other forever', async () => {
  const StateLock = require('../lib/state-lock');
  const waits = [];
  const lock = new StateLock(2, (waited) => waits.push(waited));
  lock.read(() => new Promise(() => {}));
  await lock.beginWrite();
  assert.deepStrictEqual(waits, [1]);
  await assert.rejects(lock.read(assert.fail), { code: 'ETIMEOUT' });
  const waiting = lock.read(assert.fail);
  lock.close();
  await assert.rejects(waiting, { code: 'ESTOPPED' });
});
