'use strict';

// The application API on one node, in built-in mode and in memory.

const assert = require('node:assert');
const { execFile } = require('node:child_process');
const { getEventListeners, once } = require('node:events');
const { test } = require('node:test');
const { setImmediate: nextTurn, setTimeout: sleep } = require('node:timers/promises');
const { promisify } = require('node:util');

const { FAST, directory, eventually, machine, modes, ready, single, warningsOf } = require('./support/native');
const Network = require('./support/network');
const { cluster, start } = require('./support/nodes');
const Store = require('./support/store');

const counter = () => machine(0, (sum, by) => sum + by);

const take = async (iterator, count) => {
  const items = [];
  for await (const item of iterator) if (items.push(item) === count) break;
  return items;
};

for (const [mode, create] of modes) {
  test(`${mode}: a feed yields each command once, in order, with the context of apply`, async (t) => {
    const applied = [];
    const apply = (command, index, { term, time }) => void applied.push({ type: 'command', command, index, term, time });
    const node = await create(t, { apply, encoding: 'v8' });
    await node.command(new Map([[1, 2n]]));
    const items = take(node.feed(0), 1201);
    await Promise.all(Array.from({ length: 1200 }, (_, at) => node.command(at)));
    assert.deepStrictEqual(await items, applied);
    assert.deepStrictEqual(await take(node.feed(applied[700].index), 2), applied.slice(700, 702));
  });

  test(`${mode}: feeds, changes and tasks end on abort and on stop`, async (t) => {
    const node = await create(t);
    const waits = (options) => [
      take(node.feed(100, options)),
      take(node.changes(options)),
      node.whileLeader(({ signal }) => sleep(60_000, null, { signal }), options),
    ];
    const controller = new AbortController();
    const aborted = waits({ signal: controller.signal }).map((wait) => assert.rejects(wait, { code: 'ABORT_ERR', cause: 'enough' }));
    const stopped = Promise.all(waits());
    await node.read();
    await sleep(20);
    controller.abort('enough');
    await Promise.all(aborted);
    assert.deepStrictEqual(getEventListeners(controller.signal, 'abort'), []);
    await node.stop();
    const [items, indexes, result] = await stopped;
    assert.deepStrictEqual([items, indexes.length > 0, result, node.role], [[], true, undefined, 'stopped']);
  });

  test(`${mode}: return ends an iterator that is waiting`, async (t) => {
    const node = await create(t);
    await node.read();
    const [feed, changes] = [node.feed(100), node.changes()];
    await changes.next();
    const results = await Promise.all([feed.next(), changes.next(), feed.return(), changes.return()]);
    assert.deepStrictEqual(results, Array(4).fill({ value: undefined, done: true }));
  });

  test(`${mode}: changes merges wake-ups and never misses the last`, async (t) => {
    const node = await create(t, counter());
    const changes = node.changes();
    await changes.next();
    const results = await Promise.all([1, 2, 3].map((by) => node.commandIndexed(by)));
    assert.strictEqual((await changes.next()).value, results[2].index);
  });

  test(`${mode}: a task's result or error settles whileLeader`, async (t) => {
    const node = await create(t);
    assert.deepStrictEqual(await node.whileLeader(({ token }) => [token, node.role]), [node.currentTerm(), 'leader']);
    await assert.rejects(node.whileLeader(() => Promise.reject(new RangeError('mine'))), RangeError);
  });

  test(`${mode}: a timer fires once and never early`, async (t) => {
    let due;
    const fired = [];
    const apply = (command, index, { time }) => {
      if (command === 'fire') fired.push(time - due);
      due = command === 'set' ? time + 30.5 : undefined;
    };
    const node = await create(t, { apply, timer: () => due && { time: due, command: 'fire' } });
    await node.command('set');
    await eventually(() => fired.length > 0);
    await node.command('flush');
    assert(fired.length === 1 && fired[0] >= 0, String(fired));
  });

  test(`${mode}: an invalid timer is reported once, and the node continues`, async (t) => {
    let timer = null;
    const node = await create(t, { apply: () => void (timer = { time: NaN, command: 1 }), timer: () => timer });
    const codes = [];
    node.on('error', ({ code }) => codes.push(code));
    for (const command of [1, 2, 3]) await node.command(command);
    assert.deepStrictEqual(codes, ['ETIMER']);
  });

  test(`${mode}: a timer that stays due fires again at once, and is reported`, async (t) => {
    let count = 0;
    const node = await create(t, { apply: () => void count++, timer: () => (count > 0 ? { time: 0, command: 1 } : null) });
    const reported = once(node, 'error');
    await node.command(0);
    const [{ code, message }] = await reported;
    assert.deepStrictEqual([code, count >= 1000], ['ETIMER', true], message);
  });

  test(`${mode}: every consistency reads, and an index that is not reached times out`, async (t) => {
    const state = counter();
    const node = await create(t, { ...state, leaseReads: { maxDrift: 0.1 } });
    const { index } = await node.commandIndexed(3);
    for (const consistency of ['linearizable', 'lease', 'local', { maxStaleness: 0 }, { atLeast: index }]) {
      assert.deepStrictEqual(await node.read(() => [state.snapshot(), node.applied], { consistency }), [3, index]);
    }
    await assert.rejects(node.read(assert.fail, { consistency: { atLeast: index + 9 }, timeout: 20 }), { code: 'ETIMEOUT' });
    const later = node.read(state.snapshot, { consistency: { atLeast: index + 1 } });
    await node.command(4);
    assert.strictEqual(await later, 7);
  });

  test(`${mode}: a session applies a retried command once`, async (t) => {
    let sum = 0;
    const node = await create(t, { apply: (by) => sleep(30).then(() => (sum += by)) });
    const session = await node.session();
    await assert.rejects(session.retry(), { code: 'EINVAL' });
    await assert.rejects(session.command(5, { timeout: 1 }), { code: 'ETIMEOUT', outcome: 'unknown' });
    assert.deepStrictEqual([await session.retry(), await session.retry(), await session.command(1)], [5, 5, 6]);
    await session.end();
    await assert.rejects(session.command(1), { code: 'ESESSIONEXPIRED', outcome: 'not applied' });
  });

  test(`${mode}: a retry that cannot be sent does not call the command unapplied`, async (t) => {
    const node = await create(t, { apply: () => sleep(30) });
    const [ended, stopped] = await Promise.all([node.session(), node.session()]);
    await assert.rejects(ended.command(1, { timeout: 1 }), { outcome: 'unknown' });
    ended.end();
    await assert.rejects(ended.retry(), { code: 'ESESSIONEXPIRED', outcome: 'unknown' });
    await node.command(2);
    const sent = stopped.command(3).then(() => 'applied', (error) => error.outcome);
    await nextTurn();
    await node.stop();
    for (const attempt of [1, 2]) {
      assert.strictEqual(await stopped.retry().then(() => 'applied', (error) => error.outcome), await sent, `retry ${attempt}`);
    }
  });

  test(`${mode}: invalid arguments and missing options give typed errors`, async (t) => {
    const node = await create(t);
    const calls = [
      ...[undefined, '1', NaN, -1, 1.5, 1n, 2 ** 53].map((from) => () => node.feed(from)),
      ...['eventual', 7, {}, { atLeast: -1 }, { atLeast: 0.5 }, { maxStaleness: NaN }, { atLeast: 1, maxStaleness: 1 }].map(
        (consistency) => () => node.read(() => {}, { consistency }),
      ),
      ...[0, NaN, '1', 99, 100.5, 1e9].map((ttl) => () => node.lock('a', { ttl })),
      ...[5, { timeout: -1 }, { timeout: NaN }, { signal: {} }, { timout: 1 }, AbortSignal.abort()].map((limits) => () => node.ready(limits)),
      ...['', 7, Symbol(), 'x'.repeat(2000)].map((name) => () => node.lock(name)),
      ...[undefined, {}, { instance: '0'.repeat(32), term: 1, index: -1 }].map((position) => () => node.outcome(position)),
      () => node.read('local'),
      () => node.whileLeader(),
      () => node.changes({ signal: 1 }),
      () => node.addVoter('nowhere'),
      () => node.demote(),
      () => node.transferLeadership(1),
      () => node.command(1, { timeout: NaN }),
      () => node.command(1, { signal: 1 }),
      () => node.commandIndexed(1, { timeout: 0 }),
    ];
    for (const call of calls) await assert.rejects(async () => call(), { name: 'TypeError', code: 'EINVAL' }, String(call));
    await assert.rejects(node.read(() => {}, { consistency: 'lease' }), { code: 'EUNSUPPORTED', message: /leaseReads/ });
    await assert.rejects(node.lock('a'), { code: 'EUNSUPPORTED', message: /locks: true/ });
  });
}

test('an in-memory node asks the addon for the log time once per batch', async (t) => {
  const node = await ready(t, { ...FAST, ...counter() });
  const { mock } = t.mock.method(node.engine.core, 'timeAt');
  // Commands form batches only once they have held a turn of the event loop for 5 ms.
  const first = node.command(1);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
  await Promise.all([first, ...Array.from({ length: 99 }, () => node.command(1))]);
  assert(mock.callCount() < 100, String(mock.callCount()));
});

test('a slow feed is told what it missed, and a compacted start is an error', async (t) => {
  const node = await single(t, { ...counter(), snapshotAfter: 5 });
  const feed = node.feed(0);
  const { index } = await node.commandIndexed(1);
  assert.strictEqual((await feed.next()).value.index, index);
  let compacted = 0;
  node.on('log compacted', (event) => (compacted = event.index));
  while (compacted < index + 10) await node.command(1);
  const { value: skipped } = await feed.next();
  assert.deepStrictEqual([skipped.type, skipped.from, skipped.through >= index + 10], ['skipped', index + 1, true]);
  await assert.rejects(node.feed(index).next(), (error) => error.code === 'ECOMPACTED' && error.first > index + 10);
});

test('a snapshot on demand keeps the timer, and replayed waits for the rest of the log', async (t) => {
  const dataDir = directory();
  const first = await single(t, { dataDir, ...counter() });
  const { index } = await first.commandIndexed(1);
  const [taken, [event]] = await Promise.all([first.snapshot(), once(first, 'snapshot taken')]);
  assert.deepStrictEqual([taken.index, event.index], [index, index]);
  await first.command(2);
  await first.stop();
  const state = counter();
  const apply = (by) => sleep(20).then(() => state.apply(by));
  const node = start(t, { dataDir, ...state, apply, timer: () => (state.snapshot() === 3 ? { time: 0, command: 10 } : null) });
  await node.replayed();
  assert(state.snapshot() >= 3);
  await eventually(() => state.snapshot() === 13);
});

test('ready has a time limit that names the obstacle', async (t) => {
  const node = start(t, { listen: '127.0.0.1:0', peers: [], ...FAST });
  await once(node, 'waiting');
  await assert.rejects(node.ready({ timeout: 20 }), { code: 'ETIMEOUT', message: /bootstrap: true/ });
  await assert.rejects(node.replayed({ timeout: 20 }), { code: 'ETIMEOUT' });
  assert.strictEqual(node.listenerCount('new leader'), 0);
});

test('size limits and slow state machines are reported', async (t) => {
  const node = await single(t, { maxCommandBytes: 100, apply: () => once(node, 'slow machine') });
  await assert.rejects(node.command('x'.repeat(200)), { code: 'ETOOLARGE', outcome: 'not applied' });
  const { result, index } = await node.commandIndexed('x');
  assert.strictEqual(result[0].pending, index);
});

test('a node that fails ends its waits with the cause', async (t) => {
  const node = await single(t, counter());
  node.on('error', () => {});
  const waits = [take(node.feed(0)), take(node.changes()), node.whileLeader(({ signal }) => once(signal, 'abort'))];
  t.mock.method(node.engine.machine, 'apply', () => Promise.reject(new Error('broken')));
  node.command(1).catch(() => {});
  await Promise.all(waits.map((wait) => assert.rejects(wait, { code: 'ESTOPPED', message: /broken/ })));
});

test('with custom providers, what cannot work says so', async (t) => {
  const warnings = warningsOf(t, 'EOPTIONS');
  const { leader } = await cluster(t, new Network(), { ids: ['a'], ...FAST, locks: true, apply: (command, index, context) => context[command] });
  const calls = [() => leader.whileLeader(assert.fail), () => leader.feed(1), () => leader.session(), () => leader.lock('a'), () => leader.read()];
  calls.push(() => leader.replayed(), () => leader.promote('b'), () => leader.snapshot(), () => leader.command('time'));
  for (const call of calls) await assert.rejects(async () => call(), { code: 'EUNSUPPORTED' }, String(call));
  assert.match(warnings().join(), /options\.locks is ignored/);
  assert.deepStrictEqual(await leader.commandIndexed('term'), { result: 1, index: 2 });
  const lone = await ready(t, { persistence: new Store(), ...FAST });
  assert.strictEqual(await lone.whileLeader(({ token }) => token), 1);
});

test('nothing keeps the process alive after stop, also without Symbol.asyncDispose', async () => {
  const program = `
    globalThis.Symbol = { for: Symbol.for, iterator: Symbol.iterator };
    const { Node, Client } = require(${JSON.stringify(require.resolve('..'))});
    const use = async (options) => {
      const node = new Node({ locks: true, timer: () => ({ time: 1e9, command: 1 }), ...options });
      const lock = await node.lock('a', { ttl: 1e6 });
      await node.session();
      if (node.address) await new Client({ peers: [node.address] }).close();
      const waits = [node.lock('a', { ttl: 1e6 }), node.feed(99).next(), node.read(null, { consistency: { atLeast: 99 }, timeout: 1e6 })];
      await Promise.allSettled([...waits, node.command(1).then(() => node[Symbol.for('nodejs.asyncDispose')]())]);
      console.log(lock.signal.reason.code);
    };
    use({}), use({ listen: '127.0.0.1:0', inMemory: true, bootstrap: true });`;
  const { stdout, stderr } = await promisify(execFile)(process.execPath, ['-e', program], { timeout: 60_000 });
  assert.deepStrictEqual([stdout, stderr], ['ELOCKLOST\nELOCKLOST\n', '']);
});
