'use strict';

// Clients, membership and leadership in a cluster.

const assert = require('node:assert');
const { once } = require('node:events');
const path = require('node:path');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');

const { Client } = require('..');
const { directory, eventually, ready, single, trio } = require('./support/native');
const { start, until } = require('./support/nodes');
const addresses = require('./support/ports');

const connect = (t, options) => {
  const client = new Client({ commandTimeout: 60_000, ...options });
  t.after(() => client.close());
  return client;
};

class Refused extends Error {
  #secret = 'kept';
  holder = new Set(['b']);

  get secret() {
    return this.#secret;
  }
}

const counter = () => {
  let sum = 0;
  return {
    apply: (by) => {
      if (by < 0) throw new Refused('negative');
      return by === 0 ? new Set([sum]) : (sum += by);
    },
    query: (times) => (times === null ? Promise.reject(new RangeError('no factor')) : BigInt(sum * times)),
    snapshot: () => sum,
    restore: (state) => (sum = state),
  };
};

// Repeats a request that an election may interrupt.
const retrying = (request) => eventually(() => request().then(() => true, () => false));

test('a client and a follower send commands, queries and administrative requests', async (t) => {
  const nodes = await trio(t, counter);
  const follower = nodes.find((node) => node.role !== 'leader');
  const client = connect(t, { peers: [follower.address], exactlyOnce: true });
  assert.strictEqual(await client.command(2), 2);
  const { result, index } = await client.commandIndexed(3);
  assert.strictEqual(result, 5);
  assert.strictEqual(await client.query(10, { consistency: { atLeast: index }, address: follower.address }), 50n);
  await assert.rejects(client.query(), { name: 'RangeError', message: 'no factor' });
  await assert.rejects(client.query(1, { consistency: 'lease' }), { code: 'EUNSUPPORTED', message: /leaseReads/ });
  await assert.rejects(client.command(-1), { message: 'negative', holder: new Set(['b']), outcome: 'applied' });
  await assert.rejects(follower.command(-1), (error) => error instanceof Refused && error.secret === 'kept');
  assert.deepStrictEqual(await follower.command(0), new Set([5]));
  await assert.rejects(client.command(0), { code: 'EUNDECODABLE', outcome: 'applied', message: /result is an instance of Set/ });
  assert.strictEqual(await (await follower.session()).command(1), 6);
  assert.strictEqual((await client.status(follower.address)).id, follower.id);
  assert.deepStrictEqual((await client.compare()).different, []);
  assert((await client.snapshot(follower.address)).index >= index);
  assert((await client.backup(path.join(directory(), 'backup'))).index >= index);
  await assert.rejects(client.remove('nobody'), { code: 'EUNKNOWNMEMBER', outcome: 'not applied' });
  await assert.rejects(client.remove('\ud800'), { code: 'EINVAL' });
  await client.close();
  await assert.rejects(client.command(1), { code: 'ESTOPPED', outcome: 'not applied' });
});

test('a task follows leadership with increasing tokens, and its runs never overlap', async (t) => {
  // The first run outlasts the transfer's wait, which must not make its node unavailable.
  const nodes = await trio(t, () => ({ ...counter(), stallTimeout: 0 }));
  const first = await until(() => nodes.find((node) => node.role === 'leader'));
  const client = connect(t, { peers: [first.address] });
  const second = nodes.find((node) => node !== first);
  const [log, tokens] = [[], []];
  let release;
  const cleanup = new Promise((resolve) => (release = resolve));
  const running = first.whileLeader(async ({ token, signal }) => {
    tokens.push(token);
    log.push('start');
    if (tokens.length > 1) return 'done';
    await once(signal, 'abort');
    log.push(signal.reason.code);
    await cleanup;
    log.push('end');
    signal.throwIfAborted();
  });
  await eventually(() => log.length === 1);
  await retrying(() => (first.role === 'leader' ? first : client).transferLeadership(second.id));
  const between = await second.whileLeader(({ token }) => token);
  await retrying(() => client.transferLeadership(first.id));
  await first.whileLeader(() => sleep(20));
  release();
  assert.strictEqual(await running, 'done');
  assert.deepStrictEqual(log, ['start', 'ENOTLEADER', 'end', 'start']);
  assert(tokens[0] < between && between < tokens[1]);
});

test('members are added, promoted, demoted, replaced and removed, and priority moves the leader', async (t) => {
  const [one, two, three] = await addresses(3);
  const shared = { admission: 'invitation', minElectionTimeout: 400, maxElectionTimeout: 600 };
  const a = await ready(t, { id: 'a', listen: one, bootstrap: true, ...shared });
  const join = (id, listen, more) => start(t, { id, listen, peers: [one], ...shared, ...more }).on('waiting', () => {});
  const roles = async () => (await a.status()).members.map(({ name, role }) => `${name} ${role}`).join();
  const events = [];
  for (const name of ['promoted', 'demoted']) a.on(name, ({ member }) => events.push(`${name} ${member}`));
  const client = connect(t, { peers: [one] });

  const b = join('b', two, { priority: 5, learner: true });
  await retrying(() => a.addLearner(two));
  await eventually(() => b.role === 'learner');
  await client.promote('b');
  await eventually(() => b.role === 'leader');
  await retrying(() => a.demote('b'));
  await eventually(() => b.role === 'learner' && a.role === 'leader');
  assert.deepStrictEqual([events, await roles()], [['promoted b', 'demoted b'], 'a voter,b learner']);

  join('c', three);
  await retrying(() => client.replace('b', three));
  await eventually(async () => /^a voter,c \w+$/.test(await roles()));
  await retrying(() => a.remove('c'));
  assert.strictEqual(await roles(), 'a voter');
  await assert.rejects(a.demote('a'), { code: 'ELASTVOTER' });
});

test("a timeout's position tells later that the command was applied", async (t) => {
  let finish;
  const node = await single(t, { apply: () => new Promise((resolve) => (finish = resolve)) });
  let position;
  await eventually(async () => (position = (await node.command(1, { timeout: 100 }).catch((error) => error)).position));
  await eventually(async () => {
    finish?.();
    return (await node.outcome(JSON.parse(JSON.stringify(position)))) === 'applied' && node.applied >= position.index;
  });
  const client = connect(t, { peers: [node.address] });
  assert.strictEqual(await client.outcome({ ...position, term: position.term + 1 }), 'never');
  await assert.rejects(client.query(1), { code: 'EUNSUPPORTED' });
});

test('a client checks its options, and says why it cannot connect', async (t) => {
  const peers = await addresses(1);
  for (const options of [undefined, { peers: [] }, { peers: ['nowhere'] }, { peers, timeout: 1 }, { peers, commandTimeout: NaN }]) {
    assert.throws(() => new Client(options), { name: 'TypeError', code: 'EOPTIONS' });
  }
  const client = connect(t, { peers });
  const explained = async () => (await client.command(1, { timeout: 100 }).catch((error) => error)).message.includes(peers[0]);
  await eventually(explained);
  const pending = assert.rejects(client.command(1), { code: 'ESTOPPED' });
  await client.close();
  await pending;
});
