'use strict';

const assert = require('node:assert');
const { once } = require('node:events');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');

const { Client } = require('..');
const { eventually, modes, trio, warningsOf } = require('./support/native');

// Without forwarding, a command succeeds only while its node still leads.
const OPTIONS = { forwardCommands: false, stallTimeout: 60_000, minElectionTimeout: 1500, maxElectionTimeout: 2000 };

// Runs a task on each node that finishes a job after its signal aborts, and then records the job.
const work = async (nodes, finish = () => sleep(500)) => {
  const log = [];
  let leader;
  for (const node of nodes) {
    const task = async ({ signal }) => {
      leader = node;
      log.push('start');
      await once(signal, 'abort');
      await finish();
      log.push(await node.command(1).then(() => 'recorded', (error) => error.code));
    };
    node.whileLeader(task).catch((error) => assert.strictEqual(error.code, 'EREMOVED'));
  }
  await eventually(() => leader);
  return { log, leader, other: nodes.find((node) => node !== leader) };
};

const CAUSES = {
  stop: ({ leader }) => leader.stop(),
  transferLeadership: ({ leader }) => leader.transferLeadership(),
  "a client's transfer": async ({ leader, other }) => {
    const client = new Client({ peers: [leader.address], commandTimeout: 60_000 });
    await client.transferLeadership(other.id).finally(() => client.close());
  },
  'a higher priority': ({ other }) => other.setPriority(1),
  leave: ({ leader }) => leader.leave(),
  demote: ({ leader, other }) => other.demote(leader.id),
};

test('a run records its job before the next run starts', { concurrency: true }, async (t) => {
  const check = ([name, cause]) =>
    t.test(name, async (t) => {
      const cluster = await work(await trio(t, () => OPTIONS));
      await cause(cluster);
      await eventually(() => cluster.log.length >= 3);
      assert.deepStrictEqual(cluster.log, ['start', 'recorded', 'start']);
    });
  await Promise.all(Object.entries(CAUSES).map(check));
});

test('the task starts again after a failed transfer', async (t) => {
  const { log, leader, other } = await work(await trio(t, () => OPTIONS), () => other.stop());
  await assert.rejects(leader.transferLeadership(other.id));
  await eventually(() => log.length >= 3);
  assert.deepStrictEqual(log, ['start', 'recorded', 'start']);
});

test('a run can await a transfer', async (t) => {
  warningsOf(t, 'ESTALLED');
  const nodes = await trio(t, () => ({ ...OPTIONS, stallTimeout: 1000 }));
  let transfer;
  await Promise.race(nodes.map((node) => node.whileLeader(() => (transfer ??= node.transferLeadership()))));
  await transfer;
});

test('a run that fails with its own refused change is not repeated', { concurrency: true }, async (t) => {
  const changes = { leave: (leader) => leader.leave(), transfer: (leader, other) => leader.transferLeadership(other.id) };
  const check = ([name, change]) =>
    t.test(name, async (t) => {
      const nodes = await trio(t, () => ({ ...OPTIONS, commandTimeout: 6000, changeTimeout: 12_000 }));
      let runs = 0;
      const task = (node) => async ({ signal }) => {
        if (++runs > 1) return;
        const other = nodes.find((one) => one !== node);
        // The change becomes impossible only after it has aborted the run.
        signal.addEventListener('abort', () => other.stop());
        await change(node, other);
      };
      await eventually(() => nodes.some((node) => node.role === 'leader'));
      const leader = nodes.find((node) => node.role === 'leader');
      await assert.rejects(leader.whileLeader(task(leader)));
      assert.strictEqual(runs, 1);
    });
  await Promise.all(Object.entries(changes).map(check));
});

test('a run can take a lock while leave waits for it', async (t) => {
  const takeLock = async () => {
    const lock = await leader.lock('job', { ttl: 60_000, timeout: 10_000 });
    await lock.release();
  };
  const nodes = await trio(t, () => ({ ...OPTIONS, forwardCommands: true, locks: true }));
  const { log, leader } = await work(nodes, () => log.length === 1 && takeLock());
  await takeLock();
  await leader.leave();
  assert.deepStrictEqual(log.slice(0, 2), ['start', 'recorded']);
});

test('providers: a fatal error does not wait for a run', async (t) => {
  for (const isStopping of [false, true]) {
    const node = await Object.fromEntries(modes).providers(t, { stallTimeout: 3000 });
    node.on('error', () => {});
    await work([node], () => node.ended);
    if (isStopping) node.stop();
    node.engine.halt({ message: 'fatal' });
    await sleep(0);
    assert.ok(node.engine.stopped);
  }
});

for (const [mode, create] of modes) {
  test(`${mode}: watch reports events while stop waits for a run`, async (t) => {
    const { leader } = await work([await create(t, { stallTimeout: 60_000 })], () => leader.command(0));
    const events = leader.watch();
    await leader.stop();
    const types = new Set();
    for await (const { type } of events) types.add(type);
    assert.deepStrictEqual([...types], ['applied log']);
  });

  test(`${mode}: a sole node stops after its run has recorded its job`, async (t) => {
    const { log, leader } = await work([await create(t, { stallTimeout: 60_000 })], () => sleep(50));
    await leader.stop();
    assert.deepStrictEqual(log, ['start', 'recorded']);
  });

  test(`${mode}: a run can await stop`, async (t) => {
    warningsOf(t, 'ESTALLED');
    const node = await create(t, { stallTimeout: 100 });
    assert.strictEqual(await node.whileLeader(() => node.stop()), undefined);
    assert.strictEqual(node.role, 'stopped');
  });
}
