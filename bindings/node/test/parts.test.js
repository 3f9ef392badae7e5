'use strict';

const assert = require('node:assert');
const { MAX_STRING_LENGTH } = require('node:buffer').constants;
const fs = require('node:fs');
const { test } = require('node:test');
const { setImmediate: nextTurn } = require('node:timers/promises');

const Node = require('..');
const Snapshots = require('../lib/snapshots');
const { backup, directory, eventually, machine, ready, single, warningsOf } = require('./support/native');
const { heard, start } = require('./support/nodes');
const addresses = require('./support/ports');

// A list of commands, with one part for each.
const list = (own) => {
  const state = { items: [] };
  const options = {
    apply: (item) => void state.items.push(item),
    snapshotParts: () => state.items,
    async restoreParts(parts) {
      state.items = [];
      for await (const part of parts) state.items.push(part);
    },
    ...own?.(state),
  };
  return { state, options };
};
const whole = (state) => ({ snapshot: () => state.items, restore: (items) => void (state.items = items) });
const itemsOf = (node, { state }) => node.read(() => state.items);
const quiet = (t, options) => start(t, options).on('error', () => {}).on('waiting', () => {});

const restored = async (t, file, options) => {
  const dataDir = directory();
  await Node.restore(file, { dataDir });
  return quiet(t, { dataDir, commandTimeout: 60_000, ...options });
};

test('parts and locks survive a restart, a backup and a transfer to a new member', async (t) => {
  const shared = { listen: '127.0.0.1:0', locks: true, snapshotAfter: 2, admission: 'open' };
  const dataDir = directory();
  const first = await single(t, { ...shared, dataDir, ...list().options });
  // Enough for several chunks, and for a temporary file.
  const items = [null, 'line\nbreak', false, 'failed: no', ...[...'abcde'].map((letter) => letter.repeat(1_000_000)), { a: [1] }];
  await first.lock('held', { ttl: 86_400_000 });
  for (const item of items) await first.command(item);
  await first.snapshot();
  const file = await backup(first);
  await first.stop();
  assert.deepStrictEqual(fs.readdirSync(dataDir).filter((name) => name.includes('parts')), []);

  const lists = [list(), list(), list()];
  const restarted = await ready(t, { ...shared, dataDir, ...lists[0].options });
  assert((await restarted.status()).first > 2);
  const joined = await ready(t, { ...shared, peers: [restarted.address], learner: true, ...lists[1].options });
  const copy = await restored(t, file, { locks: true, ...lists[2].options });
  for (const [at, node] of [restarted, joined, copy].entries()) {
    await node.replayed();
    assert.deepStrictEqual(await itemsOf(node, lists[at]), items);
    assert.strictEqual(await node.tryLock('held'), null);
  }
});

test('parts use the v8 encoding, and are saved although the data directory is gone', async (t) => {
  const dataDir = directory();
  const node = await single(t, { dataDir, encoding: 'v8', ...list().options });
  node.on('error', () => {});
  const items = [new Map([[1n, new Date(5)]]), undefined, Buffer.alloc(4_000_000, 1)];
  for (const item of items) await node.command(item);
  fs.rmSync(dataDir, { recursive: true, maxRetries: 10 });
  const copy = list();
  const again = await restored(t, await backup(node), { encoding: 'v8', ...copy.options });
  await again.replayed();
  assert.deepStrictEqual(await itemsOf(again, copy), items);
});

for (const isView of [false, true]) {
  test(`commands ${isView ? 'run while a view' : 'wait while the live state'} is iterated`, async (t) => {
    let resume;
    async function* pausing(items) {
      for (const item of items) {
        yield item;
        if (!resume) await new Promise((resolve) => (resume = resolve));
      }
    }
    const snapshotParts = ({ items }) => (isView ? pausing.bind(null, [...items]) : pausing(items));
    const source = list((state) => ({ snapshotParts: () => snapshotParts(state) }));
    const node = await single(t, { stallTimeout: 0, ...source.options });
    await node.command('first');
    await node.command('second');
    const file = backup(node);
    await eventually(() => resume);
    const { committed } = await node.status();
    const during = node.command('during');
    if (isView) await during;
    else await eventually(async () => (await node.status()).committed > committed);
    resume();
    await during;
    const copy = list();
    const again = await restored(t, await file, copy.options);
    await again.replayed();
    assert.deepStrictEqual(await itemsOf(again, copy), ['first', 'second']);
  });

  test(`a bad part fails only its snapshot, and closes ${isView ? 'a view' : 'the iterator'}`, async (t) => {
    let open = 0;
    let last = 'good';
    function* parts() {
      open++;
      try {
        yield* ['first', last, 'never'];
      } finally {
        open--;
      }
    }
    const node = await single(t, list(() => ({ snapshotParts: isView ? () => parts : parts })).options);
    const errors = [];
    node.on('error', (error) => errors.push(error.code));
    await node.command(1);
    last = { key: new Map() };
    await assert.rejects(node.snapshot(), { code: 'ESNAPSHOTFAILED', message: /part\.key is an instance of Map/ });
    assert.deepStrictEqual([errors[0], open], ['EUNDECODABLE', 0]);
    last = 'good';
    await node.command(2);
    await node.snapshot();
  });

  for (const count of [0, 1]) {
    test(`stop ends a snapshot whose ${isView ? 'view' : 'iterator'} hangs after ${count} parts`, async (t) => {
      let hasApplied = false;
      let hangs = false;
      async function* parts() {
        yield* Array(count).fill(0);
        hangs = hasApplied;
        if (hangs) await new Promise(() => {});
        yield 1;
      }
      const own = () => ({ apply: () => void (hasApplied = true), snapshotParts: isView ? () => parts : parts });
      const node = await single(t, { dataDir: directory(), commandTimeout: 200, ...list(own).options });
      await node.command(1, { timeout: 60_000 });
      const failed = assert.rejects(node.snapshot());
      await eventually(() => hangs);
      await Promise.all([node.stop(), failed]);
    });
  }
}

test('a view that is taken when its generator starts has no later command', async (t) => {
  let onSnapshot;
  const source = list((state) => ({
    snapshotParts: () =>
      async function* () {
        await onSnapshot?.();
        const copy = [...state.items];
        yield* copy;
      },
  }));
  const node = await single(t, { stallTimeout: 0, ...source.options });
  await node.command('before');
  let during;
  onSnapshot = async () => {
    onSnapshot = undefined;
    const { committed } = await node.status();
    during = node.command('during');
    await eventually(async () => (await node.status()).committed > committed);
    // One more round trip, in which the command would be applied if it did not wait.
    await node.status();
  };
  const file = await backup(node);
  await during;
  const copy = list();
  const again = await restored(t, file, copy.options);
  await again.replayed();
  assert.deepStrictEqual(await itemsOf(again, copy), ['before']);
});

test('a view that opens after the node has stopped is closed', async (t) => {
  let isSlow = false;
  let resume;
  let open = 0;
  async function snapshotParts() {
    if (isSlow) await new Promise((resolve) => (resume = resolve));
    open++;
    return function* () {
      try {
        yield* [1, 2];
      } finally {
        open--;
      }
    };
  }
  const node = await single(t, { dataDir: directory(), commandTimeout: 200, ...list(() => ({ snapshotParts })).options });
  await node.command(1, { timeout: 60_000 });
  isSlow = true;
  const failed = assert.rejects(node.snapshot());
  await eventually(() => resume);
  await Promise.all([node.stop(), failed]);
  resume();
  // Opening and closing this view take only microtasks.
  await nextTurn();
  assert.strictEqual(open, 0);
});

test('an iterator that throws null fails its snapshot with a plain message', async (t) => {
  function* parts(items) {
    yield* items;
    if (items.length > 0) throw null;
  }
  const node = await single(t, list((state) => ({ snapshotParts: () => parts(state.items) })).options);
  node.on('error', () => {});
  await node.command(1);
  await assert.rejects(node.snapshot(), { code: 'ESNAPSHOTFAILED', message: /snapshotParts threw null/ });
});

test('a cluster switches to parts node by node, and no comparison mistakes that for divergence', async (t) => {
  const options = { listen: '127.0.0.1:0', dataDir: directory() };
  const before = await single(t, { ...options, ...list((state) => ({ ...whole(state), snapshotParts: null, restoreParts: null })).options });
  await before.command('old');
  await before.snapshot();
  await before.stop();
  const unprepared = quiet(t, { ...options, ...list().options });
  await assert.rejects(unprepared.replayed(), { message: /options\.restore is missing/ });
  await unprepared.stop();

  const hashed = (state) => ({ ...whole(state), digest: () => state.items });
  const lists = [list(hashed), list((state) => ({ ...hashed(state), snapshotParts: null })), list((state) => ({ ...whole(state), snapshot: null }))];
  const a = await ready(t, { ...options, admission: 'open', ...lists[0].options });
  const join = (id, at) => ready(t, { id, listen: '127.0.0.1:0', peers: [a.address], learner: true, ...lists[at].options });
  const b = await join('b', 1);
  assert.deepStrictEqual(await itemsOf(b, lists[1]), ['old']);
  assert.deepStrictEqual((await a.compare()).equal.sort(), [a.id, 'b'].sort());
  const c = await join('c', 2);
  c.on('error', () => {});
  const reported = heard(c, 'error');
  await c.read();
  // Not awaited: it waits half of `commandTimeout` for the silent member.
  a.compare().catch(() => {});
  const [error] = await reported;
  assert.deepStrictEqual([error.code, /options\.digest/.test(error.message)], ['EDIGEST', true]);
  await a.command('new');
  assert.deepStrictEqual(await itemsOf(c, lists[2]), ['old', 'new']);

  const file = await backup(a);
  const reader = list((state) => ({ ...whole(state), snapshotParts: null }));
  const prepared = await restored(t, file, reader.options);
  await prepared.replayed();
  assert.deepStrictEqual(reader.state.items, ['old', 'new']);
  const outdated = await restored(t, file, machine([]));
  await assert.rejects(outdated.replayed(), { message: /options\.restoreParts is missing/ });
});

const withoutParts = (state) => ({ ...whole(state), snapshotParts: null, restoreParts: null });
const readingParts = (state) => ({ ...whole(state), snapshotParts: null });
const writingParts = (state) => ({ ...whole(state), snapshot: null });
const withDigest = (state) => ({ ...writingParts(state), digest: () => state.items.length });

// Takes three voters through one rolling restart for each step, and compares after every restart.
const rollOut = async (t, steps) => {
  const peers = await addresses(3);
  const shared = { peers, forwardCommands: true, commandTimeout: 60_000, minElectionTimeout: 600, maxElectionTimeout: 800 };
  const members = peers.map((listen, at) => ({ ...shared, id: 'abc'[at], listen, dataDir: directory() }));
  const faults = [];
  const launch = (at, step) =>
    quiet(t, { ...members[at], ...list(step).options }).on('error', (error) => {
      if (['EDIVERGED', 'EDAMAGED'].includes(error.code)) faults.push(error.message);
    });
  // A restart changes the leader, which fails the requests in flight.
  const retried = async (request) => {
    let result;
    await eventually(async () => {
      assert.deepStrictEqual(faults, []);
      result = await request().then((value) => ({ value }), () => undefined);
      return result;
    });
    return result.value;
  };
  const nodes = members.map((_, at) => launch(at, steps[0]));
  const compareAll = async () => {
    await Promise.all(nodes.map((node) => retried(() => node.read())));
    // Not awaited: it waits for the silent members. A member hashes before it applies the command.
    nodes[0].compare().catch(() => {});
    await retried(() => nodes[0].command('item'));
    await Promise.all(nodes.map((node) => retried(() => node.read())));
  };
  await compareAll();
  for (const step of steps.slice(1)) {
    for (const at of nodes.keys()) {
      await nodes[at].stop();
      nodes[at] = launch(at, step);
      await compareAll();
    }
  }
  const { equal } = await retried(() => nodes[0].compare());
  assert.deepStrictEqual([equal.sort(), faults], [['a', 'b', 'c'], []]);
};

test('no comparison stops a voter when a digest is added after snapshotParts', (t) => rollOut(t, [readingParts, writingParts, withDigest]));

test('no comparison stops a voter when a digest is added together with snapshotParts', (t) => rollOut(t, [withoutParts, readingParts, withDigest]));

test('compare on a leader with parts and no digest fails with EDIGEST', async (t) => {
  const node = await single(t, list().options);
  node.on('error', () => {});
  await assert.rejects(node.compare(), { code: 'EDIGEST', message: /^a node with options\.snapshotParts is compared only by options\.digest/ });
  const client = new Node.Client({ peers: [node.address], commandTimeout: 60_000 });
  t.after(() => client.close());
  await assert.rejects(client.compare(), { code: 'EUNSUPPORTED', message: /^comparing without a digest \(a node with options\.snapshotParts/ });
});

test('a restoreParts that throws or leaves parts unread stops the node', async (t) => {
  const node = await single(t, list().options);
  await node.command(1);
  const file = await backup(node);
  const cases = [
    { restoreParts: () => {}, message: /restoreParts returned before the last part/ },
    { restoreParts: (parts) => parts.next().then(() => Promise.reject(new Error('no room'))), message: /no room/ },
  ];
  for (const { restoreParts, message } of cases) {
    const again = await restored(t, file, list(() => ({ restoreParts })).options);
    await assert.rejects(again.replayed(), { code: 'ESTOPPED', message });
  }
});

test('the options for parts are checked', async (t) => {
  const { snapshotParts, restoreParts } = list().options;
  const listen = '127.0.0.1:0';
  assert.throws(() => start(t, { listen, snapshotParts }), { code: 'EOPTIONS', message: /needs options\.restoreParts/ });
  assert.throws(() => start(t, { listen, restoreParts }), { code: 'EOPTIONS', message: /needs options\.snapshotParts/ });
  for (const result of [undefined, 'text', {}, () => 5]) {
    const node = quiet(t, { listen, bootstrap: true, restoreParts, snapshotParts: () => result });
    await assert.rejects(node.replayed(), { message: /snapshotParts must be an iterable/ });
  }
});

test('an iterable from snapshot is still stored as one JSON value', async (t) => {
  const node = await single(t, machine([], (items, item) => [...items, item]));
  for (const item of ['one', 'two']) await node.command(item);
  const content = fs.readFileSync(await backup(node), 'latin1');
  assert(content.includes('["one","two"]') && !content.includes('parts'));
});

test('a whole snapshot warns at half of the limit, and names the limit beyond it', async (t) => {
  const warnings = [];
  const snapshots = new Snapshots({ snapshot: () => 'state' }, (message, code) => warnings.push(`${code} ${message}`));
  const { mock } = t.mock.method(JSON, 'stringify', () => ({ length: MAX_STRING_LENGTH / 2 + 1, startsWith: () => false }));
  await snapshots.take();
  mock.mockImplementation(() => 'x'.repeat(MAX_STRING_LENGTH + 1));
  const error = await snapshots.take().catch((thrown) => thrown);
  mock.restore();
  const namesLimit = new RegExp(`${MAX_STRING_LENGTH} characters.*snapshotParts`);
  assert.match(error.message, namesLimit);
  assert.match(warnings.join(), namesLimit);
  assert.match(warnings.join(), /^ELARGESNAPSHOT/);
});

const skip = !process.env.SKIFF_TEST_LARGE && 'set SKIFF_TEST_LARGE=1 to write and read 540 MB';

test('a state above 512 MiB is saved and restored in bounded memory', { skip }, async (t) => {
  warningsOf(t, 'ESTALLED');
  const part = 'x'.repeat(1_000_000);
  let count = 0;
  const options = {
    changeTimeout: 600_000,
    apply: (next) => void (count = next),
    snapshotParts: () => Array(count).fill(part),
    async restoreParts(parts) {
      count = 0;
      for await (const one of parts) count += Number(one === part);
    },
  };
  const peak = process.resourceUsage().maxRSS;
  const node = await single(t, { dataDir: directory(), ...options });
  await node.command(540);
  const file = await backup(node);
  assert(fs.statSync(file).size > MAX_STRING_LENGTH);
  count = 0;
  await (await restored(t, file, options)).replayed();
  assert.strictEqual(count, 540);
  const growth = (process.resourceUsage().maxRSS - peak) / 1024;
  t.diagnostic(`the peak resident memory grew by ${Math.round(growth)} MiB`);
  assert(growth < 256);
});
