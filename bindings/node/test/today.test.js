'use strict';

// What one expects of a library today, on the same object.

const assert = require('node:assert');
const { execFile } = require('node:child_process');
const { test } = require('node:test');
const { promisify } = require('node:util');
const { Worker } = require('node:worker_threads');

const Node = require('..');
const Network = require('./support/network');
const { cluster, heard, start, until } = require('./support/nodes');
const { Scripted, agree } = require('./support/scripted');

const run = promisify(execFile);

test('a command resolves with what apply returned', async (t) => {
  let sum = 0;
  const node = start(t, { apply: (by, index) => ({ sum: (sum += by), index }) });
  await node.ready();
  assert.deepStrictEqual(await node.command(3), { sum: 3, index: 1 });
  assert.deepStrictEqual(await node.command(4), { sum: 7, index: 2 });
  const told = await new Promise((resolve) => node.command(5, (...args) => resolve(args)));
  assert.deepStrictEqual(told, [null, { sum: 12, index: 3 }]);
});

test('a command rejects with what apply threw, and the log goes on', async (t) => {
  const apply = (command) => {
    if (command === 'bad') throw new RangeError('no such command');
    return command;
  };
  const node = start(t, { apply });
  node.on('error', assert.fail);
  await node.ready();
  await assert.rejects(node.command('bad'), { name: 'RangeError', message: 'no such command', outcome: 'applied' });
  assert.strictEqual(await node.command('good'), 'good');
});

test('what apply throws need not be an error', async (t) => {
  const node = start(t, { apply: (value) => { throw value ?? undefined; } });
  await node.ready();
  await assert.rejects(node.command('bad'), { message: 'bad', cause: 'bad', outcome: 'applied' });
  await assert.rejects(node.command(null), { message: 'undefined', outcome: 'applied' });
});

test('apply may take its time: it is called for one command after the other, on each node', async (t) => {
  const lists = { a: [], b: [], c: [] };
  const applies = (id) => async (delay) => {
    lists[id].push(`${delay} begins`);
    await new Promise((resolve) => setTimeout(resolve, delay));
    lists[id].push(`${delay} ends`);
    if (delay === 2) throw new RangeError('no such delay');
    return `waited ${delay}`;
  };
  const { leader } = await cluster(t, new Network(), { own: (id) => ({ apply: applies(id) }) });
  const results = await Promise.allSettled([3, 2, 1].map((delay) => leader.command(delay)));
  const told = results.map(({ value, reason }) => value ?? reason.message);
  assert.deepStrictEqual(told, ['waited 3', 'no such delay', 'waited 1']);
  assert.strictEqual(results[1].reason.outcome, 'applied');
  const order = [3, 2, 1].flatMap((delay) => [`${delay} begins`, `${delay} ends`]);
  await until(() => Object.values(lists).every(({ length }) => length === order.length));
  for (const list of Object.values(lists)) assert.deepStrictEqual(list, order);
});

test('a command can be given up, by its time and by a signal', async (t) => {
  const transport = new Scripted((peer, type, args, done) => type === 'RequestVote' && done(null, agree(type, args.term)));
  const node = start(t, { transport });
  node.join('A');
  await heard(node, 'leader');
  await assert.rejects(node.command('x', { timeout: 10 }), { code: 'ETIMEOUT', outcome: 'unknown' });
  const abort = new AbortController();
  const given = (outcome) => ({ name: 'AbortError', code: 'ABORT_ERR', cause: 'too late', outcome });
  const aborted = assert.rejects(node.command('x', { signal: abort.signal }), given('unknown'));
  abort.abort('too late');
  await aborted;
  await assert.rejects(node.command('x', { signal: abort.signal }), given('not applied'));
  await assert.rejects(node.command('x', { signal: 'now' }), { name: 'TypeError', outcome: 'not applied' });
});

test('ready waits for a leader, and not longer than the node lives', async (t) => {
  const node = start(t);
  await node.ready();
  assert.strictEqual(node.leader, node.id);
  const lonely = start(t, { transport: new Scripted(() => {}) });
  lonely.join('A');
  const ready = assert.rejects(lonely.ready(), { code: 'ESTOPPED' });
  lonely.stop();
  await ready;
});

test('a node can be watched until it stops', async (t) => {
  const node = start(t, { id: 'me' });
  const seen = [];
  const watched = (async () => {
    for await (const event of node.watch()) {
      seen.push(event);
      if (event.type === 'applied log') node.stop();
    }
  })();
  await node.ready();
  await node.command('x');
  await watched;
  assert.deepStrictEqual(seen, [
    { type: 'loaded' },
    { type: 'state', state: 'follower' },
    { type: 'state', state: 'candidate' },
    { type: 'election timeout' },
    { type: 'state', state: 'leader' },
    { type: 'new leader', leader: 'me' },
    { type: 'applied log', index: 1 },
  ]);
  assert.strictEqual(node.listenerCount('error'), 0);
});

test('a node can be disposed of', { skip: !Symbol.asyncDispose }, async () => {
  const node = Node();
  await node[Symbol.asyncDispose]();
  assert.strictEqual(node.state.name, 'stopped');
});

for (const [kind, options] of [
  ['a node', '{}'],
  ["a node with Skiff's own transport", "{ listen: '127.0.0.1:0', inMemory: true, bootstrap: true, apply: () => {} }"],
]) {
  const program = `
    const Node = require(${JSON.stringify(require.resolve('..'))});
    const node = Node(${options});
    node.ready().then(() => node.command('x')).then(() => node.stop());
  `;

  test(`a process ends by itself once ${kind} is stopped`, () => run(process.execPath, ['-e', program]));

  test(`${kind} lives in a worker thread, and ends with it`, async () => {
    const ends = (worker) => new Promise((resolve) => worker.once('exit', resolve));
    assert.strictEqual(await ends(new Worker(program, { eval: true })), 0);
    const killed = new Worker(`${program}; node.stop = () => {};`, { eval: true });
    await new Promise((resolve) => killed.once('online', resolve));
    await killed.terminate();
  });
}

test('there are entry points for both kinds of modules', async () => {
  const module = await import('../index.mjs');
  assert.strictEqual(module.default, Node);
  assert.strictEqual(module.Node, Node);
  assert.strictEqual(Node.Node, Node);
});
