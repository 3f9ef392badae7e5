'use strict';

const assert = require('node:assert');
const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');

const Node = require('..');
const { Authority } = require('./support/certificates');
const { backup, directory, eventually, machine, ready, single, trio } = require('./support/native');
const { heard, start } = require('./support/nodes');
const addresses = require('./support/ports');
const { RELEASES, fixture } = require('./support/releases');

const list = () => machine([], (state, command) => [...state, command]);
const contents = (node) => node.read(node.options.snapshot);

for (const [encoding, value] of [['json', { a: 1 }], ['v8', new Set([1n])]]) {
  test(`${encoding}: a restored backup serves, takes commands and admits a member`, async (t) => {
    const shared = { encoding, cluster: 'shop' };
    const old = await single(t, { ...shared, ...list() });
    await old.command(value);
    const file = await backup(old);
    await old.command('after the backup');
    await old.stop();
    const [listen] = await addresses(1);
    const target = { id: 'r', dataDir: path.join(directory(), 'new'), listen };
    assert.strictEqual((await Node.restore(file, target)).cluster, 'shop');
    const restored = await ready(t, { ...shared, ...target, ...list() });
    await restored.command('new');
    const [address] = await addresses(1);
    const [second] = await Promise.all([ready(t, { ...shared, listen: address, ...list() }), restored.addVoter(address)]);
    assert.deepStrictEqual(await contents(second), [value, 'new']);
  });
}

test('a restored v8 backup started without the encoding names the remedy', async (t) => {
  const old = await single(t, { encoding: 'v8', ...list() });
  await old.command(1n);
  const options = { dataDir: directory(), ...list() };
  await Node.restore(await backup(old), options);
  const node = start(t, options);
  node.on('error', () => {});
  await assert.rejects(node.ready(), { code: 'ESTART', message: /restart that node with the option encoding: 'v8'/ });
  await node.stop();
  assert.deepStrictEqual(await contents(await ready(t, { ...options, encoding: 'v8' })), [1n]);
});

test('recover refuses options that are not an object', async () => {
  await assert.rejects(Node.recover(directory(), true), /options must be an object, not true/);
});

for (const release of RELEASES) {
  test(`a backup written by ${release} is restored`, async (t) => {
    const cwd = directory();
    execFileSync('tar', ['-xzf', fixture(release, 'node.tar.gz'), './backup'], { cwd });
    const options = { dataDir: directory(), ...list() };
    const { restore } = await import('../index.mjs');
    const { id } = await restore(path.join(cwd, 'backup'), options);
    const node = await ready(t, options);
    assert.strictEqual(node.id, id);
    const written = Array.from({ length: 20 }, (_, number) => ({ number, list: ['größe', null, 0.5] }));
    assert.deepStrictEqual(await contents(node), written);
  });
}

test('backup and restore overwrite nothing, and refuse bad input', async (t) => {
  const node = await single(t, list());
  await node.command('x');
  const file = await backup(node);
  const dataDir = directory();
  await assert.rejects(node.backup(file), { code: 'EBACKUP' });
  await assert.rejects(Node.restore(file, { dataDir: path.dirname(file) }), { code: 'ENOTEMPTY' });
  await assert.rejects(Node.restore(file), /options\.dataDir/);
  await assert.rejects(Node.restore(file, { dataDir, listen: 'nonsense' }), { code: 'EOPTIONS' });
  fs.truncateSync(file, fs.statSync(file).size - 1);
  await assert.rejects(Node.restore(file, { dataDir }), { code: 'ERESTORE' });
  assert.deepStrictEqual(fs.readdirSync(dataDir), []);
});

for (const release of RELEASES) {
  test(`one survivor of three nodes of ${release} is recovered with its snapshot and log`, async (t) => {
    const cwd = directory();
    execFileSync('tar', ['-xzf', fixture(release, 'node.tar.gz'), './a'], { cwd });
    const dataDir = path.join(cwd, 'a');
    const files = fs.readdirSync(dataDir);
    // Other programs may listen at the fixture's addresses.
    const plan = await Node.recover(dataDir, { dryRun: true, force: true });
    assert.deepStrictEqual(plan.fencedOut.map(({ name }) => name), ['b', 'c']);
    assert.match(plan.summary, /may be lost/);
    await assert.rejects(Node.recover(dataDir, { dryrun: true }), /options\.dryrun is unknown/);
    await assert.rejects(Node.recover(dataDir, { skip: [1] }), { code: 'ERECOVER' });
    assert.deepStrictEqual(fs.readdirSync(dataDir), files);
    const { originals } = await Node.recover(dataDir, { force: true });
    assert(fs.readdirSync(dataDir).some((name) => name.startsWith(originals)));
    const node = await ready(t, { dataDir, forbidBootstrap: true, ...list() });
    await node.command({ number: 40 });
    assert.deepStrictEqual((await contents(node)).map(({ number }) => number), [...Array(41).keys()]);
    await assert.rejects(Node.recover(dataDir), { code: 'ERECOVER' });
  });
}

test('the tokens of locks and leaders rise across two restores of one backup and a recovery', async (t) => {
  const tokens = { lock: [], leader: [] };
  const use = async (dataDir, before = async () => {}) => {
    const node = await single(t, { dataDir, locks: true });
    await before(node);
    tokens.leader.push(await node.whileLeader(({ token }) => token));
    for (let round = 0; round < 10; round++) {
      const lock = await node.lock('x', { ttl: 600_000 });
      tokens.lock.push(lock.token);
      await lock.release();
    }
    await node.stop();
  };
  let file;
  await use(directory(), async (node) => void (file = await backup(node)));
  const directories = [directory(), directory()];
  for (const dataDir of directories) {
    await Node.restore(file, { id: 'r', dataDir });
    await use(dataDir);
  }
  await Node.recover(directories[0]);
  await use(directories[0]);
  for (const all of Object.values(tokens)) {
    assert(all.every((token, at) => Number.isSafeInteger(token) && token > (all[at - 1] ?? 0)), all.join());
  }
});

test('a lock of a restored cluster is renewed', async (t) => {
  const dataDir = directory();
  await Node.restore(await backup(await single(t, { locks: true })), { id: 'r', dataDir });
  const node = await single(t, { dataDir, locks: true });
  const lock = await node.lock('x', { ttl: 4000 });
  const expiry = () => node.engine.backend.machine.locks.save()[0][3];
  const first = expiry();
  await eventually(() => expiry() > first);
  await lock.release();
});

for (const hasTls of [false, true]) {
  test(`a recovery ${hasTls ? 'over TLS ' : ''}is refused while the other members have a leader`, async (t) => {
    const authority = new Authority('ca');
    const own = ['a', 'b', 'c'].map((id) => ({ dataDir: directory(), tls: hasTls && authority.issue(id) }));
    const [stopped, ...others] = await trio(t, (at) => own[at]);
    await stopped.stop();
    await eventually(() => others.some(({ role }) => role === 'leader'));
    const { dataDir, tls } = own[0];
    const files = fs.readdirSync(dataDir);
    await assert.rejects(Node.recover(dataDir, { tls }), { code: 'ERECOVER', message: /has a leader, .* force: true/ });
    assert.match((await Node.recover(dataDir, { tls, dryRun: true })).warnings.join(), /has a leader, /);
    if (hasTls) await assert.rejects(Node.recover(dataDir), { code: 'ERECOVER', message: /use the option tls/ });
    assert.deepStrictEqual(fs.readdirSync(dataDir), files);
    assert.ok((await Node.recover(dataDir, { force: true })).originals);
  });
}

test('recovery skips a command that apply cannot get past', async (t) => {
  const dataDir = directory();
  const node = await single(t, { dataDir, apply: () => Promise.reject(new Node.ApplyFailure('never')) });
  node.command('poison', () => {});
  const [{ index }] = await heard(node, 'error');
  await node.stop();
  await Node.recover(dataDir, { skip: [index] });
  assert.deepStrictEqual(await contents(await ready(t, { dataDir, ...list() })), []);
});

test('nodes without data form no cluster when bootstrapping is forbidden', async (t) => {
  const peers = await addresses(2);
  const outcomes = peers.map((listen) => new Promise((resolve) => {
    const node = start(t, { listen, peers, forbidBootstrap: true });
    node.on('waiting', (...reasons) => /forbidden/.test(reasons.join()) && resolve('waits'));
    node.on('follower', () => resolve('formed'));
  }));
  assert.deepStrictEqual(await Promise.all(outcomes), ['waits', 'waits']);
  assert.throws(() => Node({ listen: '127.0.0.1:0', inMemory: true, bootstrap: true, forbidBootstrap: true }), { code: 'EOPTIONS' });
  assert.throws(() => Node({ forbidBootstrap: true }), /needs options\.listen/);
});
