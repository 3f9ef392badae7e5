'use strict';

// Deploys the two programs of the README on three members: as they stand, and without their versions.

const assert = require('node:assert');
const fs = require('node:fs');
const { test } = require('node:test');

const { IDS, deployment, retried } = require('./support/deployment');
const { eventually, warningsOf } = require('./support/native');
const { heard } = require('./support/nodes');

const [, section] = fs.readFileSync(require.resolve('../README.md'), 'utf8').split('## Deploying a new version');
const [before, after] = [...section.matchAll(/^```js\nimport .*?\n(.*?)^```/gms)].map(([, code]) => {
  const run = new Function('Node', `${code}; return node;`);
  // `new Object(options)` is the options themselves.
  return () => run(Object);
});

const PAY = { type: 'pay', name: 'ann', amount: 10 };
const REFUND = { type: 'refund', name: 'ann', amount: 3 };
const REFUSED = { code: 'EUPGRADE', outcome: 'not applied', message: /requires version 1 of the program, .* version 0: upgrade/ };

// Pays into three accounts until it is ended. Each result must count every earlier payment once.
const checkedLoad = (client) => {
  const paid = { x: 0, y: 0, z: 0 };
  let isOver = false;
  const pay = async (name) => {
    while (!isOver) assert.strictEqual(await client.command({ type: 'pay', name, amount: 1 }), ++paid[name]);
  };
  const writers = Promise.all(Object.keys(paid).map(pay));
  return {
    async advance() {
      const target = paid.x + 5;
      await Promise.race([writers, eventually(() => paid.x >= target)]);
    },
    async end() {
      isOver = true;
      await writers;
      return paid;
    },
  };
};

test('a deployment under load adds a command, changes the shape of the state, and loses no write', async (t) => {
  const warnings = warningsOf(t, 'EUPGRADE');
  const cluster = await deployment(t, before);
  const { nodes } = cluster;
  const client = cluster.client({ requiredVersion: after().requiredVersion });
  const load = checkedLoad(client);
  await client.command(PAY);
  await load.advance();

  // `a` converts a snapshot of the old shape, and `b` replays its log.
  await cluster.stateOf('a');
  await nodes.a.snapshot();
  for (const id of ['a', 'b']) {
    await cluster.restart(id, after);
    await assert.rejects(nodes[id].command(REFUND), REFUSED);
    await load.advance();
  }

  // `c` misses more than the 16 MiB of log that the others keep behind a snapshot.
  await nodes.c.stop();
  const padding = 'x'.repeat(1 << 19);
  for (let count = 0; count < 36; count++) await client.command({ ...PAY, amount: 0, padding });
  for (const id of ['a', 'b']) {
    await cluster.stateOf(id);
    await nodes[id].snapshot();
    await eventually(async () => (await nodes[id].status()).first > nodes.c.applied + 1);
  }
  await assert.rejects(client.command(REFUND), REFUSED);
  await heard(cluster.launch('c', after), 'snapshot installed');

  await cluster.allKnow(({ version }) => version === 1);
  assert.strictEqual(await client.command(REFUND), 7);
  await load.advance();
  const expected = new Map([['ann', { paid: 10, refunded: 3 }]]);
  for (const [name, paid] of Object.entries(await load.end())) expected.set(name, { paid, refunded: 0 });
  for (const id of IDS) assert.deepStrictEqual(new Map(await cluster.stateOf(id)), expected);
  await eventually(async () => (await retried(() => client.compare())).equal.length === 3);
  assert.deepStrictEqual([cluster.errors, cluster.reports, warnings()], [[], [], []]);
});

test('a new command is refused by every path, whichever member leads', async (t) => {
  const cluster = await deployment(t, before);
  const { nodes } = cluster;
  for (const id of ['a', 'b']) await cluster.restart(id, after);
  const { requiredVersion } = after();
  const session = await retried(() => nodes.a.session());
  const senders = [nodes.a, session, cluster.client({ requiredVersion }), cluster.client({ requiredVersion, exactlyOnce: false })];
  for (const leader of IDS) {
    await cluster.lead(leader);
    for (const sender of senders) await assert.rejects(sender.command(REFUND), REFUSED);
    await assert.rejects(nodes.a.commandIndexed(REFUND), REFUSED);
  }
  await cluster.restart('c', after);
  await cluster.allKnow(({ version }) => version === 1);
  assert.strictEqual(await retried(() => session.retry()), -3);
});

test('every member converts a snapshot of the first program', async (t) => {
  // The manual of 0.1.3, with which compat/programs runs this test, has its own form of the second program.
  const page = fs.readFileSync(require.resolve('../../../docs/new-versions.md'), 'utf8');
  const excerpt = /^```js\n(.*?)^```/ms.exec(page)?.[1];
  const second = excerpt ? () => new Function('Node', `${excerpt}; return node;`)(Object) : after;
  const cluster = await deployment(t, before);
  const client = cluster.client({ requiredVersion: second().requiredVersion });
  for (const id of IDS) {
    await client.command(PAY);
    await assert.rejects(client.command(REFUND), REFUSED);
    // The new program must convert this snapshot.
    await cluster.stateOf(id);
    await cluster.nodes[id].snapshot();
    await cluster.restart(id, second);
  }
  await cluster.allKnow(({ version }) => version === 1);
  assert.strictEqual(await retried(() => client.command(REFUND)), 27);
  for (const id of IDS) assert.deepStrictEqual(await cluster.stateOf(id), [['ann', { paid: 30, refunded: 3 }]]);
});

const unversioned = () => {
  const options = after();
  const restore = (entries) => options.restore(entries, typeof entries[0]?.[1] === 'number' ? 0 : 1);
  return { ...options, version: null, requiredVersion: null, restore };
};

for (const [leader, age] of [['a', 'new'], ['c', 'old']]) {
  test(`the deployment without versions is reported while the ${age} program leads`, async (t) => {
    const cluster = await deployment(t, before);
    const { nodes, reports } = cluster;
    const client = cluster.client();
    await client.command(PAY);
    for (const id of ['a', 'b']) await cluster.restart(id, unversioned);
    await cluster.lead(leader);
    await cluster.stateOf('c');
    const applied = heard(nodes.c, 'applied log');
    await client.command(REFUND).catch((error) => assert.match(error.message, /unknown command/));
    const [index] = await applied;

    const expectReport = async (id) => {
      await eventually(() => reports.some((report) => report.id === id && report.error.comparison.equal.length === 2));
      const { code, message, comparison } = reports.findLast((report) => report.id === id).error;
      assert.deepStrictEqual([code, comparison.subject, comparison.different], ['EDIVERGED', 'rejections', ['c']]);
      assert(comparison.agreed < index && index <= comparison.index, message);
      assert.match(message, /^c diverged from a, b (at|between) index \d+.*options\.requiredVersion/);
      await eventually(async () => (await nodes[id].status()).conditions.some(({ code }) => code === 'replica-diverged'));
    };
    for (const id of ['a', 'b']) await expectReport(id);
    await assert.rejects(nodes.c.stopped(), { message: /diverged from a majority/ });

    // An upgrade alone must not bring the member back.
    await assert.rejects(cluster.launch('c', unversioned).ready(), { code: 'EDAMAGED' });

    // The remedy that the report gives.
    await retried(() => client.remove('c'));
    await cluster.restart('c', () => ({ ...unversioned(), rejoin: true }));
    assert.deepStrictEqual(await cluster.stateOf('c'), [['ann', { paid: 10, refunded: 3 }]]);
    for (const id of IDS) await eventually(async () => (await nodes[id].status()).divergence === null);
  });
}
