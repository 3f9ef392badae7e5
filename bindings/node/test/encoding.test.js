'use strict';

const assert = require('node:assert');
const { test } = require('node:test');
const { types } = require('node:util');
const vm = require('node:vm');

const Node = require('..');
const { FAST, backup, directory, machine, modes, ready, single, warningsOf } = require('./support/native');
const Store = require('./support/store');

class Point {
  x = 1;
  double() {
    return 2 * this.x;
  }
}

class Secret {
  #value = 1;
  reveal() {
    return this.#value;
  }
}

const cycle = {};
cycle.self = cycle;
const nested = (depth) => JSON.parse(`${'{"a":'.repeat(depth)}0${'}'.repeat(depth)}`);
const echo = (command) => command;

const ONLY_V8 = [
  new Map([[{ k: 1 }, new Set([2])]]), new Set([1]), new ArrayBuffer(2), new DataView(new ArrayBuffer(2)),
  new Uint8Array([1, 2]), new Float64Array([0.5]), NaN, Infinity, -Infinity, 7n, /x/g, [undefined], Array(2),
  Object.assign([], { named: 1 }), cycle,
];
const NEITHER = [
  new WeakMap(), new Error('x'), Promise.resolve(), new Secret(), new URLSearchParams('a=1'), [1].values(),
  Symbol('x'), echo, Object(NaN), { toJSON: () => new Set([1]) }, Object.assign(new Map(), { named: 1 }),
];
const CONVERTED = [new Date(5), Buffer.from('ab'), new Point(), new URL('a://b'), Object(1), { [Symbol('k')]: 1 }];

for (const [mode, launch] of modes) {
  const refused = (message) => ({ name: 'TypeError', code: 'EUNDECODABLE', outcome: 'not applied', message });

  test(`${mode}: a command that JSON would damage is refused, with the place`, async (t) => {
    const node = await launch(t, { apply: echo });
    for (const value of [...ONLY_V8, ...NEITHER]) {
      await assert.rejects(node.command(value), refused(/command/));
      await assert.rejects(node.command({ list: [{ 'a b': value }] }), refused(/command\.list\[0\]\["a b"\]/));
    }
    await assert.rejects(node.command({ '$skiff.v8': 'AA==' }), refused(/reserved/));
    await assert.rejects(node.command(nested(3001)), refused(/3000 levels/));
  });

  test(`${mode}: JSON conversions of commands still work`, async (t) => {
    const node = await launch(t, { apply: echo });
    const shared = {};
    const plain = [{ a: undefined }, [shared, shared], Object.create(null), vm.runInNewContext('({ a: [{}] })'), -0];
    for (const value of [...CONVERTED, ...plain, Object.assign(new Set(), { toJSON: () => 1 }), nested(3000)]) {
      assert.strictEqual(JSON.stringify(await node.command(value)), JSON.stringify(value));
    }
  });

  test(`${mode}: the v8 encoding preserves a command or refuses it`, async (t) => {
    const node = await launch(t, { apply: (command) => (command?.a ? 'deep' : command), encoding: 'v8' });
    for (const value of [...ONLY_V8, new Date(5), Buffer.from('ab'), -0, { b: undefined }, { '$skiff.v8': 'AA==' }, 'x']) {
      assert.deepStrictEqual(await node.command(value), value);
    }
    for (const value of [...NEITHER, new Point()]) {
      await assert.rejects(node.command({ map: new Map([[1, value]]) }), refused(/command\.map\[0\]/));
    }
    assert.strictEqual(await node.command({ ...nested(1000), big: 1n }), 'deep');
    await assert.rejects(node.command(nested(1001)), refused(/1000 levels/));
  });
}

test('v8 commands survive a persistence provider that stores JSON', async (t) => {
  const persistence = new Store();
  const options = { id: 'a', persistence, encoding: 'v8', ...FAST };
  const node = await ready(t, options);
  await node.command(new Set([1n]));
  await node.stop();
  persistence.applied.clear();
  await (await ready(t, options)).command('next');
  assert.deepStrictEqual(persistence.appliedBy('a'), [new Set([1n]), 'next']);
});

test('outside built-in mode, an unknown encoding is a warning, and JSON is used', async (t) => {
  t.mock.method(process, 'emitWarning', () => {});
  const node = await ready(t, { ...FAST, encoding: 'utf8', digest: 'sha256' });
  assert.match(process.emitWarning.mock.calls.map((call) => call.arguments[0]).join(), /'utf8'.*'sha256'/);
  await assert.rejects(node.command(new Set()), { code: 'EUNDECODABLE' });
});

const rooms = () => machine({}, ({ room = [] }, member) => ({ room: new Set([...room, member]) }));

for (const [what, change, message] of [
  ['holds a Set', {}, /snapshot\.room is an instance of Set/],
  ['is undefined', { snapshot: () => {} }, /options\.snapshot returned undefined/],
]) {
  test(`a snapshot that ${what} fails, and the log stays`, async (t) => {
    const options = { dataDir: directory(), snapshotAfter: 10, ...change };
    const node = await single(t, { ...rooms(), ...options });
    const errors = [];
    node.on('error', (error) => errors.push(error));
    for (let member = 0; member < 25; member++) await node.command(member);
    assert.strictEqual(errors[0]?.code, 'EUNDECODABLE');
    assert.match(errors[0].message, message);
    await node.stop();
    const state = rooms();
    const again = await single(t, { ...state, ...options, snapshotAfter: null });
    assert.strictEqual((await again.read(state.snapshot)).room.size, 25);
  });
}

test('no state is backed up that would lose content', async (t) => {
  const lossy = [...ONLY_V8, ...NEITHER].filter((value) => !types.isTypedArray(value) && value !== echo);
  const values = [...lossy, [echo], Float64Array.of(NaN), BigInt64Array.of(1n), nested(3000)];
  const warnings = warningsOf(t, 'ECONVERTED');
  const node = await single(t, machine({}, (state, at) => ({ since: new Date(5), value: values[at] })));
  node.on('error', () => {});
  for (const at of values.keys()) {
    await node.command(at);
    await assert.rejects(backup(node), { code: 'EBACKUP', message: /snapshot\.value/ });
  }
  assert.deepStrictEqual(warnings(), []);
});

test('an initial state that would lose content is refused', async (t) => {
  await assert.rejects(single(t, machine({ seen: new Set([1]) }, echo)), /snapshot\.seen is an instance of Set/);
  await assert.rejects(single(t, machine(echo, echo)), /snapshot is a function/);
});

test('a snapshot that loses only types succeeds, with one warning', async (t) => {
  const warnings = warningsOf(t, 'ECONVERTED');
  for (const [at, value] of [...CONVERTED, { toJSON: () => 1 }, Uint8Array.of(1), echo].entries()) {
    const node = await single(t, machine({}, (state, key) => ({ [key]: value, ...state })));
    for (const key of ['first', 'second']) {
      await node.command(key);
      await backup(node);
    }
    assert.strictEqual(warnings().length, at + 1);
    assert.match(warnings()[at], /snapshot\.first is .*options\.restore must rebuild it/);
    await node.stop();
  }
});

test('types that appear after the first restore are compacted and rebuilt', async (t) => {
  warningsOf(t, 'ECONVERTED');
  const item = (x) => [Object.assign(new Point(), { x }), new Date(x), Buffer.of(x)];
  const rebuild = ([point, date, bytes]) => [Object.assign(new Point(), point), new Date(date), Buffer.from(bytes)];
  const dataDir = directory();
  for (const expected of [[item(1)], [item(1), item(2)]]) {
    const state = machine([], (items, x) => [...items, item(x)]);
    const node = await single(t, { dataDir, ...state, restore: (items) => state.restore(items.map(rebuild)) });
    await node.command(expected.length);
    const { last } = await node.status();
    await backup(node);
    assert((await node.status()).snapshot >= last);
    assert.deepStrictEqual(await node.read(state.snapshot), expected);
    await node.stop();
  }
});

test('v8 is recommended only for a value that it accepts', async (t) => {
  const node = await ready(t, { apply: echo, ...FAST });
  for (const value of ONLY_V8) await assert.rejects(node.command(value), /encoding: 'v8'/);
  for (const value of [...NEITHER, [new Set(), new Point()], new Set([new Point()]), nested(3001)]) {
    await assert.rejects(node.command(value), ({ message }) => !message.includes('v8'));
  }
});

test('a snapshot is encoded before other code can change it', async (t) => {
  const restored = [];
  const snapshot = () => {
    const state = { intact: true };
    queueMicrotask(() => (state.intact = false));
    return state;
  };
  const options = { dataDir: directory(), snapshot, restore: (state) => restored.push(state) };
  await (await single(t, options)).stop();
  await (await single(t, options)).read();
  assert.deepStrictEqual(restored.at(-1), { intact: true });
});

test('a directory can switch to v8, and then refuses JSON', async (t) => {
  const dataDir = directory();
  for (const [member, encoding] of ['json', 'v8', 'v8'].entries()) {
    const state = rooms();
    const node = await single(t, { dataDir, encoding, ...state });
    await node.command(member);
    assert.deepStrictEqual(state.snapshot(), { room: new Set(Array(member + 1).keys()) });
    if (encoding === 'v8') await backup(node);
    await node.stop();
  }
  await assert.rejects(single(t, { dataDir, ...rooms() }), /version.*encoding: 'v8'/);
});

test('a mixed cluster takes plain commands, and refuses those that need v8', async (t) => {
  const shared = { listen: '127.0.0.1:0', forwardCommands: true, apply: echo };
  const json = await ready(t, { ...shared, bootstrap: true, admission: 'open' });
  const v8 = await ready(t, { ...shared, peers: [json.address], encoding: 'v8' });
  assert.deepStrictEqual(await v8.command({ a: [1] }), { a: [1] });
  await assert.rejects(v8.command(new Set()), { code: 'EUPGRADE', outcome: 'not applied', message: /encoding: 'v8'/ });
});

test('a cluster of JSON nodes takes only the plain commands of a v8 client', async (t) => {
  const node = await single(t, { apply: (set) => set.size });
  const client = new Node.Client({ peers: [node.address], encoding: 'v8', commandTimeout: 60_000 });
  t.after(() => client.close());
  assert.strictEqual(await client.command({ size: 2 }), 2);
  await assert.rejects(client.command(new Set('ab')), { code: 'EUPGRADE', outcome: 'not applied', message: /encoding: 'v8'/ });
});
