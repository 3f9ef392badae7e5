'use strict';

const assert = require('node:assert');
const { once } = require('node:events');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');

const { Client } = require('..');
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

const LONG = { ttl: 600_000 };

const connect = (t, nodes, options) => {
  const client = new Client({ peers: nodes.map(({ address }) => address), commandTimeout: 60_000, ...options });
  t.after(() => client.close());
  return client;
};

const callers = [
  ...modes.map(([mode, create]) => [mode, create, (t, node) => node]),
  ['client', single, (t, node) => connect(t, [node])],
  ['exactly-once client', single, (t, node) => connect(t, [node], { exactlyOnce: true, encoding: 'v8' })],
];

for (const [mode, create, callerOf] of callers) {
  test(`${mode}: tryLock grants a free lock to one caller, and refuses a held one without a command`, async (t) => {
    const node = await create(t, { locks: true });
    const caller = callerOf(t, node);
    const locks = (await Promise.all([1, 2, 3].map(() => caller.tryLock('a', LONG)))).filter(Boolean);
    assert.deepStrictEqual([locks.length, saved(node)[0][4]], [1, []]);
    const { mock } = t.mock.method(node.engine.backend.machine.locks, 'apply');
    assert.deepStrictEqual([await caller.tryLock('a'), mock.callCount()], [null, 0]);
    await locks[0].release();
    assert((await caller.tryLock('a')).token > locks[0].token);
    await assert.rejects(caller.tryLock(''), { code: 'EINVAL' });
    await assert.rejects(caller.tryLock('b', { signal: AbortSignal.abort() }), { code: 'ABORT_ERR' });
  });

  test(`${mode}: a timeout tells a held lock from a cluster that does not answer`, async (t) => {
    let resume;
    const node = await create(t, { locks: true, apply: () => new Promise((resolve) => (resume = resolve)) });
    const caller = callerOf(t, node);
    await caller.lock('a', LONG);
    await eventually(async () => {
      const { code, held } = await caller.lock('a', { timeout: 100 }).catch((error) => error);
      assert.deepStrictEqual([code, typeof held], ['ETIMEOUT', 'boolean']);
      return held;
    });
    const stuck = node.command(1);
    await eventually(() => resume);
    for (const method of ['lock', 'tryLock']) await assert.rejects(caller[method]('b', { timeout: 20 }), { code: 'ETIMEOUT', held: false });
    resume();
    await stuck;
  });
}

for (const kind of ['follower', 'leader', 'client']) {
  test(`a ${kind} that stops takes its waiters out of the queue, and keeps its locks`, async (t) => {
    const nodes = await trio(t, () => ({ locks: true }));
    const leaving = kind === 'client' ? connect(t, nodes) : nodes.find(({ role }) => role === kind);
    const other = nodes.find((node) => node !== leaving);
    await other.lock('a', LONG);
    const kept = await leaving.lock('b', LONG);
    const controller = new AbortController();
    const waiters = [leaving.lock('a', LONG), leaving.lock('a', { ...LONG, signal: controller.signal })];
    await queued(other, 2);
    waiters.push(leaving.lock('a', LONG));
    const codes = Promise.all(waiters.map((waiter) => waiter.catch(({ code }) => code)));
    controller.abort();
    await leaving[Symbol.asyncDispose]();
    assert.deepStrictEqual([await codes, kept.signal.reason.code], [['ESTOPPED', 'ABORT_ERR', 'ESTOPPED'], 'ELOCKLOST']);
    await eventually(() => other.read(() => true).catch(() => false));
    assert.deepStrictEqual(saved(other).map(([name, , , , queue]) => [name, queue]), [['a', []], ['b', []]]);
    await assert.rejects(leaving.lock('c'), { code: 'ESTOPPED' });
  });
}

test('a client waits for a lock across a change of leader, and renews it', async (t) => {
  const nodes = await trio(t, () => ({ locks: true }));
  const follower = nodes.find(({ role }) => role !== 'leader');
  const client = connect(t, nodes);
  const first = await follower.lock('a', LONG);
  const waiter = client.lock('a', LONG);
  await queued(follower, 1);
  await nodes.find(({ role }) => role === 'leader').stop();
  await first.release();
  assert((await waiter).token > first.token);
  await client.lock('b', { ttl: 6000 });
  const expires = await follower.read(() => saved(follower)[1][3]);
  await eventually(() => saved(follower)[1][3] > expires);
});

test('a client cannot halt a cluster that has no locks, nor query one that has only locks', async (t) => {
  for (const query of [undefined, assert.fail]) {
    const client = connect(t, [await single(t, { apply: (command) => command, query })]);
    for (const method of ['lock', 'tryLock']) await assert.rejects(client[method]('a'), { code: 'EUNSUPPORTED', message: /locks: true/ });
    assert.strictEqual(await client.command(1), 1);
  }
  await assert.rejects(connect(t, [await single(t, { locks: true })]).query(1), { code: 'EUNSUPPORTED' });
});

test("followers keep using locks while the leader's JavaScript does not run", async (t) => {
  const nodes = await trio(t, () => ({ locks: true, stallTimeout: 0 }));
  const { engine } = nodes.find(({ role }) => role === 'leader');
  const [holder, other] = nodes.filter(({ role }) => role !== 'leader');
  const ttl = 4000;
  const lock = await holder.lock('a', { ttl });
  const expires = await holder.read(() => saved(holder)[0][3]);
  const { mock } = t.mock.method(engine, 'take', () => {});
  try {
    await eventually(() => lock.signal.aborted || saved(holder)[0][3] > expires + ttl);
    lock.signal.throwIfAborted();
    assert.strictEqual(await other.tryLock('a'), null);
    const [next] = await Promise.all([other.lock('a', LONG), lock.release()]);
    assert(next.token > lock.token);
  } finally {
    mock.restore();
    engine.take();
  }
});

test('a hand-over checks only the new owner among the waiters, and a restore all of them', (t) => {
  const table = new LockTable();
  let index = 0;
  const send = (op, owner) => table.apply({ op, name: 'x', owner, ttl: 100 }, ++index, 0);
  const woken = [];
  send('acquire', 'first');
  for (let number = 0; number < 100; number++) {
    const owner = `waiter ${number}`;
    table.whenGranted('x', owner, send('acquire', owner).queuedAt)(() => woken.push(owner));
  }
  const { mock } = t.mock.method(table, 'isGranted');
  send('release', 'first');
  assert.deepStrictEqual([woken, mock.callCount()], [['waiter 0'], 1]);

  table.restore([['x', 'waiter 7', index + 1, 100, []]]);
  assert.deepStrictEqual(woken, ['waiter 0', 'waiter 7']);
});
