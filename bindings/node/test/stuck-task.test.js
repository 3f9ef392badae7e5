'use strict';

const assert = require('node:assert');
const { once } = require('node:events');
const { test } = require('node:test');

const { eventually, single, trio, warningsOf } = require('./support/native');

const isUnavailable = async (node) => (await node.status()).unavailable;
const stuckWarnings = (t) => {
  const warnings = warningsOf(t, 'ESTALLED');
  return () => warnings().filter((message) => message.includes('whileLeader'));
};

// Starts a run that ignores its signal, and cancels it. The returned function settles the run.
const cancelStuckRun = async (node) => {
  const controller = new AbortController();
  let settle;
  const running = node.whileLeader(() => new Promise((resolve) => (settle = resolve)), { signal: controller.signal });
  await eventually(() => settle);
  controller.abort();
  return () => {
    settle();
    return assert.rejects(running, { code: 'ABORT_ERR' });
  };
};

test('a leader whose last run is stuck warns, and another voter runs the task', async (t) => {
  const warnings = stuckWarnings(t);
  const nodes = await trio(t, (at) => ({ stallTimeout: 500, priority: at === 0 ? 1 : 0 }));
  const [a, b] = nodes;
  const running = new Set();
  let settle;
  for (const node of nodes) {
    node.whileLeader(async ({ signal }) => {
      if (node === a && !settle) return new Promise((resolve) => (settle = resolve));
      running.add(node);
      await once(signal, 'abort');
      running.delete(node);
    });
  }
  await eventually(() => settle);
  // The priority brings leadership back to a, whose next run waits for the stuck one.
  while (a.role === 'leader') await a.transferLeadership(b.id).catch(() => {});
  await eventually(async () => warnings().length > 0 && (await isUnavailable(a)) && running.size > 0);
  assert.match(warnings()[0], /node a: .*term \d+.* 500 ms.*signal/);
  assert(!running.has(a));
  settle();
  await eventually(() => running.has(a));
});

test('stuck runs and setAvailable do not override each other', async (t) => {
  const warnings = stuckWarnings(t);
  const node = await single(t, { stallTimeout: 100 });
  const settleFirst = await cancelStuckRun(node);
  const settleSecond = await cancelStuckRun(node);
  await eventually(() => warnings().length > 0);
  await node.setAvailable(true);
  await settleFirst();
  await eventually(() => isUnavailable(node));
  await node.setAvailable(false);
  await settleSecond();
  assert(await isUnavailable(node));
  await node.setAvailable(true);
  await eventually(async () => !(await isUnavailable(node)));
});

test('with stallTimeout 0, a stuck run is not reported', async (t) => {
  const warnings = stuckWarnings(t);
  const nodes = [await single(t, { id: 'off', stallTimeout: 0 }), await single(t, { id: 'on', stallTimeout: 50 })];
  const settles = [await cancelStuckRun(nodes[0]), await cancelStuckRun(nodes[1])];
  await eventually(() => warnings().length > 0);
  assert.match(warnings().join('\n'), /^node on: .*$/);
  assert(!(await isUnavailable(nodes[0])));
  for (const settle of settles) await settle();
});

test('a stuck run is a condition until it settles', async (t) => {
  const warnings = stuckWarnings(t);
  const node = await single(t, { stallTimeout: 100 });
  const codes = async () => ((await node.status()).conditions ?? []).map(({ code }) => code);
  const settle = await cancelStuckRun(node);
  await eventually(() => warnings().length > 0);
  assert.deepStrictEqual(await codes(), ['leader-task-stuck']);
  await settle();
  assert.deepStrictEqual(await codes(), []);
});
