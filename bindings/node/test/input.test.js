'use strict';

// What bad input gets: an error that says what is wrong, and never the end of the process.

const assert = require('node:assert');
const { test } = require('node:test');

const Node = require('..');
const { heard, start } = require('./support/nodes');
const { Scripted } = require('./support/scripted');

test('options of the wrong type are refused by name', () => {
  for (const [name, value] of Object.entries({
    id: 7, cluster: {}, transport: 'tcp', persistence: 1, apply: 'x', uuid: 'x', heartbeatInterval: '50',
    minElectionTimeout: -1, maxElectionTimeout: NaN, commandTimeout: Infinity, callsAtOnce: 0.5,
    listen: 7001, advertise: 7001, insecure: 'yes', dataDir: 5, peers: 'a', bootstrap: 1, snapshot: 1, restore: {},
    snapshotAfter: 0, forwardCommands: 'yes',
  })) {
    assert.throws(() => Node({ [name]: value }), { name: 'TypeError', message: new RegExp(`options\\.${name} `) });
  }
  for (const options of [7, 'x', true]) assert.throws(() => Node(options), TypeError);
  for (const id of [7, undefined, Object.create(null)]) {
    assert.throws(() => Node({ uuid: () => id }), { name: 'TypeError', message: /^the result of options\.uuid must be a string/ });
  }
  assert.throws(() => Node({ listen: '127.0.0.1:0', transport: new Scripted() }), TypeError);
  assert.throws(() => Node({ persistence: {}, apply: () => {} }), TypeError);
  assert.throws(() => Node({ snapshot: () => {} }), TypeError);
  assert.throws(() => Node({ snapshotAfter: 5 }), TypeError);
});

test('options that are null count as left out', (t) => {
  const nothing = Object.fromEntries(['id', 'transport', 'uuid', 'apply', 'commandTimeout'].map((name) => [name, null]));
  assert.strictEqual(start(t, nothing).options.commandTimeout, 3000);
  start(t, null);
  const rest = ['cluster', 'persistence', 'snapshot', 'restore', 'snapshotAfter', 'advertise', 'insecure', 'peers', 'dataDir'];
  const native = Object.fromEntries([...Object.keys(nothing), ...rest].map((name) => [name, null]));
  start(t, { ...native, listen: '127.0.0.1:0', bootstrap: true });
});

test('commands that JSON cannot carry are refused', async (t) => {
  const node = start(t, { apply: (command) => command });
  await node.ready();
  const cycle = {};
  cycle.self = cycle;
  for (const command of [cycle, undefined, () => {}, { run() {} }, Symbol('x'), 7n, [1n]]) {
    await assert.rejects(node.command(command), { name: 'TypeError', code: 'EUNDECODABLE', outcome: 'not applied' });
    if (command === cycle) assert((await node.command(command).catch((error) => error)).cause instanceof TypeError);
    const [error] = await new Promise((resolve) => node.command(command, (...args) => resolve(args)));
    assert.strictEqual(error.code, 'EUNDECODABLE');
  }
  const fine = [null, 0, '', '\ud800 and \u2028', { a: { b: [1.5, null] } }, Array(5).fill('x'.repeat(1e5))];
  for (const command of fine) assert.deepStrictEqual(await node.command(command), command);
  assert.throws(() => node.command('x', {}, 'no function'), TypeError);
  assert.throws(() => node.stop('no function'), TypeError);
});

test('a time that no timer can be set for is refused, or is as long as can be', async (t) => {
  const apply = () => new Promise((resolve) => setTimeout(resolve, 20));
  const nodes = [start(t, { apply }), start(t, { apply, listen: '127.0.0.1:0', bootstrap: true })];
  for (const node of nodes) {
    await node.ready();
    for (const timeout of [Infinity, NaN, 0, -1, '50', {}]) {
      const refused = { name: 'TypeError', message: /^timeout must be a number of milliseconds/, outcome: 'not applied' };
      await assert.rejects(node.command('x', { timeout }), refused);
    }
    for (const timeout of [null, undefined, 2 ** 31, Number.MAX_VALUE]) await node.command('x', { timeout });
  }
  const patient = start(t, { apply, commandTimeout: 2 ** 40 });
  await patient.ready();
  await patient.command('x');
});

test('deep commands come through', async (t) => {
  const node = start(t, { apply: (command) => command });
  await node.ready();
  const deep = JSON.parse('['.repeat(2000) + ']'.repeat(2000));
  assert.strictEqual(JSON.stringify(await node.command(deep)), JSON.stringify(deep));
});

test('who joins itself or somebody twice is warned, and counts once', async (t) => {
  const warnings = [];
  const warned = ({ code, message }) => warnings.push([code, message]);
  process.on('warning', warned);
  t.after(() => process.off('warning', warned));
  const node = start(t, { id: 'a', transport: new Scripted() });
  for (const peer of ['a', 'b', 'b']) node.join(peer);
  assert.deepStrictEqual(node.peers.map(({ id }) => id), ['b']);
  await new Promise(setImmediate);
  assert.deepStrictEqual(warnings, [
    ['EJOINED', 'node a: ignored join(a): a node cannot join itself'],
    ['EJOINED', 'node a: ignored join(b): the peer was already added'],
  ]);
});

test('after its end a node refuses', async (t) => {
  const node = start(t, { transport: new Scripted() });
  await node.stop();
  await assert.rejects(node.command('x'), { code: 'ESTOPPED', outcome: 'not applied' });
  assert.throws(() => node.join('b'), { code: 'ESTOPPED' });
});

test('an election timeout below the heartbeat is warned of, and works as it may', async (t) => {
  const warned = heard(process, 'warning');
  const node = start(t, { id: 'a', heartbeatInterval: 50, minElectionTimeout: 10, maxElectionTimeout: 20 });
  const [{ code, message }] = await warned;
  assert.strictEqual(code, 'EOPTIONS');
  assert.strictEqual(message, 'node a: minElectionTimeout is not above heartbeatInterval, so leadership will be unstable: raise it');
  await node.ready();
  await node.command('x');
});

test('with a transport of its own a node refuses timeouts that cannot be', () => {
  for (const timeouts of [
    { minElectionTimeout: 200, maxElectionTimeout: 100 },
    { heartbeatInterval: 50, minElectionTimeout: 50 },
  ]) {
    const make = () => Node({ listen: '127.0.0.1:0', bootstrap: true, ...timeouts });
    assert.throws(make, { name: 'TypeError', code: 'EOPTIONS', message: /min election timeout/ });
  }
});

test('nonsense of peers is answered by errors', async (t) => {
  const transport = new Scripted();
  const node = start(t, { id: 'me', transport });
  node.on('error', () => {});
  node.join('A');
  await new Promise((resolve) => node.onceLoaded(resolve));
  const cycle = {};
  cycle.self = cycle;
  for (const args of [undefined, null, 7, 'x', [], { term: 'x' }, { term: 1.5 }, { term: 1, entries: 7 }, cycle,
    { term: 1, entries: [null] }, { term: 1, leaderId: 'me' }, { term: 1, entries: [{ term: 9 }] }]) {
    await assert.rejects(transport.ask('A', 'AppendEntries', args));
  }
  const forged = { term: 2 ** 53 - 1, candidateId: 'A', lastLogIndex: 0 };
  transport.ask('A', 'RequestVote', forged).catch(() => {});
  await assert.rejects(transport.ask('A', 'error', {}));
});

