'use strict';

const assert = require('node:assert');
const { test } = require('node:test');

const { FAST, directory, eventually, machine, ready, single, trio, warningsOf } = require('./support/native');
const { heard, start } = require('./support/nodes');

const counter = () => machine(0, (sum, by) => sum + by);
const REJOIN = /with the option rejoin: true/;

const leave = async (node) => {
  await node.leave();
  await eventually(async () => (await node.status()).standing === 'removed');
};

// Asserts that a stopped node is refused with `code`, and starts it with `rejoin`.
const rejoin = async (t, { options }, code) => {
  const refused = start(t, options);
  refused.on('error', () => {});
  await assert.rejects(refused.ready(), { code, message: REJOIN });
  await refused.stop();
  return start(t, { ...options, ...counter(), rejoin: true }).on('waiting', () => {});
};

test('a removed node comes back with rejoin', async (t) => {
  const a = await ready(t, { bootstrap: true, admission: 'open', listen: '127.0.0.1:0', ...counter() });
  await a.command(1);
  const b = await ready(t, { dataDir: directory(), listen: '127.0.0.1:0', peers: [a.address], ...counter() });
  await eventually(async () => (await a.status()).voters === 2);
  await leave(b);
  assert.match((await b.status()).waiting_for.join(), REJOIN);
  await b.stop();
  await a.command(2);
  const again = await rejoin(t, b, 'ESTART');
  await again.ready();
  assert.strictEqual(await again.read(again.options.snapshot), 3);
});

test('a removed founder with bootstrap and rejoin starts no second cluster', async (t) => {
  const warnings = warningsOf(t, 'EOPTIONS');
  const a = await single(t, { dataDir: directory(), listen: '127.0.0.1:0', admission: 'open' });
  await ready(t, { listen: '127.0.0.1:0', peers: [a.address] });
  await eventually(async () => (await a.status()).voters === 2);
  await leave(a);
  await a.stop();
  await assert.rejects(ready(t, { ...a.options, rejoin: true }), { code: 'ESTART' });
  assert.match(warnings().join(), /replace bootstrap with peers/);
});

test('a diverged node starts afresh with rejoin', async (t) => {
  const nodes = await trio(t, () => ({ dataDir: directory(), ...counter() }));
  for (const node of nodes) node.on('error', () => {});
  const leader = nodes.find(({ id }) => id === nodes[0].leader);
  const faulty = nodes.find((node) => node !== leader);
  await leader.command(1);
  await faulty.read(() => faulty.options.restore(100));
  const failed = new Promise((resolve) => faulty.on('error', (error) => error.code === 'ESTOPPED' && resolve(error)));
  await leader.compare();
  assert.match((await failed).message, REJOIN);
  await faulty.stop();
  const again = await rejoin(t, faulty, 'EDAMAGED');
  // Admission is not awaited: the leader first waits over ten seconds for the former member.
  assert.strictEqual((await again.status()).standing, 'fresh');
  for (const node of [again, ...nodes]) if (node !== leader) await node.stop();
});

test('a cluster created by invitation keeps a newcomer waiting until it is opened', async (t) => {
  const options = { dataDir: directory(), listen: '127.0.0.1:0' };
  await (await single(t, { ...options, admission: 'invitation' })).stop();
  const closed = await single(t, options);
  assert.strictEqual((await closed.status()).admission, 'invitation');
  const newcomer = start(t, { listen: '127.0.0.1:0', peers: [closed.address] });
  await new Promise((resolve) => newcomer.on('waiting', (...reasons) => /addVoter\(/.test(reasons.join()) && resolve()));
  assert.deepStrictEqual(closed.peers, []);
  await newcomer.stop();
  await closed.stop();
  const open = await single(t, { ...options, admission: 'open' });
  await Promise.all([heard(open, 'joined'), ready(t, { listen: '127.0.0.1:0', peers: [open.address] })]);
});

test('rejoin and admission are ignored with a warning where they cannot apply', async (t) => {
  const warnings = warningsOf(t, 'EOPTIONS');
  // The addon has an option of this name.
  await single(t, { byInvitation: 'mine' });
  await ready(t, { rejoin: true, admission: 'open', ...FAST });
  assert.match(warnings().join(), /rejoin .*listen or dataDir.*admission .*listen or dataDir/);
});
