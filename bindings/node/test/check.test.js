'use strict';

const assert = require('node:assert');
const { test } = require('node:test');

const { check } = require('..');

const command = (random) => ({ name: random.pick(['a', 'b', 'c', 'd']), remove: random.below(4) === 0 });

/** A correct table, with some of its functions replaced by `mistake`. */
const table = (mistake = () => ({})) => () => {
  const state = { rows: new Map(), nextId: 0 };
  const { value = () => 0, ...replaced } = mistake(state);
  return {
    emits: true,
    apply({ name, remove }, _, { time, emit }) {
      if (remove && !state.rows.delete(name)) throw new Error('no such row');
      if (remove) return null;
      state.rows.set(name, { id: state.nextId++, time, value: value() });
      emit(name);
      return state.rows.get(name).id;
    },
    snapshot: () => ({ rows: [...state.rows], nextId: state.nextId }),
    restore: ({ rows, nextId }) => Object.assign(state, { rows: new Map(rows), nextId }),
    ...replaced,
  };
};

test('a correct state machine passes, and the globals are as before', async () => {
  const before = [Date, process.env.TZ, new Date(0).getHours()];
  await check(table(), command);
  assert.deepStrictEqual([Date, process.env.TZ, new Date(0).getHours()], before);
});

const MISTAKES = {
  'Math.random': ['ENONDETERMINISTIC', () => ({ value: Math.random })],
  'the year': ['ENONDETERMINISTIC', () => ({ value: () => new Date().getUTCFullYear() })],
  'the time zone': ['ENONDETERMINISTIC', () => ({ value: () => new Date(0).getHours() })],
  'a timer from the clock': ['ENONDETERMINISTIC', () => ({ timer: () => ({ time: new Date().getUTCDay() + 1e11, command: {} }) })],
  'a variable that is not saved': [
    'EWRONGRESTORE',
    (state) => ({ snapshot: () => [...state.rows], restore: (rows) => (state.rows = new Map(rows)) }),
  ],
  'a restore that merges': [
    'EWRONGRESTORE',
    (state) => ({ restore: ({ rows, nextId }) => Object.assign(state, { rows: new Map([...state.rows, ...rows]), nextId }) }),
  ],
};

for (const [name, [code, mistake]] of Object.entries(MISTAKES)) {
  test(`check finds ${name}, and the seed repeats it`, async () => {
    const error = await check(table(mistake), command).then(assert.fail, (thrown) => thrown);
    assert.strictEqual(error.code, code, error.message);
    await assert.rejects(check(table(mistake), command, { seed: error.seed, runs: 1 }), { code, index: error.index });
  });
}

test('check finds a snapshot that JSON would empty', async () => {
  await assert.rejects(check(table((state) => ({ snapshot: () => state })), command), /Map/);
});

test('check takes snapshots in parts', async () => {
  const inParts = (skipped) => (state) => ({
    snapshot: undefined,
    restore: undefined,
    digest: () => state,
    snapshotParts: () => [state.nextId, ...state.rows],
    async restoreParts(parts) {
      const all = [];
      for await (const part of parts) all.push(part);
      Object.assign(state, { nextId: all[0], rows: new Map(all.slice(1 + skipped)) });
    },
  });
  await check(table(inParts(0)), command, { runs: 3 });
  await assert.rejects(check(table(inParts(1)), command), { code: 'EWRONGRESTORE' });
});

test('check does not pass an apply that always throws', async () => {
  const broken = table((state) => ({ apply: (one) => state.missing.push(one) }));
  await assert.rejects(check(broken, command, { runs: 2 }), { code: 'EALLREJECTED', message: /reading 'push'/ });
});
