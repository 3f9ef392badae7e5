'use strict';

// On default options, an ordinary mistake neither splits, merges nor forgets a cluster.

const assert = require('node:assert');
const { test } = require('node:test');

const Node = require('..');
const { backup, directory, eventually } = require('./support/native');
const { start } = require('./support/nodes');
const addresses = require('./support/ports');

const NAMES = ['a', 'b', 'c'];

// The README's program, with timeouts that tolerate a loaded machine.
const counter = (options) => {
  const state = { value: 0 };
  const all = {
    dataDir: directory(),
    forwardCommands: true,
    minElectionTimeout: 400,
    maxElectionTimeout: 600,
    commandTimeout: 60_000,
    apply: (by) => (state.value += by),
    snapshot: () => state.value,
    restore: (saved) => (state.value = saved),
    ...options,
  };
  return { state, options: all };
};

const run = (t, { options }) => start(t, options).on('waiting', () => {}).on('warning', () => {});

const three = (t, peers, options) => NAMES.map((id, at) => run(t, counter({ id, listen: peers[at], peers, ...options })));

const instancesOf = async (nodes) => {
  await Promise.all(nodes.map((node) => node.replayed()));
  const statuses = await Promise.all(nodes.map((node) => node.status()));
  return new Set(statuses.map((status) => status.instance));
};

test('a node that listens needs dataDir or inMemory', async () => {
  const peers = await addresses(3);
  const refusal = { code: 'EOPTIONS', message: /set dataDir, or inMemory: true/ };
  for (const options of [{ peers }, { bootstrap: true }, { peers, dataDir: undefined }, { peers, inMemory: false }]) {
    assert.throws(() => new Node({ listen: peers[0], ...options }), refusal);
  }
  assert.throws(() => new Node({ listen: peers[0], dataDir: directory(), inMemory: true }), { code: 'EOPTIONS', message: /remove inMemory/ });

  const node = new Node({ listen: peers[0], peers: peers.slice(0, 1), inMemory: true, apply: (command) => command });
  await node.replayed();
  assert.strictEqual(await node.command(5), 5);
  await node.stop();
});

test('bootstrap beside peers gives one cluster', async (t) => {
  const nodes = three(t, await addresses(3), { bootstrap: true });
  assert.strictEqual((await instancesOf(nodes)).size, 1);
});

test('bootstrap beside joins gives one cluster', async (t) => {
  const peers = await addresses(3);
  const nodes = three(t, peers, { bootstrap: true, peers: undefined });
  for (const node of nodes) peers.forEach((peer) => node.join(peer));
  assert.strictEqual((await instancesOf(nodes)).size, 1);
});

test('a node with a wrong address waits, and has the whole state once it is invited', async (t) => {
  const [listen, ...peers] = await addresses(4);
  const [member] = three(t, peers);
  await member.replayed();
  await Promise.all(Array.from({ length: 400 }, () => member.command(1)));

  const staging = counter({ listen, peers: [listen, peers[2]] });
  const node = run(t, staging);
  const valueAfterReplay = node.replayed().then(() => staging.state.value);
  const remedy = `call addVoter("${listen}") on a member`;
  await eventually(async () => node.loaded && (await node.status()).waiting_for.some((reason) => reason.includes(remedy)));
  await assert.rejects(node.command(-100), { code: 'ENOTLEADER' });
  assert.strictEqual((await member.status()).members.length, 3);

  await member.addVoter(listen);
  assert.strictEqual(await valueAfterReplay, 400);
});

test('a node that is restored under a new name refuses commands while the old majority runs', async (t) => {
  const peers = await addresses(3);
  const [old] = three(t, peers);
  await old.replayed();
  const file = await backup(old);
  await old.stop();

  const program = counter({ listen: peers[0], peers });
  await Node.restore(file, program.options);
  const restored = run(t, program);
  await eventually(async () => restored.leader && (await restored.status()).unready);
  await assert.rejects(restored.command(1), { code: 'EOTHERINSTANCE' });
});

test('nodes that were each restored refuse commands, reads and locks, and give backups', async (t) => {
  const peers = await addresses(3);
  const old = three(t, peers, { locks: true });
  await old[0].replayed();
  const file = await backup(old[0]);
  await Promise.all(old.map((node) => node.stop()));

  // The README's program sets no `id`, so the restored nodes have new names.
  const programs = peers.map((listen) => counter({ listen, peers, locks: true }));
  for (const { options } of programs) await Node.restore(file, options);
  for (const node of programs.map((program) => run(t, program))) {
    await eventually(async () => node.leader && (await node.status()).unready);
    const refusal = { code: 'EOTHERINSTANCE' };
    await assert.rejects(node.command(1), { ...refusal, outcome: 'not applied' });
    await assert.rejects(node.read(() => {}, { consistency: 'local' }), refusal);
    await assert.rejects(node.tryLock('job'), refusal);
    await backup(node);
  }
});
