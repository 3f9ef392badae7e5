'use strict';

// A value that JSON converts must be rebuilt by `restore`, or the node refuses the snapshot.

const assert = require('node:assert');
const fs = require('node:fs');
const { test } = require('node:test');

const Node = require('..');
const { Census } = require('../lib/census');
const { attachNote, findNote } = require('../lib/json-note');
const { backup, directory, eventually, ready, single, warningsOf } = require('./support/native');

class Point {
  x = 1;
}
class Path extends Array {}
class Cents {
  constructor(amount) {
    this.amount = amount;
  }
  toJSON() {
    return this.amount;
  }
}
const greet = () => 'hello';
const TAG = Symbol('tag');
const same = (value) => value;

/** Each value, and a function that rebuilds it from its JSON form. */
const VALUES = {
  Date: [new Date(5), (saved) => new Date(saved)],
  Buffer: [Buffer.from('ab'), (saved) => Buffer.from(saved)],
  'Buffer, from its data': [Buffer.from('ab'), (saved) => Buffer.from(saved.data)],
  URL: [new URL('a://b'), (saved) => new URL(saved)],
  'class instance': [new Point(), (saved) => Object.assign(new Point(), saved)],
  'subclass of Array': [Path.of(1), (saved) => Path.from(saved)],
  'typed array': [Uint8Array.of(1), (saved) => Uint8Array.from(Object.values(saved))],
  'boxed number': [Object(1), Object],
  'toJSON object': [new Cents(7), (saved) => new Cents(saved)],
  method: [{ greet }, (saved) => ({ ...saved, greet })],
  'symbol key': [{ [TAG]: 1 }, (saved) => ({ ...saved, [TAG]: 1 })],
};

/** The ways to store a list of rows. Each takes the functions that get and set the list. */
const FORMS = {
  whole: (get, set) => ({ snapshot: get, restore: set }),
  parts: (get, set) => ({
    snapshotParts: get,
    async restoreParts(parts) {
      const rows = [];
      for await (const row of parts) rows.push(row);
      set(rows);
    },
  }),
  view: (get, set) => ({ ...FORMS.parts(get, set), snapshotParts: () => same.bind(null, [...get()]) }),
};

/** A program whose command makes its state `rows`, and whose restore passes the saved rows through `rebuild`. */
const program = (form, rows, rebuild = same) => {
  let state = [];
  const options = FORMS[form](() => state, (saved) => void (state = rebuild(saved)));
  return { options: { ...options, apply: () => void (state = rows) }, rows: () => state };
};

/** Returns a data directory with a snapshot of the program's state after one command. */
const saved = async (t, options) => {
  const dataDir = directory();
  const node = await single(t, { dataDir, ...options });
  await node.command('fill');
  await node.snapshot();
  await node.stop();
  return dataDir;
};

const refuses = (t, options, message) => assert.rejects(single(t, options), { code: 'ESTOPPED', message });

const restores = async (t, dataDir, { options, rows }, expected) => {
  const node = await single(t, { dataDir, ...options });
  assert.deepStrictEqual(await node.read(rows), expected);
  await node.stop();
};

for (const form of Object.keys(FORMS)) {
  for (const [name, [value, rebuild]] of Object.entries(VALUES)) {
    test(`${form}: a ${name} is refused until the program rebuilds it`, async (t) => {
      warningsOf(t, 'ECONVERTED');
      const rows = [{ id: 'a', value }, { id: 'b', value }];
      const dataDir = await saved(t, program(form, rows).options);
      const message = form === 'whole' ? /options\.restore .*snapshot\[0\]\.value/ : /options\.restoreParts .*part\.value/;
      await refuses(t, { dataDir, ...program(form, rows).options }, message);
      await restores(t, dataDir, program(form, rows, (all) => all.map((row) => ({ ...row, value: rebuild(row.value) }))), rows);
    });
  }

  test(`${form}: dropping expired rows neither causes nor hides a refusal`, async (t) => {
    warningsOf(t, 'ECONVERTED');
    const rows = [1, 2, 3, 4, 5].map((time) => [`key ${time}`, new Date(time)]);
    const live = (all) => all.filter(([, expires]) => new Date(expires) > 4);
    const rebuild = (all) => all.map(([key, expires]) => [key, new Date(expires)]);
    const dataDir = await saved(t, program(form, rows).options);
    await refuses(t, { dataDir, ...program(form, rows, live).options }, /\[1\].*instance of Date/);
    await restores(t, dataDir, program(form, rows, (all) => rebuild(live(all))), rows.slice(4));
    await restores(t, dataDir, program(form, rows, () => []), []);
  });

  test(`${form}: rows that are no objects are checked too`, async (t) => {
    warningsOf(t, 'ECONVERTED');
    const rows = [new Date(1), new Date(2)];
    const dataDir = await saved(t, program(form, rows).options);
    await refuses(t, { dataDir, ...program(form, rows).options }, /instance of Date/);
    await restores(t, dataDir, program(form, rows, (all) => all.map((time) => new Date(time))), rows);
  });

  test(`${form}: a backup keeps the record of its types`, async (t) => {
    warningsOf(t, 'ECONVERTED');
    const rows = [{ at: new Date(5) }];
    const node = await single(t, { ...program(form, rows).options, locks: true });
    await node.command('fill');
    await node.lock('held');
    const file = await backup(node);
    await node.stop();
    const dataDir = directory();
    await Node.restore(file, { dataDir });
    await refuses(t, { dataDir, locks: true, ...program(form, rows).options }, /\.at.*instance of Date/);
  });

  test(`${form}: a member stops rather than serve the leader's snapshot without its types`, async (t) => {
    warningsOf(t, 'ECONVERTED');
    const rows = [{ at: new Date(5) }];
    const leader = await single(t, { ...program(form, rows).options, admission: 'open', snapshotAfter: 5 });
    for (let count = 0; count < 30; count++) await leader.command('fill');
    await leader.snapshot();
    const options = { dataDir: directory(), listen: '127.0.0.1:0', peers: [leader.address], learner: true };
    const joined = ready(t, { ...options, ...program(form, rows).options }).then((node) => {
      node.on('error', () => {});
      return node.stopped();
    });
    await assert.rejects(joined, /\.at.*instance of Date/);
    const fixed = program(form, rows, (all) => all.map(({ at }) => ({ at: new Date(at) })));
    const node = await ready(t, { ...options, ...fixed.options });
    assert.deepStrictEqual(await node.read(fixed.rows), rows);
  });
}

test('the error names the value that was forgotten', async (t) => {
  warningsOf(t, 'ECONVERTED');
  const rows = [{ created: new Date(1), expires: new Date(2) }, { created: new Date(3), expires: new Date(4) }];
  const dataDir = await saved(t, program('whole', rows).options);
  const created = (all) => all.map((row) => ({ ...row, created: new Date(row.created) }));
  await refuses(t, { dataDir, ...program('whole', rows, created).options }, /snapshot\[0\]\.expires/);
  const first = ([, second]) => [rows[0], second];
  await refuses(t, { dataDir, ...program('whole', rows, first).options }, /snapshot\[1\]\.(created|expires)/);
});

test('a state that is one Date, or has one under each of many keys, is checked', async (t) => {
  warningsOf(t, 'ECONVERTED');
  const byId = Object.fromEntries(Array.from({ length: 5000 }, (_, id) => [`user ${id}`, new Date(id)]));
  const rebuildAll = (all) => Object.fromEntries(Object.entries(all).map(([id, time]) => [id, new Date(time)]));
  for (const [state, rebuild] of [[new Date(5), (time) => new Date(time)], [byId, rebuildAll]]) {
    const dataDir = await saved(t, program('whole', state).options);
    await refuses(t, { dataDir, ...program('whole', state).options }, /instance of Date/);
    await restores(t, dataDir, program('whole', state, rebuild), state);
  }
});

test('correct programs are not refused', async (t) => {
  warningsOf(t, 'ECONVERTED');
  class Renamed extends Point {}
  const twins = [1, 2].map((time) => [new Date(time).toJSON(), new Date(time)]);
  for (const [rows, restored] of [
    [twins, twins.slice(1)],
    [twins, twins.toReversed()],
    [[new Point(), { x: 1 }], [{ x: 1 }]],
    [[new Point()], [new Renamed(), { added: true }]],
    [[{ expires: new Date(1) }], [{ expires: null, reason: 'expired' }]],
    [[{ at: new Date(1) }], [new Map([['at', new Date(1)]])]],
  ]) {
    const dataDir = await saved(t, program('whole', rows).options);
    await restores(t, dataDir, program('whole', rows, () => restored), restored);
  }
});

test('a snapshot may make its Dates and Buffers from plain state', async (t) => {
  warningsOf(t, 'ECONVERTED');
  let text = '';
  const options = {
    apply: (command) => void (text = command),
    snapshot: async () => ({ takenAt: new Date(), bytes: Buffer.from(text) }),
    restore: ({ bytes }) => void (text = Buffer.from(bytes).toString()),
  };
  const dataDir = await saved(t, options);
  text = '';
  await restores(t, dataDir, { options, rows: () => text }, 'fill');
});

test('a later version may keep plain data instead, with a warning', async (t) => {
  const warnings = warningsOf(t, 'ECONVERTED');
  const rows = [{ at: new Date(5) }];
  const { options, rows: current } = program('whole', rows);
  const dataDir = await saved(t, { ...options, version: 1 });
  await refuses(t, { dataDir, ...options, version: 1 }, /raise options\.version/);
  await refuses(t, { dataDir, ...options, version: 1, encoding: 'v8' }, /snapshot\[0\]\.at/);
  await restores(t, dataDir, { options: { ...options, version: 2 }, rows: current }, [{ at: new Date(5).toJSON() }]);
  assert.match(warnings().at(-1), /has not rebuilt snapshot\[0\]\.at/);
});

test('a program that has switched to parts is checked by its parts', async (t) => {
  warningsOf(t, 'ECONVERTED');
  const rows = Path.of([{ at: new Date(5) }]);
  const dataDir = await saved(t, program('whole', rows).options);
  const switched = (rebuild) => {
    let state = [];
    const parts = FORMS.parts(() => state, assert.fail);
    return { options: { ...parts, apply: same, restore: (all) => void (state = rebuild(all)) }, rows: () => state };
  };
  await refuses(t, { dataDir, ...switched(same).options }, /options\.restore .*part\[0\]\.at/);
  await restores(t, dataDir, switched(() => rows), rows);
});

test('the initial state is checked at the first start', async (t) => {
  warningsOf(t, 'ECONVERTED');
  const dataDir = directory();
  const initial = (rebuild) => {
    let state = { since: new Date(5) };
    return { options: FORMS.whole(() => state, (stored) => void (state = rebuild(stored))), rows: () => state };
  };
  await refuses(t, { dataDir, ...initial(same).options }, /snapshot\.since/);
  await restores(t, dataDir, initial(({ since }) => ({ since: new Date(since) })), { since: new Date(5) });
});

test('a durable program repeats a restore that was refused', async (t) => {
  warningsOf(t, 'ECONVERTED');
  const rows = [{ at: new Date(5) }];
  const database = { rows: [], index: 0 };
  const durable = (rebuild) => ({
    apply: (command, index) => void Object.assign(database, { rows, index }),
    snapshot: () => database.rows,
    restore: (all, version, index) => void Object.assign(database, { rows: rebuild(all), index }),
    lastAppliedCommitIndex: () => database.index,
  });
  const dataDir = await saved(t, durable(same));
  Object.assign(database, { rows: [], index: 0 });
  await refuses(t, { dataDir, ...durable(same) }, /snapshot\[0\]\.at/);
  await refuses(t, { dataDir, ...durable(same) }, /snapshot\[0\]\.at/);
  await restores(t, dataDir, { options: durable(() => rows), rows: () => database.rows }, rows);
});

test('a node can stop while it checks its parts', async (t) => {
  warningsOf(t, 'ECONVERTED');
  const { options } = program('parts', [{ at: new Date(5) }]);
  const dataDir = await saved(t, options);
  let progress = 'waiting';
  function* snapshotParts() {
    try {
      progress = 'reading';
      for (;;) yield {};
    } finally {
      progress = 'closed';
    }
  }
  const node = new Node({ ...options, dataDir, snapshotParts, commandTimeout: 50 });
  await eventually(() => progress === 'reading');
  await node.stop();
  await eventually(() => progress === 'closed');
});

test('earlier releases and Rust members read the same JSON as before', async (t) => {
  warningsOf(t, 'ECONVERTED');
  const rows = [{ first: new Date(5) }, { last: new Date(6) }];
  for (const [form, expected] of [['whole', JSON.stringify(rows)], ['parts', rows.map((row) => `${JSON.stringify(row)}\n`).join('')]]) {
    const node = await single(t, program(form, rows).options);
    await node.command('fill');
    const content = fs.readFileSync(await backup(node), 'latin1').replace(/[ \t]/g, '');
    assert(content.includes(expected));
    assert.doesNotMatch(content, /\$skiff\.(lock|v8)/);
  }
});

test('a note counts only for the job that holds it', () => {
  const list = `[${attachNote('{"a":"],\\"[\\\\"}', 'first')},[1,2],{"state":${attachNote('[]', ['é'])}}]`;
  assert.deepStrictEqual(JSON.parse(list), [{ a: '],"[\\' }, [1, 2], { state: [] }]);
  assert.deepStrictEqual([0, 1, 2].map((element) => findNote(list, element)), ['first', undefined, ['é']]);
  assert.strictEqual(findNote(list.replace(/[ \t]{8}"a"/, '"a"'), 0), undefined);
});

test('stored records keep their meaning', () => {
  const census = new Census('snapshot');
  census.countAll([new Point(), { a: [new Date(1), new Date(2).toJSON()], id: new URL('a://b') }]);
  assert.deepStrictEqual(JSON.parse(JSON.stringify(census.record())), [
    { id: 0, typed: 1, plain: 1, types: ['an instance of Point'], firstTyped: 'snapshot[0]' },
    { id: 7, typed: 1, plain: 0, types: ['an instance of URL'], firstTyped: 'snapshot[1].id' },
    { id: 188, typed: 1, plain: 1, types: ['an instance of Date'], firstTyped: 'snapshot[1].a[0]' },
  ]);
  const bits = attachNote('[]', 0).slice(2, -1).replaceAll(' ', '0').replaceAll('\t', '1');
  assert.strictEqual(BigInt(`0b${bits}`).toString(16), Buffer.from('skiff.note 10').toString('hex'));
});
