'use strict';

const assert = require('node:assert');
const { test } = require('node:test');

const Node = require('..');
const { directory, modes, single } = require('./support/native');
const { start } = require('./support/nodes');
const addresses = require('./support/ports');

// The first `await` leaves the caller out of the synchronous stack of every call.
const handleOrder = async (call) => {
  await null;
  await call();
};
const serveRequest = async (call) => void (await handleOrder(call));

const assertShowCallers = async (calls) => {
  for (const call of calls) {
    const error = await serveRequest(call).catch((thrown) => thrown);
    assert.match(String(error?.stack), /handleOrder.*\n.*serveRequest/, `${call}: ${error?.stack}`);
  }
};

for (const [mode, launch] of modes) {
  test(`${mode}: a rejection shows the awaiting callers, after the place of the throw`, async (t) => {
    const refuse = () => {
      throw new RangeError('refused');
    };
    const node = await launch(t, { apply: refuse, locks: true });
    const session = await node.session();
    await node.lock('held', { ttl: 600_000 });
    await assertShowCallers([
      () => node.command(1),
      () => node.commandIndexed(1),
      () => session.command(1),
      () => node.lock('held', { timeout: 1 }),
      () => node.read(null, { consistency: { atLeast: 1000 }, timeout: 1 }),
      () => node.feedFrom(`${'1'.repeat(32)}:1`).next(),
    ]);
    await assert.rejects(serveRequest(() => node.command(1)), { name: 'RangeError', stack: /at Object\.refuse .*serveRequest/s });
  });
}

test('the rejections of administration, clients and offline calls show their callers', async (t) => {
  const node = await single(t);
  const [nobody] = await addresses(1);
  const waiting = start(t, { listen: '127.0.0.1:0', peers: [nobody] }).on('waiting', () => {});
  const client = new Node.Client({ peers: [node.address], commandTimeout: 60_000 });
  t.after(() => client.close());
  await assertShowCallers([
    () => waiting.ready({ timeout: 1 }),
    () => waiting.command(1, { timeout: 1 }),
    () => node.leave(),
    () => node.remove('nobody'),
    () => node.backup(directory()),
    () => client.remove('nobody'),
    () => client.query(1),
    () => Node.recover(directory()),
  ]);
});

test('a rejection that cannot carry a stack is passed on unchanged', async (t) => {
  const node = await single(t);
  for (const thrown of [null, 'text', { plain: true }, Object.freeze(new Error('frozen'))]) {
    const stack = thrown?.stack;
    assert.strictEqual(await node.read(() => Promise.reject(thrown)).catch((error) => error), thrown);
    assert.strictEqual(thrown?.stack, stack);
  }
});
