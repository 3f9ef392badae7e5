'use strict';

const assert = require('node:assert');
const { once } = require('node:events');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');

const LockTable = require('../lib/lock-table');
const { directory, eventually, machine, modes, single, trio } = require('./support/native');
const { start } = require('./support/nodes');

const pause = (milliseconds) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, milliseconds);
const saved = (node) => node.engine.backend.machine.locks.save();
const queued = (node, count) => eventually(() => saved(node)[0]?.[4].length === count);

// Lets `change` replace the next answer to a command that contains `text`.
const intercept = (t, { engine }, text, change) => {
  const command = engine.command.bind(engine);
  const { mock } = t.mock.method(engine, 'command', (sent, timeout, done) => {
    if (!sent.includes(text)) return command(sent, timeout, done);
    mock.restore();
    return command(sent, timeout, (...answer) => change(done, answer));
  });
};

test('the table expires by log time, skips dead waiters, and ignores stale requests', () => {
  const table = new LockTable();
  let index = 0;
  const send = (time, op, owner, more) => table.apply({ op, name: 'x', owner, ttl: 100, ...more }, ++index, time);
  assert.deepStrictEqual([send(0, 'acquire', 'a'), send(0, 'acquire', 'a')], [{ token: 1 }, { token: 1 }]);
  send(0, 'acquire', 'dead');
  send(50, 'acquire', 'b');
  send(99, 'expire');
  assert.deepStrictEqual([table.isGranted('x', 'a', 0), table.nextExpiry], [true, 100]);
  assert.strictEqual(send(100, 'renew', 'a', { token: 1 }), null);
  send(101, 'release', 'a');
  assert.deepStrictEqual(send(102, 'acquire', 'b'), { token: 6 });
  assert.strictEqual(send(103, 'renew', 'b', { token: 1 }), null);
  send(202, 'expire');
  for (const junk of [null, 5, {}, { op: 'acquire', name: 'x', owner: 'c', ttl: 'long' }]) table.apply(junk, ++index, 300);
  assert.deepStrictEqual([table.save(), table.nextExpiry], [[], Infinity]);
});

for (const [mode, create] of modes) {
  test(`${mode}: waiters get the lock in order of arrival, and a cancelled one leaves the queue`, async (t) => {
    const node = await create(t, { locks: true });
    const options = { ttl: 600_000 };
    const first = await node.lock('__proto__', options);
    const controller = new AbortController();
    const cancelled = assert.rejects(node.lock('__proto__', { ...options, signal: controller.signal }), { code: 'ABORT_ERR' });
    const order = [];
    const waiters = [1, 2, 3].map(async (number) => {
      const lock = await node.lock('__proto__', options);
      order.push(number);
      await lock[Symbol.asyncDispose]();
      return lock.token;
    });
    await queued(node, 4);
    controller.abort();
    await cancelled;
    await assert.rejects(node.lock('__proto__', { ...options, timeout: 20 }), { code: 'ETIMEOUT' });
    await queued(node, 3);
    await first.release();
    const tokens = [first.token, ...(await Promise.all(waiters))];
    assert(tokens.every((token, at) => at === 0 || token > tokens[at - 1]), String(tokens));
    assert.deepStrictEqual([order, first.signal.aborted, saved(node)], [[1, 2, 3], true, []]);
  });

  test(`${mode}: a paused holder sees the loss before any timer runs, and the timer frees the lock`, async (t) => {
    const node = await create(t, { locks: true });
    const lock = await node.lock('a', { ttl: 500 });
    let events = 0;
    lock.signal.addEventListener('abort', () => events++);
    pause(460);
    assert.throws(() => lock.signal.throwIfAborted(), { code: 'ELOCKLOST' });
    assert.deepStrictEqual([lock.signal.aborted, events], [true, 1]);
    await eventually(() => saved(node).length === 0);
  });
}

test('a lock is acquired once although the outcome of the request is unknown', async (t) => {
  const node = await single(t, { locks: true });
  const unknown = Object.assign(new Error('lost'), { code: 'EDISCONNECTED', outcome: 'unknown' });
  let granted;
  intercept(t, node, 'acquire', (done, [, result]) => {
    granted = result.token;
    done(unknown);
  });
  const lock = await node.lock('a', { ttl: 600_000 });
  assert.strictEqual(lock.token, granted);
  await lock.release();

  const controller = new AbortController();
  intercept(t, node, 'acquire', (done) => {
    controller.abort();
    done(unknown);
  });
  await assert.rejects(node.lock('a', { ttl: 600_000, signal: controller.signal }), { code: 'ABORT_ERR' });
  await eventually(() => saved(node).length === 0);
});

test("locks survive a snapshot and a restart, and stay out of the user's state and feed", async (t) => {
  const dataDir = directory();
  const options = () => ({ dataDir, locks: true, ...machine({ '$skiff.lock': [] }, (state, key) => ({ ...state, [key]: 1 })) });
  const first = await single(t, options());
  const { token } = await first.lock('a', { ttl: 600_000 });
  await first.command('mine');
  assert.strictEqual((await first.feed(0).next()).value.command, 'mine');
  await first.snapshot();
  await first.stop();
  const node = await single(t, options());
  assert.deepStrictEqual(await node.read(node.options.snapshot), { '$skiff.lock': [], mine: 1 });
  assert.strictEqual(saved(node)[0][2], token);
  await assert.rejects(node.lock('a', { timeout: 50 }), { code: 'ETIMEOUT' });
});

// The first release accepted any key, so its logs, snapshots and members may use this one.
for (const locks of [false, true]) {
  test(`commands and states that resemble the lock's own stay the user's, with locks: ${locks}`, async (t) => {
    const dataDir = directory();
    const values = [[], 0, -0, { op: 'acquire', name: 'a', owner: 'b', ttl: 1e6 }].map((value) => ({ '$skiff.lock': value }));
    const options = () => ({ dataDir, locks, ...machine(null, (state, command) => command) });
    const first = await single(t, options());
    for (const value of [...values, { '$skiff.lock': [], mine: 1 }]) {
      await first.command(value);
      assert.strictEqual(JSON.stringify(first.options.snapshot()), JSON.stringify(value));
      assert.strictEqual(await first.engine.machine.snapshot(), JSON.stringify(value));
    }
    await first.snapshot();
    await first.stop();
    const node = await single(t, options());
    assert.deepStrictEqual(await node.read(node.options.snapshot), { '$skiff.lock': [], mine: 1 });
  });
}

test("a v8 command cannot carry the lock's marker", async (t) => {
  const node = await single(t, { locks: true, encoding: 'v8' });
  await assert.rejects(node.command({ '$skiff.lock': -0 }), { code: 'EUNDECODABLE', outcome: 'not applied' });
});

test('a node that has only locks takes snapshots at the configured interval', async (t) => {
  const node = await single(t, { locks: true, snapshotAfter: 2 });
  for (const name of 'abc') await node.lock(name);
  await eventually(async () => (await node.status()).snapshot > 2);
});

test('a member without the option refuses to apply lock commands', async (t) => {
  const dataDir = directory();
  const first = await single(t, { dataDir, locks: true });
  await first.lock('a');
  await first.stop();
  const node = start(t, { dataDir, apply: assert.fail, commandTimeout: 100 });
  const [error] = await once(node, 'error');
  node.on('error', () => {});
  assert.match(error.message, /locks: true/);
});

test('a snapshot that has only the locks is not mistaken for the whole state', async (t) => {
  const dataDir = directory();
  const first = await single(t, { dataDir, locks: true });
  await first.command(1);
  await first.snapshot();
  await first.stop();
  const node = start(t, { dataDir, locks: true, ...machine(0, (sum, by) => sum + by) }).on('error', () => {});
  await assert.rejects(node.replayed(), { code: 'ESTOPPED', message: /same state machine/ });
});

test('a holder renews from a follower, and is told before its lock expires when the quorum is lost', async (t) => {
  const nodes = await trio(t, () => ({ locks: true, forwardCommands: undefined }));
  const [holder, other] = nodes.filter((node) => node.role !== 'leader');
  const ttl = 4000;
  const lock = await holder.lock('a', { ttl });
  const [[, , , expires]] = await other.read(() => saved(other));
  const waiter = other.lock('a', { ttl }).catch((error) => error);
  await eventually(() => saved(other)[0][3] > expires);
  assert.deepStrictEqual([lock.signal.aborted, (await holder.compare()).equal.length], [false, 3]);
  await Promise.all(nodes.filter((node) => node !== holder).map((node) => node.stop()));
  await sleep(ttl * 0.9 + 1);
  assert.deepStrictEqual([lock.signal.reason.code, (await waiter).code], ['ELOCKLOST', 'ESTOPPED']);
});
