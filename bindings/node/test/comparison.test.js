'use strict';

// The comparison of the members' states.

const assert = require('node:assert');
const { describe, test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');
const v8 = require('node:v8');

const { IDS, deployment, retried } = require('./support/deployment');
const { eventually, machine, ready, single, warningsOf } = require('./support/native');
const addresses = require('./support/ports');

const randomFrom = (seed) => (limit) => {
  seed = (Math.imul(seed, 1664525) + 1013904223) >>> 0;
  return Math.floor((seed / 2 ** 32) * limit);
};

// Makes the same state for one seed, whatever the `order`. With `flaw`, that leaf differs.
const generate = (seed, { order, flaw, isRich }) => {
  const content = randomFrom(seed);
  const position = randomFrom(order);
  let leaves = 0;
  const leaf = () => content(3) + (leaves++ === flaw ? 3 : 0);
  const shuffled = (make) => {
    const all = Array.from({ length: content(5) }, (_, at) => ({ item: make(at), rank: position(1000) }));
    return all.sort((one, other) => one.rank - other.rank).map(({ item }) => item);
  };
  const plain = [
    () => [0, -0, 1.5, 1e21, -1, 2][leaf()],
    () => ['', '\ud800', '",:\\', 'a', '[]', '\\ud800'][leaf()],
    () => [null, true, false, 'null', 'true', 0][leaf()],
    (inner) => ({ absent: undefined, ...Object.fromEntries(shuffled((at) => [`field${at}`, inner()])) }),
    (inner) => Object.assign(Object.create(null), Object.fromEntries(shuffled((at) => [`2027-01-0${at}`, inner()]))),
    (inner) => (isRich ? [inner(), inner()] : shuffled((at) => [`key${at}`, inner()])),
  ];
  const rich = [
    (inner) => new Map(shuffled((at) => [at, inner()])),
    () => new Set(shuffled((at) => `${at}.${leaf()}`)),
    () => [new Date(0), 1n, Buffer.from('a'), new Date(1), 2n, Buffer.from('b')][leaf()],
    () => [NaN, /a/, new Uint16Array([1]), Infinity, /a/g, new Uint16Array([2])][leaf()],
  ];
  const kinds = isRich ? [...plain, ...rich] : plain;
  const value = (depth) => kinds[content(depth === 0 ? 3 : kinds.length)](() => value(depth - 1));
  const state = { first: leaf(), second: value(4), third: value(4), fourth: value(4) };
  return { state, leaves };
};

// Returns a function that compares two values on two members, neither of which can be outvoted.
const comparer = async (t, subject, encoding) => {
  const peers = await addresses(2);
  const states = [null, null];
  const launch = (listen, at) =>
    ready(t, { listen, peers, encoding, forwardCommands: true, compareStates: false, ...machine(null, () => null), [subject]: () => states[at] });
  const nodes = await Promise.all(peers.map(launch));
  for (const node of nodes) node.on('diverged', () => {});
  return async (...values) => {
    states.splice(0, 2, ...values);
    for (;;) {
      const { equal, different } = await retried(() => nodes[0].compare());
      if (equal.length + different.length === 2) return equal.length === 2;
    }
  };
};

const agreesAfter = async (cluster, index) => {
  for (const id of IDS) await eventually(async () => cluster.errors.length > 0 || (await cluster.nodes[id].status()).equal > index);
  assert.deepStrictEqual([cluster.errors, cluster.reports], [[], []]);
};

const diary = (zone) => machine({ days: [] }, ({ days }, hour) => ({ days: [...days, Math.floor((hour + zone) / 24)] }));

// Each test waits for automatic comparisons, which take 5 s.
describe('comparisons', { concurrency: true }, () => {
  for (const [subject, encoding] of [['snapshot', 'json'], ['snapshot', 'v8'], ['digest', 'json'], ['digest', 'v8']]) {
    test(`generated results of ${subject} have one hash in any order and after a restore (${encoding})`, async (t) => {
      const isEqual = await comparer(t, subject, encoding);
      const isRich = encoding === 'v8';
      const restored = (state) => (isRich ? v8.deserialize(v8.serialize(state)) : JSON.parse(JSON.stringify(state)));
      for (let seed = 1; seed <= 25; seed++) {
        const { state, leaves } = generate(seed, { order: 1, isRich });
        // A plain state lists its maps as arrays, whose order counts in the result of `digest`.
        const order = subject === 'digest' && !isRich ? 1 : 2;
        assert(await isEqual(state, restored(generate(seed, { order, isRich }).state)), `seed ${seed}`);
        assert(!(await isEqual(state, generate(seed, { order, isRich, flaw: seed % leaves }).state)), `seed ${seed}`);
      }
    });
  }

  test('digests depend on types and content, and not on the order of keys', async (t) => {
    const isEqual = await comparer(t, 'digest', 'json');
    const make = (n) => [n, BigInt(n), `${n}`, [n, 0], [0, n], { n }, new Set([n]), new Map([[0, n]]), new Date(n), Buffer.of(n)];
    const values = make(1);
    for (const [at, value] of values.entries()) {
      for (const other of [...values.slice(at + 1), make(2)[at]]) assert(!(await isEqual(value, other)), `value ${at}`);
    }
    assert(!(await isEqual({ value: 1 }, { value: 1, surcharge: 5 })));
    assert(await isEqual({ a: new Set([1, 2]), b: 0 }, { b: 0, a: new Set([2, 1]) }));
  });

  test('an added field is no difference, and hides none', async (t) => {
    const isEqual = await comparer(t, 'snapshot', 'json');
    const users = (count) => Object.fromEntries(Array.from({ length: count }, (_, at) => [`user${at}`, 1]));
    const nested = (leaf) => JSON.parse(`${'['.repeat(2900)}${leaf}${']'.repeat(2900)}`);
    const cases = [
      [true, { stock: 7 }, { stock: 7, limit: { cents: 100 } }],
      [true, [['a', { text: 'x' }]], [['a', { text: 'x', pinned: 'no' }]]],
      [true, [{ kind: 'a', at: 1 }, { kind: 'b' }], [{ kind: 'a', at: 1 }, { kind: 'b', at: 2 }]],
      [true, [{ id: 1 }, { id: 2 }, { id: 3, pinned: false }], [{ id: 1 }, { id: 2, pinned: false }, { id: 3, pinned: false }]],
      [true, '{"stock":7}', '{"limit":100,"stock":7}'],
      [false, [{ id: 1 }, { id: 2 }, { id: 3, late: true }], [{ id: 1 }, { id: 2, late: true }, { id: 3, late: true }]],
      [false, { owner: 0 }, { owner: null }],
      [false, { stock: 7 }, { stock: 8, limit: 100 }],
      [false, { orders: [] }, { orders: [{ id: 1 }] }],
      [false, { Mon: 1 }, { Tue: 1 }],
      [false, { Mon: 2 }, { Mon: 1, Tue: 1 }],
      [false, { 5: 1 }, { 5: 1, 6: 1 }],
      [false, users(200), users(201)],
      [false, [{ a: 1, b: 2 }, { a: 2, b: 1 }], [{ a: 1, b: 1 }, { a: 2, b: 2 }]],
      [false, nested(1), nested(2)],
    ];
    for (const [at, [expected, ...states]] of cases.entries()) assert.strictEqual(await isEqual(...states), expected, `case ${at}`);
  });

  const history = [];
  for (let id = 0; id < 45; id++) history.push({ id, parents: history.slice(-2) });
  for (const [what, encoding, state, message] of [
    ['shares many references', 'v8', history, /share too many references/],
    ['is serialized', 'json', v8.serialize(new Map([['a', 'long enough']])).toString('base64'), /returns bytes/],
    ['loses content', 'json', { byName: new Map() }, /snapshot\.byName is an instance of Map/],
  ]) {
    test(`a snapshot that ${what} is not compared`, async (t) => {
      const node = await single(t, { encoding, ...machine(null, () => state) });
      node.on('error', () => {});
      await node.command(1);
      await assert.rejects(node.compare(), { message });
    });
  }

  test('a command that fails beside a slow digest is applied once that has ended', async (t) => {
    let isReleased = false;
    let scans = 0;
    let conflicts = 0;
    const locking = (id) => {
      const options = diary(0);
      let isBusy = false;
      const apply = (hour) => {
        if (!isBusy) return options.apply(hour);
        conflicts++;
        throw new Error('a transaction is open');
      };
      const digest = async () => {
        isBusy = true;
        if (id === 'c') scans++;
        while (id === 'c' && !isReleased) await sleep(5);
        isBusy = false;
        return options.snapshot();
      };
      return { ...options, apply, digest };
    };
    const cluster = await deployment(t, locking);
    await cluster.lead('a');
    const client = cluster.client();
    await client.command(1);
    await eventually(() => scans > 0);
    await client.command(1);
    await eventually(() => conflicts > 0);
    isReleased = true;
    assert.deepStrictEqual([await cluster.stateOf('c'), cluster.errors, cluster.reports], [{ days: [0, 0] }, [], []]);
  });

  test('a member in another time zone stops, without any option', async (t) => {
    const cluster = await deployment(t, (id) => diary(id === 'c' ? 1 : 0));
    await cluster.client().command(23);
    await eventually(() => cluster.errors.length > 0 && cluster.reports.some(({ id }) => id === 'a'));
    assert.deepStrictEqual([cluster.errors.length, cluster.nodes.c.role], [1, 'stopped']);
    assert.match(cluster.errors[0].message, /diverged.*time zone/);
    assert.deepStrictEqual(await cluster.stateOf('a'), { days: [0] });
  });

  test('without a majority, only the state of the leader is read', async (t) => {
    const cluster = await deployment(t, (id) => ({ ...diary(24 * IDS.indexOf(id)), query: () => id }));
    await cluster.client().command(1);
    await eventually(() => cluster.reports.length >= 3);
    await cluster.lead('b');
    for (const id of ['a', 'c']) await assert.rejects(cluster.nodes[id].read(), { code: 'EDIVERGED', message: /time zone/ });
    assert.strictEqual(await cluster.client().query(null), 'b');
    assert.deepStrictEqual([await cluster.stateOf('b'), cluster.errors], [{ days: [1] }, []]);
  });

  test('an undefined property that a snapshot omits stops no restarted member', async (t) => {
    const notes = () => {
      let all = new Map();
      return {
        apply: ({ name, text, tag }) => void all.set(name, { text, tag }),
        digest: () => all,
        snapshot: () => [...all],
        restore: (entries) => (all = new Map(entries)),
      };
    };
    const cluster = await deployment(t, notes);
    const { index } = await cluster.client().commandIndexed({ name: 'a', text: 'b' });
    await cluster.stateOf('c');
    await cluster.nodes.c.snapshot();
    await cluster.restart('c', notes);
    await agreesAfter(cluster, index);
  });

  test('a rolling deployment that adds a field with a default stops nobody', async (t) => {
    const before = () => machine({ sum: 0 }, (state, by) => ({ ...state, sum: state.sum + by }));
    const after = () => {
      const options = machine({ sum: 0, limit: 100 }, (state, by) => ({ ...state, sum: state.sum + by }));
      return { ...options, restore: (state) => options.restore({ limit: 100, ...state }) };
    };
    const cluster = await deployment(t, before);
    const client = cluster.client();
    for (const id of IDS) {
      await cluster.restart(id, after);
      await client.command(1);
      await eventually(async () => (await retried(() => client.compare())).equal.length === 3);
    }
    assert.deepStrictEqual([cluster.errors, cluster.reports], [[], []]);
  });

  test('a digest that never settles delays no command for good, and is no error', async (t) => {
    const warnings = warningsOf(t, 'EDIGEST');
    const cluster = await deployment(t, () => ({ ...diary(0), digest: () => new Promise(() => {}) }));
    const client = cluster.client();
    await client.command(1);
    await eventually(() => warnings().filter((text) => /options\.digest has made commands wait/.test(text)).length >= 3);
    await client.command(1);
    assert.deepStrictEqual([cluster.errors, cluster.reports], [[], []]);
  });

  test('commands do not await a function that digest returns', async (t) => {
    let scans = 0;
    let isScanned = false;
    const scanning = () => {
      const options = diary(0);
      const digest = () => {
        const view = options.snapshot();
        return async () => {
          scans++;
          while (!isScanned) await sleep(5);
          return view;
        };
      };
      return { ...options, digest };
    };
    const cluster = await deployment(t, scanning);
    const client = cluster.client();
    const { index } = await client.commandIndexed(1);
    await eventually(() => scans >= 3);
    await client.command(1);
    isScanned = true;
    await agreesAfter(cluster, index);
  });

  test('compareStates: false leaves states with local data alone', async (t) => {
    const local = await deployment(t, (id) => ({ ...diary(24 * IDS.indexOf(id)), compareStates: id !== 'c' }));
    await local.client().command(1);
    // This cluster starts last, so the other's comparison would precede its own.
    const control = await deployment(t, () => diary(0));
    await agreesAfter(control, (await control.client().commandIndexed(1)).index);
    for (const id of IDS) assert.deepStrictEqual(await local.stateOf(id), { days: [IDS.indexOf(id)] });
  });
});
