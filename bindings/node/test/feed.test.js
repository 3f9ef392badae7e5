'use strict';

const assert = require('node:assert');
const { test } = require('node:test');

const { ApplyFailure } = require('..');
const { directory, eventually, modes, ready, single, trio, warningsOf } = require('./support/native');
const Store = require('./support/store');

const OUTBOX = { emits: true, apply: (command, index, { emit }) => emit(command), snapshot: () => null, restore() {} };

const commands = async (feed, count) => {
  const items = [];
  for await (const item of feed) if (item.type === 'command' && items.push(item) === count) break;
  return items;
};
const emitted = async (feed, count) => (await commands(feed, count)).map((item) => item.emitted);

for (const [mode, create] of modes) {
  test(`${mode}: a command has the items of the attempt that succeeded`, async (t) => {
    const warnings = warningsOf(t, 'EEMIT');
    let [attempts, late] = [0];
    const apply = async (command, index, { emit }) => {
      const item = new Set([command]);
      await emit(item);
      item.clear();
      if (command === 'refused') throw new RangeError(command);
      if (attempts++ === 0) throw new ApplyFailure('busy');
      late?.('late');
      (late = emit)(null);
    };
    const node = await create(t, { emits: true, encoding: 'v8', apply });
    await Promise.allSettled(['a', 'refused', 'b'].map((command) => node.command(command)));
    assert.deepStrictEqual(await emitted(node.feedFrom(), 3), [[new Set('a'), null], [], [new Set('b'), null]]);
    assert.match(warnings().join(), /after its apply had finished/);
  });

  test(`${mode}: emit never fails a command`, async (t) => {
    const warnings = warningsOf(t, 'EEMIT');
    const apply = (command, index, { emit }) => emit(command || new Map());
    await (await create(t, { apply })).command(1);
    const node = await create(t, { emits: true, apply });
    for (const command of [0, 1]) await node.command(command);
    assert.match(warnings().join(), /emits: true.*Map/);
    const error = await emitted(node.feedFrom(), 1).catch((thrown) => thrown);
    assert.deepStrictEqual([error.code, await emitted(node.feedFrom(error.cursor), 1)], ['EUNDECODABLE', [[1]]]);
  });

  test(`${mode}: a cursor resumes, passes other entries, and belongs to one instance`, async (t) => {
    const node = await create(t, { ...OUTBOX, locks: true });
    const initial = node.cursor();
    await node.command(1);
    const cursor = await node.read(() => node.cursor());
    await (await node.lock('a')).release();
    await node.command(2);
    const { value } = await node.feedFrom(cursor).next();
    assert.deepStrictEqual([value.type, value.emitted, value.cursor === cursor], ['progress', [], false]);
    const [first] = await commands(node.feedFrom(initial), 1);
    for (const from of [first.cursor, cursor, value.cursor]) assert.deepStrictEqual(await emitted(node.feedFrom(from), 1), [[2]]);
    const other = await create(t);
    await assert.rejects(other.feedFrom(cursor).next(), { code: 'EFOREIGNCURSOR' });
    await assert.rejects(other.holdFeed('a', cursor), { code: 'EFOREIGNCURSOR' });
    for (const bad of [1, '', '1:1', cursor + '0'.repeat(20), [cursor]]) assert.throws(() => node.feedFrom(bad), { code: 'EINVAL' });
  });

  test(`${mode}: a hold only advances, until it is released`, async (t) => {
    const node = await create(t, OUTBOX);
    await node.command(1);
    const cursor = node.cursor();
    for (const at of [null, cursor, null]) await node.holdFeed('__proto__', at);
    assert.deepStrictEqual([...(await node.feedHolds())], [['__proto__', cursor]]);
    await assert.rejects(node.holdFeed('a', `${cursor}000`), { code: 'EINVALIDHOLD' });
    for (const name of ['', '\n', '\ud800', 'é'.repeat(65)]) await assert.rejects(node.holdFeed(name), { code: 'EINVAL' });
    for (const name of ['__proto__', 'absent']) await node.releaseFeed(name);
    assert.strictEqual((await node.feedHolds()).size, 0);
  });
}

test('session commands and their items outlast a restart from a snapshot', async (t) => {
  for (const emits of [true, false]) {
    const options = { ...OUTBOX, ...(!emits && { emits, apply() {} }), dataDir: directory() };
    const first = await single(t, options);
    const session = await first.session();
    for (const command of [1, 2, 3]) await session.command(command).then(() => session.retry());
    await first.snapshot();
    await first.stop();
    const node = await single(t, options);
    assert.deepStrictEqual((await commands(node.feed(1), 3)).map(({ command }) => command), [1, 2, 3]);
    assert.deepStrictEqual(await emitted(node.feedFrom(), 3), emits ? [[1], [2], [3]] : [[], [], []]);
  }
});

test('a cursor resumes after the compaction of entries without a command', async (t) => {
  const node = await single(t, { ...OUTBOX, snapshotAfter: 4 });
  const { index } = await node.commandIndexed(1);
  const cursor = node.cursor();
  while ((await node.status()).first < index + 3) await (await node.session()).end();
  await node.command(2);
  assert.deepStrictEqual(await emitted(node.feedFrom(cursor), 1), [[2]]);
});

test('a hold keeps the log on every member, up to its limit', async (t) => {
  const [a, b, limited] = await trio(t, (at) => ({ ...OUTBOX, snapshotAfter: 4, maxFeedHoldBytes: at === 2 ? 1 : null }));
  await a.holdFeed('outbox');
  const fillUntil = (node, key) => eventually(() => a.command(1).then(async () => (await node.status())[key] > 20));
  await fillUntil(limited, 'first');
  await fillUntil(b, 'snapshot');
  const cursor = (await b.feedHolds()).get('outbox');
  assert.deepStrictEqual(await emitted(b.feedFrom(cursor), 1), [[1]]);
  await assert.rejects(limited.feedFrom(cursor).next(), { code: 'ECOMPACTED' });
  await a.releaseFeed('outbox');
  await fillUntil(b, 'first');
});

test('a custom provider has no cursors or holds', async (t) => {
  const node = await ready(t, { persistence: new Store() });
  for (const method of ['feedFrom', 'cursor']) assert.throws(() => node[method](), { code: 'EUNSUPPORTED' });
  for (const method of ['holdFeed', 'releaseFeed', 'feedHolds']) await assert.rejects(node[method]('a'), { code: 'EUNSUPPORTED' });
});
