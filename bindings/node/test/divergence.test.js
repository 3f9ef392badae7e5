'use strict';

const assert = require('node:assert');
const { test } = require('node:test');

const Node = require('..');
const { IDS, deployment, retried } = require('./support/deployment');
const { eventually, machine, warningsOf } = require('./support/native');

// Counts the commands, but throws for the one that names this member.
const picky = (id) =>
  machine(0, (count, command) => {
    if (command === id || command === 'all') throw new Error(`not on ${id}`);
    return count + 1;
  });

const send = (client, command) => client.command(command).catch((error) => assert.strictEqual(error.outcome, 'applied'));
const hasCondition = async (node) => (await node.status()).conditions.some(({ code }) => code === 'replica-diverged');

test('without a listener a difference is a process warning, which a replay with the right program ends', async (t) => {
  const warnings = warningsOf(t, 'EDIVERGED');
  const cluster = await deployment(t, picky);
  // Without the third member, no majority stops `c`.
  await cluster.lead('a');
  await cluster.nodes.b.stop();
  for (const id of IDS) cluster.nodes[id].removeAllListeners('diverged');
  await send(cluster.client(), 'c');
  for (const id of ['a', 'c']) await eventually(() => warnings().some((text) => text.startsWith(`node ${id}: a, c diverged from each other`)));
  await assert.rejects(cluster.nodes.c.read(), { code: 'EDIVERGED' });
  await cluster.restart('c', () => picky('none'));
  for (const id of ['a', 'c']) await eventually(async () => !(await hasCondition(cluster.nodes[id])));
  assert.deepStrictEqual([await cluster.stateOf('c'), cluster.errors], [1, []]);
});

test('the minority stops, also for a rejected promise', async (t) => {
  const cluster = await deployment(t, (id) => {
    const options = picky(id);
    return { ...options, apply: async (command) => options.apply(command) };
  });
  await send(cluster.client(), 'c');
  await eventually(() => cluster.errors.length > 0);
  assert.deepStrictEqual(IDS.filter((id) => cluster.nodes[id].role === 'stopped'), ['c']);
  assert.strictEqual(await cluster.stateOf('a'), 1);
});

test('results, errors and local failures that differ between members raise nothing', async (t) => {
  const cluster = await deployment(t, (id) => {
    const options = picky(id);
    let isBusy = id === 'c';
    const apply = (command) => {
      if (isBusy) {
        isBusy = false;
        throw new Node.ApplyFailure('busy');
      }
      options.apply(command);
      if (id !== 'c') return command === 'bigint' && id === 'a' ? 1n : id;
      return { function: () => {}, promise: Promise.resolve(Symbol('local')), lookalike: { rejected: true, refusal: {} } }[command];
    };
    return { ...options, apply };
  });
  const { options } = cluster.nodes.c;
  await cluster.restart('c', () => ({ ...options, encoding: 'v8' }));
  const client = cluster.client();
  for (const command of ['bigint', 'function', 'promise', 'lookalike', 'all']) await send(client, command);
  // The report of a planted difference shows that the members agreed on all earlier commands.
  const { index } = await client.commandIndexed('none');
  await send(client, 'b');
  await eventually(() => cluster.reports.length >= 3);
  for (const { error } of cluster.reports) assert(error.comparison.agreed >= index, error.message);
});

for (const locks of [false, true]) {
  test(`a member without apply is not compared (locks: ${locks})`, async (t) => {
    const cluster = await deployment(t, (id) => ({ locks, apply: id === 'c' ? null : picky(id).apply }));
    const client = cluster.client();
    // If `c` has created the cluster, the comparison begins only under another leader.
    await eventually(async () => {
      await cluster.lead('a');
      for (const command of ['all', 'b']) await send(client, command);
      return cluster.reports.length > 0;
    });
    const { equal, different, silent } = cluster.reports[0].error.comparison;
    assert.deepStrictEqual([equal, different, silent], [[], ['a', 'b'], ['c']]);
  });
}

test('a new version may add or change digest in a rolling restart', async (t) => {
  const cluster = await deployment(t, picky);
  const client = cluster.client();
  for (const version of [1, 2]) {
    for (const id of IDS) {
      const options = picky(id);
      await cluster.restart(id, () => ({ ...options, version, digest: () => [version, options.snapshot()] }));
      // Not awaited: it waits for the members of the other version.
      client.compare().catch(() => {});
      await client.command('none');
    }
  }
  await eventually(async () => (await retried(() => client.compare())).equal.length === 3);
  assert.deepStrictEqual([cluster.errors, cluster.reports], [[], []]);
});

test('a digest may change while all members are stopped, and is then compared unasked', async (t) => {
  const hashing = (salt) => (id) => ({ ...picky(id), digest: () => salt });
  const cluster = await deployment(t, hashing('old'));
  const client = cluster.client();
  const { index } = await retried(() => client.compare());
  await Promise.all(IDS.map((id) => cluster.nodes[id].stop()));
  const nodes = IDS.map((id) => cluster.launch(id, hashing('new')));
  for (const node of nodes) await eventually(async () => (await node.status()).equal > index);
  assert.deepStrictEqual([cluster.errors, cluster.reports], [[], []]);
});

test('a member that hashes digest is not compared with those that hash snapshot', async (t) => {
  const cluster = await deployment(t, (id) => ({ ...picky(id), digest: id === 'a' ? () => 'checksum' : null }));
  const { index } = await cluster.client().commandIndexed('none');
  await eventually(async () => (await cluster.nodes.b.status()).equal > index);
  await cluster.stateOf('a');
  assert.deepStrictEqual([cluster.errors, cluster.reports], [[], []]);
});
