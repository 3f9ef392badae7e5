'use strict';

// What a program meets after its first day: slow commands, a long log, new members and busy locks.

const assert = require('node:assert');
const { execFileSync } = require('node:child_process');
const { once } = require('node:events');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');

const { Client } = require('..');
const { directory, eventually, ready, single, warningsOf } = require('./support/native');
const addresses = require('./support/ports');

test('a new member is ready under a leader that is no founder', async (t) => {
  const slow = { listen: '127.0.0.1:0', minElectionTimeout: 1500, maxElectionTimeout: 2000 };
  const a = await ready(t, { id: 'a', bootstrap: true, admission: 'open', ...slow });
  const b = await ready(t, { id: 'b', peers: [a.address], ...slow });
  await eventually(() => b.role === 'follower');
  await eventually(() => a.transferLeadership('b').then(() => true, () => false));
  const c = await ready(t, { id: 'c', peers: [a.address], ...slow });
  assert.strictEqual(c.leader, 'b');
});

test('the results of a slow burst arrive while it is applied', async (t) => {
  const stalls = warningsOf(t, 'ESTALLED');
  let applied = 0;
  const apply = async () => {
    await sleep(20);
    return ++applied;
  };
  const node = await single(t, { apply, stallTimeout: 4000 });
  const lags = await Promise.all(Array.from({ length: 300 }, async () => -(await node.command(1)) + applied));
  assert.ok(Math.max(...lags) < 100, `a result waited for ${Math.max(...lags)} later commands`);
  assert.deepStrictEqual([applied, stalls()], [300, []]);
});

test('a timeout during the replay names its progress', async (t) => {
  warningsOf(t);
  const dataDir = directory();
  const first = await single(t, { dataDir, apply() {} });
  await Promise.all(Array.from({ length: 3000 }, () => first.command(1)));
  await first.stop();

  let delay = 20;
  const node = await single(t, { dataDir, apply: () => delay && sleep(delay) });
  await eventually(() => node.applied > 5);
  const message = /replaying its log, at index \d+ of 300\d/;
  const timeout = 200;
  await assert.rejects(node.command(1, { timeout }), { code: 'ETIMEOUT', message, stack: message });
  await assert.rejects(node.read(null, { timeout }), { code: 'ETIMEOUT', message });
  await assert.rejects(node.read(null, { timeout, consistency: 'local' }), { code: 'ENOTREPLAYED', message });
  await assert.rejects(node.replayed({ timeout }), { code: 'ETIMEOUT', message });
  delay = 0;
  await node.replayed();
  await node.command(1);
});

test("a client's waiters share one query, which waits for the next owner", async (t) => {
  const node = await single(t, { locks: true });
  const client = new Client({ peers: [node.address], commandTimeout: 60_000 });
  t.after(() => client.close());
  const { mock } = t.mock.method(node.engine.machine.lockQueries, 'answer');
  const waits = () => mock.calls.filter((call) => 'delay' in call.arguments[0]).length;
  const ttl = 600_000;
  const held = await node.lock('x', { ttl });
  const WAITERS = 40;
  const tokens = [];
  const turns = Array.from({ length: WAITERS }, async () => {
    const lock = await client.lock('x', { ttl });
    tokens.push(lock.token);
    await lock.release();
  });
  await eventually(() => node.engine.backend.machine.locks.save()[0][4].length === WAITERS);

  const began = performance.now();
  const before = waits();
  await sleep(1000);
  const seconds = Math.ceil((performance.now() - began) / 1000);
  assert.ok(waits() - before <= seconds + 2, `${waits() - before} queries in ${seconds} s`);
  await held.release();
  await Promise.all(turns);
  assert.deepStrictEqual(tokens, [...new Set(tokens)].sort((one, other) => one - other));
});

test('a run records its job before its node is replaced', async (t) => {
  const slow = { listen: '127.0.0.1:0', minElectionTimeout: 1500, maxElectionTimeout: 2000, stallTimeout: 60_000, admission: 'invitation' };
  const old = await ready(t, { id: 'old', bootstrap: true, ...slow });
  const log = [];
  const task = async ({ signal }) => {
    log.push('start');
    await once(signal, 'abort');
    await sleep(300);
    log.push(await old.command(1).then(() => 'recorded', (error) => error.code));
  };
  const ended = assert.rejects(old.whileLeader(task), { code: 'EREMOVED' });
  await eventually(() => log.length > 0);
  const [listen] = await addresses(1);
  await Promise.all([ready(t, { ...slow, id: 'new', listen, forbidBootstrap: true }), old.replace('old', listen).catch(() => {}), ended]);
  assert.deepStrictEqual(log, ['start', 'recorded']);
});

test('an idle leader task adds no tracking to the promises of the process', () => {
  // With a hook, Node.js gives the continuation of each promise an ID of its own.
  const program = `const { executionAsyncId } = require('node:async_hooks');
    const node = require(${JSON.stringify(require.resolve('..'))})();
    node.whileLeader(async () => {
      await null;
      const first = executionAsyncId();
      await null;
      console.log(executionAsyncId() === first);
    }).then(() => node.stop());`;
  assert.strictEqual(execFileSync(process.execPath, ['-e', program], { encoding: 'utf8' }), 'true\n');
});
