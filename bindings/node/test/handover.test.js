'use strict';

const assert = require('node:assert');
const { once } = require('node:events');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');

const { Client } = require('..');
const { eventually, modes, single, trio, warningsOf } = require('./support/native');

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

// Every limit of the wait for a run is a day or half of one, so a run that waits for itself hangs.
const DAY = 86_400_000;
const UNLIMITED = { stallTimeout: DAY, commandTimeout: DAY, changeTimeout: DAY };
const HANG = { timeout: 120_000 };

const OWN_REQUESTS = {
  stop: CAUSES.stop,
  'stop with a callback': ({ leader }) => new Promise((resolve) => leader.stop(resolve)),
  transferLeadership: CAUSES.transferLeadership,
  "a client's transfer": async ({ leader, other }) => {
    const client = new Client({ peers: [leader.address], changeTimeout: DAY });
    await client.transferLeadership(other.id).finally(() => client.close());
  },
  leave: CAUSES.leave,
  remove: ({ leader }) => leader.remove(leader.id),
  demote: CAUSES.demote,
};

test('a handover waits for the other runs, but not for its requester', { concurrency: true }, async (t) => {
  const check = ([name, request]) =>
    t.test(name, HANG, async (t) => {
      const cluster = await work(await trio(t, () => ({ ...OPTIONS, ...UNLIMITED })));
      await new Promise((resolve, reject) => {
        const task = async () => {
          await cluster.leader.command(0);
          await Promise.race([request(cluster).then(resolve, reject), once(t.signal, 'abort')]);
        };
        cluster.leader.whileLeader(task).catch(reject);
      });
      await eventually(() => cluster.log.length >= 3);
      assert.deepStrictEqual(cluster.log, ['start', 'recorded', 'start']);
    });
  await Promise.all(Object.entries(OWN_REQUESTS).map(check));
});

test('a run is still awaited after a refused request, and while it stops another node', async (t) => {
  const node = await single(t, { stallTimeout: 60_000 });
  const unrelated = await single(t);
  let isWorking = false;
  let isRecorded = false;
  const running = node.whileLeader(async ({ signal }) => {
    await assert.rejects(node.transferLeadership('nobody'));
    isWorking = true;
    await once(signal, 'abort');
    await unrelated.stop();
    await node.command(1);
    isRecorded = true;
  });
  await eventually(() => isWorking);
  await node.stop();
  await running;
  assert.ok(isRecorded);
});

test('a run that fails with its own refused change is not repeated', { concurrency: true }, async (t) => {
  const changes = { leave: (leader) => leader.leave(), transfer: (leader, other) => leader.transferLeadership(other.id) };
  const check = ([name, change]) =>
    t.test(name, async (t) => {
      const nodes = await trio(t, () => ({ ...OPTIONS, commandTimeout: 6000, changeTimeout: 12_000 }));
      let runs = 0;
      const task = (node) => async () => {
        if (++runs > 1) return;
        await change(node, other);
      };
      await eventually(() => nodes.some((node) => node.role === 'leader'));
      const leader = nodes.find((node) => node.role === 'leader');
      const other = nodes.find((node) => node !== leader);
      // A second run makes the change impossible, but only after the change has aborted both runs.
      await work([leader], () => other.stop().then(() => sleep(OPTIONS.minElectionTimeout)));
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

  test(`${mode}: stop does not wait for a requester that joins it later`, HANG, async (t) => {
    const node = await create(t, UNLIMITED);
    const { log } = await work([node], () => Promise.race([node.stop(), once(t.signal, 'abort')]));
    await node.stop();
    await eventually(() => log.length === 2);
    assert.strictEqual(node.role, 'stopped');
  });

  test(`${mode}: stop does not wait for a requester in a nested task`, HANG, async (t) => {
    const node = await create(t, UNLIMITED);
    await node.whileLeader(() => node.whileLeader(() => Promise.race([node.stop(), once(t.signal, 'abort')])));
    assert.strictEqual(node.role, 'stopped');
  });

  test(`${mode}: a run can await stop`, async (t) => {
    warningsOf(t, 'ESTALLED');
    const node = await create(t, { stallTimeout: 100 });
    assert.strictEqual(await node.whileLeader(() => node.stop()), undefined);
    assert.strictEqual(node.role, 'stopped');
  });
}
