'use strict';

// Nodes with Skiff's own transport and log.

const assert = require('node:assert');
const { spawn } = require('node:child_process');
const fs = require('node:fs');
const net = require('node:net');
const os = require('node:os');
const path = require('node:path');
const { test } = require('node:test');

const Node = require('..');
const { heard, start, until } = require('./support/nodes');
const freeAddresses = require('./support/ports');
const soak = require('./support/soak');

// Only at the end: nodes that are being stopped still write.
const folder = () => {
  const made = fs.mkdtempSync(path.join(os.tmpdir(), 'skiff-raft-'));
  process.once('exit', () => fs.rmSync(made, { recursive: true, force: true }));
  return made;
};

// Three nodes in this process, each with a list that it appends commands to.
const cluster = async (t, { directory = folder(), peers, own = () => ({}), ...options } = {}) => {
  peers ??= await freeAddresses(3);
  const nodes = peers.map((listen, at) => {
    const list = [];
    const apply = (command) => list.push(command);
    const id = `n${at}`;
    const node = start(t, { id, listen, peers, dataDir: path.join(directory, id), apply, ...options, ...own(id) });
    return Object.assign(node, { list });
  });
  await Promise.all(nodes.map((node) => node.ready()));
  return { nodes, peers, directory, leader: nodes.find((node) => node.id === node.leader) };
};

test('three nodes agree, and hold it after a restart', async (t) => {
  const { nodes, leader, peers, directory } = await cluster(t);
  assert.strictEqual(await leader.command('a'), 1);
  assert.strictEqual(await leader.command({ b: [2] }), 2);
  for (const node of nodes) assert.deepStrictEqual(await node.read(() => [...node.list]), ['a', { b: [2] }]);
  const follower = nodes.find((node) => node !== leader);
  const refusal = await follower.command('c').catch((error) => error);
  const { code, outcome, leader: leads, leaderAddress, cause } = refusal;
  assert.deepStrictEqual({ code, outcome, leads }, { code: 'ENOTLEADER', outcome: 'not applied', leads: leader.id });
  assert.strictEqual(leaderAddress, leader.address);
  assert.match(cause.message, /^not the leader/);
  await Promise.all(nodes.map((node) => node.stop()));
  const again = await cluster(t, { peers, directory });
  assert.strictEqual(await again.leader.command('c'), 3);
  assert.deepStrictEqual(again.leader.list, ['a', { b: [2] }, 'c']);
});

test('a node that knows of nobody but itself says what it waits for', async (t) => {
  const warning = new Promise((resolve) => {
    const hear = ({ code, message }) => {
      if (!message.includes('no peers are configured')) return;
      process.off('warning', hear);
      resolve({ code, message });
    };
    process.on('warning', hear);
  });
  const [listen] = await freeAddresses(1);
  start(t, { id: 'alone', listen, dataDir: folder(), apply: () => {} });
  const { code, message } = await warning;
  assert.strictEqual(code, 'EWAITING');
  assert.match(message, /^node alone: waiting: .*bootstrap a single-node cluster$/);
});

test('followers pass commands on if they are told to', async (t) => {
  const { nodes } = await cluster(t, { forwardCommands: true });
  for (const node of nodes) await node.command(node.id);
  assert.deepStrictEqual(await nodes[0].read(() => nodes[0].list), ['n0', 'n1', 'n2']);
});

test('what apply throws is what the command rejects with, also from elsewhere', async (t) => {
  const apply = () => {
    throw Object.assign(new RangeError('too much'), { code: 'EMUCH' });
  };
  const { nodes } = await cluster(t, { apply, forwardCommands: true });
  for (const node of nodes) {
    const refusal = { name: 'RangeError', message: 'too much', code: 'EMUCH', outcome: 'applied' };
    await assert.rejects(node.command('x'), refusal);
  }
});

test('a node alone is founded on request, and tells its life in the order of the original', async (t) => {
  const node = start(t, { id: 'me', dataDir: folder(), listen: '127.0.0.1:0', bootstrap: true });
  const told = [];
  for (const name of ['loaded', 'follower', 'candidate', 'election timeout', 'leader', 'applied log']) {
    node.on(name, () => told.push(name));
  }
  node.on('state', (name) => told.push(`state ${name}, from ${node.state.name} in term ${node.currentTerm()}`));
  await node.ready();
  await new Promise((resolve) => node.command('x', (...args) => resolve(assert.deepStrictEqual(args, []))));
  assert.deepStrictEqual(told, [
    'loaded',
    'state follower, from idle in term 0',
    'follower',
    'state candidate, from follower in term 1',
    'candidate',
    'election timeout',
    'state leader, from candidate in term 2',
    'leader',
    'applied log',
  ]);
  assert.match(node.address, /^127\.0\.0\.1:\d+$/);
  assert.strictEqual((await node.status()).state, 'leader');
  assert.strictEqual(node.cluster.id, 'skiff');
});

test('a machine can take its time, and give its state away', async (t) => {
  const options = (node) => ({
    apply: async (by) => {
      await new Promise(setImmediate);
      return (node.sum = (node.sum ?? 0) + by);
    },
    snapshot: () => ({ sum: node.sum ?? 0 }),
    restore: ({ sum }) => (node.sum = sum),
  });
  const state = {};
  const node = start(t, { listen: '127.0.0.1:0', bootstrap: true, ...options(state) });
  await node.ready();
  const sums = await Promise.all([1, 2, 3].map((by) => node.command(by)));
  assert.deepStrictEqual(sums, [1, 3, 6]);
});

// A machine that adds numbers up, and counts how it was used.
const adder = () => {
  const seen = { sum: 0, applied: 0, restored: 0 };
  const options = {
    apply: (by) => (seen.applied++, (seen.sum += by)),
    snapshot: async () => ({ sum: seen.sum }),
    restore: async ({ sum }) => Object.assign(seen, { sum, restored: seen.restored + 1 }),
    snapshotAfter: 10,
  };
  return { seen, options };
};

// Commands that add nothing until the log is cut there, and how the node stands then.
const cut = (node, index) => until(async () => {
  await node.command(0);
  const status = await node.status();
  return status.first > index && status;
});

test('after a restart a node goes on from its snapshot, and its log is cut', async (t) => {
  const place = { dataDir: folder(), bootstrap: true };
  const before = adder();
  const node = start(t, { ...place, ...before.options });
  await node.ready();
  for (let by = 1; by <= 100; by++) await node.command(by);
  const { first, last } = await cut(node, 50);
  await node.stop();
  const after = adder();
  const again = start(t, { ...place, ...after.options });
  await again.ready();
  assert.strictEqual(await again.command(1), 5051);
  assert.strictEqual(after.seen.restored, 1);
  assert(after.seen.applied < last - first + 5, `${after.seen.applied} applied, of a log from ${first} to ${last}`);
});

test('a follower that was away for long is given the state', async (t) => {
  const machines = new Map();
  const own = (id) => machines.set(id, adder()).get(id).options;
  const { nodes, leader, peers, directory } = await cluster(t, { own });
  const at = nodes.findIndex((node) => node !== leader);
  const { id } = nodes[at];
  await leader.command(1);
  await nodes[at].stop();
  for (let by = 2; by <= 100; by++) await leader.command(by);
  const { first, last } = await cut(leader, 50);
  const node = start(t, { id, listen: peers[at], peers, dataDir: path.join(directory, id), ...own(id) });
  const { seen } = machines.get(id);
  await until(() => seen.sum === 5050);
  assert(seen.restored > 0);
  assert(seen.applied < last - first + 5, `${seen.applied} applied, of a log from ${first} to ${last}`);
  assert.strictEqual(await node.read(() => seen.sum), 5050);
});

test('a member leaves, and the others go on without it', async (t) => {
  const { nodes, leader } = await cluster(t);
  const gone = nodes.find((node) => node !== leader);
  await gone.leave();
  const names = async () => (await leader.status()).members.map(({ name }) => name).sort();
  const rest = nodes.filter((node) => node !== gone).map(({ id }) => id);
  assert.deepStrictEqual(await names(), rest);
  await gone.stop();
  await leader.command('x');
});

test('a command can be given up, by its time and by a signal', async (t) => {
  const apply = () => new Promise(() => {});
  const node = start(t, { listen: '127.0.0.1:0', bootstrap: true, apply, commandTimeout: 100 });
  await node.ready();
  await assert.rejects(node.command('x', { timeout: 10 }), { code: 'ETIMEOUT', outcome: /unknown|^applied/ });
  const abort = new AbortController();
  const given = { name: 'AbortError', outcome: 'unknown' };
  const aborted = assert.rejects(node.command('y', { signal: abort.signal }), given);
  abort.abort();
  await aborted;
  assert.strictEqual(node.engine.requests.size, 0);
});

test('an apply that never ends does not keep a node from being stopped', async (t) => {
  let applies = false;
  const apply = () => new Promise(() => (applies = true));
  const node = start(t, { listen: '127.0.0.1:0', bootstrap: true, apply, commandTimeout: 200 });
  node.on('error', assert.fail);
  await node.ready();
  const lost = assert.rejects(node.command('x', { timeout: 60_000 }), { code: 'ESTOPPED', outcome: 'unknown' });
  await until(() => applies);
  await node.stop();
  await lost;
});

test('many commands leave nothing behind', async (t) => {
  // Those that stop all at once wait for some election timeouts for somebody who could lead.
  const timeouts = { minElectionTimeout: 600, maxElectionTimeout: 800, commandTimeout: 60_000 };
  const { leader } = await cluster(t, { apply: () => {}, ...timeouts });
  // Three logs, of which the end is kept in memory.
  await soak(leader, 10_000, 3000);
  assert.strictEqual(leader.engine.requests.size, 0);
});

test('a snapshot function that fails is told', async (t) => {
  const snapshot = () => {
    throw new Error('no state');
  };
  const node = start(t, { dataDir: folder(), bootstrap: true, apply: (x) => x, snapshot, restore: () => {} });
  assert.strictEqual((await heard(node, 'error'))[0].message, 'no state');
});

test('a node that cannot start says why', async (t) => {
  const [address] = await freeAddresses(1);
  const server = net.createServer().listen(Number(address.split(':')[1]), '127.0.0.1');
  t.after(() => server.close());
  await heard(server, 'listening');
  const node = start(t, { listen: address, bootstrap: true });
  const [error] = await heard(node, 'error');
  assert.strictEqual(error.code, 'ETRANSPORT');
  await assert.rejects(node.ready(), error);
  await assert.rejects(node.command('x'), { code: 'ESTOPPED', outcome: 'not applied', cause: error });
  await node.stop();
  const homeless = start(t, { dataDir: path.join(__filename, 'data'), bootstrap: true });
  const [{ code, cause }] = await heard(homeless, 'error');
  assert.strictEqual(code, 'ESTORE');
  assert.match(cause.message, /os error/);
});
