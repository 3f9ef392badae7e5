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

for (const [mode, create] of modes) {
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
