'use strict';

const assert = require('node:assert');
const fs = require('node:fs');
const { test } = require('node:test');

const Node = require('..');
const { FAST, backup, directory, eventually, machine, modes, ready, single, trio } = require('./support/native');
const { heard, start, until } = require('./support/nodes');
const { follower } = require('./support/scripted');

const record = (node) => {
  const events = [];
  for (const name of ['state', 'new leader']) node.on(name, (value) => events.push(`${name} ${value}`));
  return events;
};

const assertStopped = (node, events) => {
  assert.deepStrictEqual([node.state.name, node.leader], ['stopped', undefined]);
  assert.deepStrictEqual(events.slice(-2), ['state stopped', 'new leader undefined']);
};

for (const [mode, launch] of modes) {
  test(`${mode}: stopping a leader emits state`, async (t) => {
    const node = await launch(t);
    await node.command(1);
    const events = record(node);
    node.on('state', () => node.stop());
    await node.stop();
    assertStopped(node, events);
    assert.strictEqual(events.length, 2);
  });
}

test('a native node stopped by its state listener stays stopped', async (t) => {
  const node = start(t, { listen: '127.0.0.1:0', bootstrap: true, ...FAST });
  await new Promise((resolve) => node.on('state', (state) => state === 'leader' && node.stop(resolve)));
  assert.deepStrictEqual([node.state.name, node.leader], ['stopped', undefined]);
});

test('a leader whose directory is deleted reports it and no longer claims to lead', async (t) => {
  const nodes = await trio(t, () => ({ dataDir: directory(), snapshotAfter: 5, ...machine(0, (sum) => sum + 1) }));
  const node = await until(() => nodes.find(({ state }) => state.name === 'leader'));
  const events = record(node);
  const failed = heard(node, 'error');
  fs.rmSync(node.options.dataDir, { recursive: true, maxRetries: 10 });
  for (let count = 0; count < 12; count++) await node.command(1).catch(() => {});
  assert.strictEqual((await failed)[0].code, 'ESTORE');
  await eventually(() => node.state.name === 'follower' && node.leader && node.leader !== node.id);
  assert(events.includes('state follower') && events.includes(`new leader ${node.leader}`), events.join());
  await nodes.find(({ id }) => id === node.leader).command(1);
});

test('a lone node whose directory is deleted refuses writes, and serves reads and backups', async (t) => {
  const counter = machine(0, (sum) => sum + 1);
  const node = await single(t, { dataDir: directory(), ...counter });
  await node.command(1);
  fs.rmSync(node.options.dataDir, { recursive: true, maxRetries: 10 });
  const [error] = await heard(node, 'error');
  assert.strictEqual(error.code, 'ESTORE');
  assert(error.message.includes(node.options.dataDir), error.message);
  await assert.rejects(node.command(1), { code: 'EUNWRITABLE', outcome: 'not applied', message: /deleted/ });
  assert.strictEqual(await node.read(counter.snapshot), 1);
  const options = { dataDir: directory(), ...machine(0) };
  await Node.restore(await backup(node), options);
  assert.strictEqual(await (await ready(t, options)).read(options.snapshot), 1);
});

test('a leader that fails no longer claims to lead', async (t) => {
  const node = await single(t, { apply: () => {} });
  // A fatal failure that does not depend on the disk.
  t.mock.method(node.engine.machine, 'apply', () => Promise.reject(new Error('broken')));
  const events = record(node);
  const failed = new Promise((resolve) => node.on('error', ({ code }) => code === 'ESTOPPED' && resolve()));
  node.command(1, () => {});
  await failed;
  assertStopped(node, events);
  await assert.rejects(node.ready(), { code: 'ESTOPPED' });
});

test('a member that has left has no leader and is not ready', async (t) => {
  const nodes = await trio(t);
  const leader = nodes.find(({ id }) => id === nodes[0].leader);
  for (const node of [nodes.find((node) => node !== leader), leader]) {
    const events = record(node);
    await node.leave();
    assert.deepStrictEqual([node.state.name, node.leader, node.peers], ['idle', undefined, []]);
    assert(events.includes('state idle'));
    await assert.rejects(node.ready(), { code: 'EREMOVED' });
  }
});

test('providers: state listeners see the new term, and the stored one after a restart', async (t) => {
  const { node, append, persistence } = await follower(t, FAST);
  await node.ready();
  const terms = [];
  node.once('state', (state) => terms.push([state, node.currentTerm()]));
  await append('A', 1000, 0, 0, []);
  assert.deepStrictEqual(terms, [['follower', 1000]]);
  await node.stop();
  const { currentTerm } = persistence.meta('me');
  const again = start(t, { id: 'me', persistence });
  assert.strictEqual(await new Promise((resolve) => again.once('state', () => resolve(again.currentTerm()))), currentTerm);
});

test('native: state listeners see the new term when a leader steps down', async (t) => {
  const node = await single(t);
  let term;
  node.once('state', () => (term = node.currentTerm()));
  // A real deposition races with the leader's own quorum check, which keeps the term.
  node.engine.jobs.run(JSON.stringify([{ do: 'enter', state: 'follower', term: 1000 }]));
  await eventually(() => term);
  assert.deepStrictEqual([term, node.leader], [1000, undefined]);
});

test('peers lists the other members as they join and leave', async (t) => {
  const lonely = start(t, { listen: '127.0.0.1:0', peers: ['127.0.0.1:0'] });
  assert.deepStrictEqual(lonely.peers, []);
  await lonely.stop();
  const a = await ready(t, { id: 'a', bootstrap: true, admission: 'open', listen: '127.0.0.1:0' });
  const { peers } = a;
  const b = await ready(t, { id: 'b', listen: '127.0.0.1:0', peers: [a.address] });
  await eventually(() => peers.length > 0 && b.peers[0]?.name);
  assert.deepStrictEqual(peers, [{ id: b.address, address: b.address, name: 'b' }]);
  assert.deepStrictEqual(b.peers, [{ id: a.address, address: a.address, name: 'a' }]);
  await eventually(async () => (await a.status()).voters === 2);
  const left = new Promise((resolve) => a.once('left', () => resolve([...peers])));
  await b.leave();
  assert.deepStrictEqual(await left, []);
});

test('id is the real one or undefined, and the stored term is known in the first state event', async (t) => {
  const options = { dataDir: directory(), bootstrap: true };
  const node = start(t, options);
  const { id } = node;
  await node.ready();
  await node.stop();
  const again = start(t, options);
  assert.strictEqual(again.id, undefined);
  const loaded = await new Promise((resolve) => again.once('state', () => resolve([again.id, again.currentTerm()])));
  assert.deepStrictEqual(loaded, [id, node.currentTerm()]);
});
