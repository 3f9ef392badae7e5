'use strict';

const assert = require('node:assert');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');

const { Client } = require('..');
const { trio } = require('./support/native');

/** Three members whose `apply` awaits a database for 100 ms. */
const slowCluster = (t, options) => trio(t, () => ({ apply: () => sleep(100), locks: true, ...options }));

/** Sends commands to all members at a fixed rate, and returns how often each result occurred. */
const offer = async (nodes, perSecond, seconds) => {
  const counts = { ok: 0, EBUSY: 0, ETIMEOUT: 0 };
  const began = performance.now();
  const pending = [];
  for (let number = 0; number < perSecond * seconds; number++) {
    await sleep(began + (1000 * number) / perSecond - performance.now());
    const command = nodes[number % nodes.length].command(number, { timeout: 1000 });
    pending.push(command.then(() => 'ok', (error) => error.code).then((result) => counts[result]++));
  }
  await Promise.all(pending);
  return counts;
};

test('twice the capacity is refused at once, and the rest succeeds', async (t) => {
  const nodes = await slowCluster(t);
  await offer(nodes, 20, 4);
  const counts = await offer(nodes, 20, 6);
  t.diagnostic(JSON.stringify(counts));
  // The capacity is 60 commands on an idle machine.
  assert.ok(counts.ok >= 30 && counts.EBUSY >= 40 && counts.ETIMEOUT <= 20, JSON.stringify(counts));
  await nodes[0].command('later', { timeout: 10_000 });
});

test('the sessions of an exactly-once client do not gather behind the backlog', async (t) => {
  const nodes = await slowCluster(t);
  const client = new Client({ peers: nodes.map((node) => node.address), exactlyOnce: true });
  t.after(() => client.close());
  await offer([client], 50, 6);
  const counts = await offer([client], 50, 6);
  t.diagnostic(JSON.stringify(counts));
  assert.ok(counts.ok >= 25, JSON.stringify(counts));
});

test('locks outlast a backlog of more than their ttl', async (t) => {
  const nodes = await slowCluster(t, { stallTimeout: 60_000 });
  const client = new Client({ peers: nodes.map((node) => node.address) });
  t.after(() => client.close());
  const locks = await Promise.all([...nodes, client].map((holder, number) => holder.lock(`lock${number}`, { ttl: 4000 })));
  await Promise.all(Array.from({ length: 80 }, (_, number) => nodes[0].command(number, { timeout: 60_000 })));
  await sleep(1000);
  assert.deepStrictEqual(locks.map((lock) => lock.signal.reason), [undefined, undefined, undefined, undefined]);
  assert.strictEqual(await nodes[0].tryLock('lock1'), null);
});

test('a lock outlasts the loss of one renewal during a backlog', async (t) => {
  const [holder] = await slowCluster(t, { stallTimeout: 60_000 });
  const lock = await holder.lock('a', { ttl: 6000 });
  const backlog = Array.from({ length: 80 }, (_, number) => holder.command(number, { timeout: 60_000 }));
  await sleep(500);
  // As when the leader dies with it, the next renewal has no response.
  const { mock } = t.mock.method(holder.engine, 'command', () => () => {}, { times: 1 });
  await Promise.all(backlog);
  assert.strictEqual(mock.callCount(), 1);
  lock.signal.throwIfAborted();
});
