'use strict';

// Mistakes get an answer, and healthy nodes stay quiet.

const assert = require('node:assert');
const { test } = require('node:test');

const timers = require('../lib/timers');
const { FAST, directory, eventually, modes, ready, single, warningsOf } = require('./support/native');
const Network = require('./support/network');
const { cluster, start } = require('./support/nodes');
const addresses = require('./support/ports');
const Store = require('./support/store');

const options = { timeout: 30_000 };

test('an option that has no effect causes a warning', options, async (t) => {
  const warnings = warningsOf(t, 'EOPTIONS');
  await single(t, { datadir: 'data' });
  start(t, { transport: new Network().transport('a'), forwardCommands: true, learner: true });
  const expected = [/'datadir' is unknown.* dataDir$/, /learner is ignored/, /forwardCommands is ignored/];
  assert.strictEqual(warnings().length, expected.length);
  expected.forEach((pattern, at) => assert.match(warnings()[at], pattern));
});

const INVALID_VALUES = {
  admission: 'invitaton',
  digest: 'sha256',
  encoding: 'utf8',
  leaseReads: true,
  logger: 'console',
  onLostData: 'mend',
  priority: 'high',
  rejoin: 'yes',
  requiredVersion: 2,
  timer: 5,
  version: '1.4.0',
};

for (const [name, value] of Object.entries(INVALID_VALUES)) {
  test(`an invalid ${name} throws in built-in mode, and causes a warning in a 2014 program`, options, (t) => {
    const warnings = warningsOf(t, 'EOPTIONS');
    const message = new RegExp(`^options\\.${name} must be .+, not '?${value}'?$`);
    for (const mode of [{ listen: '127.0.0.1:0' }, { dataDir: directory() }]) {
      assert.throws(() => start(t, { ...mode, [name]: value }), { name: 'TypeError', code: 'EOPTIONS', message });
    }
    for (const mode of [{}, { persistence: new Store() }, { transport: new Network().transport('a') }]) {
      start(t, { ...mode, [name]: value });
    }
    assert.strictEqual(warnings().length, 3);
    for (const warning of warnings()) assert.match(warning, new RegExp(`options\\.${name} is '?${value}'? and is ignored: use `));
  });
}

test('a node without a transport applies its saved log by itself', options, async (t) => {
  const persistence = new Store();
  const first = await ready(t, { id: 'a', persistence, ...FAST });
  for (const command of [1, 2]) await first.command(command);
  await first.stop();
  persistence.applied.set('a', [1]);
  const node = await ready(t, { id: 'a', persistence, ...FAST });
  await eventually(() => persistence.appliedBy('a').length === 2 || t.signal.aborted);
  await node.replayed();
  assert.strictEqual((await node.commandIndexed(3)).index, 3);
  assert.deepStrictEqual(persistence.appliedBy('a'), [1, 2, 3]);
});

test('with noopCommand, a new leader applies the entries of earlier terms', options, async (t) => {
  const persistence = new Store();
  for (const id of 'abc') persistence.metas.set(id, JSON.stringify({ currentTerm: 1, log: [{ term: 1, command: 'old' }] }));
  await cluster(t, new Network(), { persistence, noopCommand: 'noop' });
  await eventually(() => [...'abc'].every((id) => persistence.appliedBy(id).length >= 2) || t.signal.aborted);
  assert.deepStrictEqual(persistence.appliedBy('a').slice(0, 2), ['old', 'noop']);
});

test('a persistence that resolves instead of calling back causes a warning', options, async (t) => {
  const warnings = warningsOf(t, 'EPROVIDER');
  start(t, { persistence: Object.assign(new Store(), { loadMeta: async () => null }) });
  await eventually(() => warnings().length > 0 || t.signal.aborted);
  assert.match(warnings()[0], /persistence\.loadMeta .* callback/);
});

test('an applied index may be a string of digits, and any other is named', options, async (t) => {
  const withIndex = (index) => Object.assign(new Store(), { lastAppliedCommitIndex: (id, done) => done(null, index) });
  const persistence = withIndex('1');
  persistence.metas.set('a', JSON.stringify({ currentTerm: '1', log: [{ term: 1, command: 'old' }] }));
  await (await ready(t, { id: 'a', persistence, ...FAST })).command('new');
  assert.deepStrictEqual(persistence.appliedBy('a'), ['new']);
  const node = start(t, { persistence: withIndex('three') }).on('error', () => {});
  await assert.rejects(node.ready(), { code: 'ELOAD', message: /lastAppliedCommitIndex is 'three'/ });
});

for (const [mode, create] of modes) {
  test(`${mode}: results keep their types, and errors their class, fields and stack`, options, async (t) => {
    class Held extends Error {
      holder = 'b';
    }
    const results = [new Map([[1, new Set([2])]]), Buffer.from('ab'), 7n, { list: [NaN, new Uint8Array(2)] }];
    const refuse = () => {
      throw new Held('taken');
    };
    const node = await create(t, { apply: (at) => results[at] ?? refuse() });
    for (const [at, result] of results.entries()) assert.deepStrictEqual(await node.command(at), result);
    const error = await node.command(-1).catch((error) => error);
    assert(error instanceof Held);
    assert.deepStrictEqual([error.holder, error.outcome, /at refuse /.test(error.stack)], ['b', 'applied', true]);
  });
}

test('a result that JSON cannot carry is not encoded, because it may be the whole state', options, async (t) => {
  const store = new Map();
  const node = await single(t, { apply: (key) => store.set(key, true) });
  assert.strictEqual(await node.command('key'), store);
});

test('a node without peers names the option bootstrap', options, async (t) => {
  const warnings = warningsOf(t, 'EWAITING');
  start(t, { dataDir: directory(), ...FAST });
  await eventually(() => warnings().some((message) => message.includes('no peers')));
  assert.match(warnings().join(), /bootstrap: true/);
});

test('a healthy first start by join causes no warning, and a missing peer does', options, async (t) => {
  const warnings = warningsOf(t, 'EWAITING');
  // The clock of the warning is held, so that a loaded machine cannot make the start look unhealthy.
  const peers = await addresses(5);
  t.mock.timers.enable({ apis: ['setTimeout'] });
  for (const name of ['setTimeout', 'clearTimeout']) t.mock.method(timers, name, globalThis[name]);
  const create = (listen, others) => {
    const node = start(t, { listen, heartbeatInterval: 10, minElectionTimeout: 50, maxElectionTimeout: 100 });
    for (const peer of others) if (peer !== listen) node.join(peer);
    return node;
  };
  create(peers[3], [peers[4]]);
  await Promise.all(peers.slice(0, 3).map((listen) => create(listen, peers.slice(0, 3)).ready()));
  assert.deepStrictEqual(warnings(), []);
  t.mock.timers.tick(3000);
  t.mock.timers.reset();
  assert(warnings().some((message) => message.includes(`no response from ${peers[4]}`)), warnings().join());
});

test('a program may keep its own role and applied on a node', options, (t) => {
  const node = Object.assign(start(t), { role: 'mine', applied: [] });
  assert.deepStrictEqual([node.role, node.applied], ['mine', []]);
});

// The first release's followers, and those that are behind, have only the response.
test('the response to a result that has no JSON form is an error, not undefined', async (t) => {
  const node = await single(t, { apply: () => 1n });
  const { mock } = t.mock.method(node.engine.core, 'answer');
  assert.strictEqual(await node.command(1), 1n);
  const [[{ refusal }]] = JSON.parse(mock.calls.at(-1).arguments[0]);
  assert.deepStrictEqual([refusal?.name, refusal?.code], ['TypeError', 'EUNDECODABLE']);
});
