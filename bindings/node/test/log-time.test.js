'use strict';

const assert = require('node:assert');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');

const spawnMembers = require('./support/member');
const { modes, single, warningsOf } = require('./support/native');

test('log time pauses while the leader is suspended', { skip: process.platform === 'win32' }, async (t) => {
  const options = { bootstrap: true, peers: null, minElectionTimeout: 150, maxElectionTimeout: 300 };
  const { client, members: [{ child }] } = await spawnMembers(t, 1, () => options);
  await client.command(0);
  const [began, before] = [performance.now(), await client.command(1)];
  child.kill('SIGSTOP');
  await sleep(2500);
  child.kill('SIGCONT');
  const advance = (await client.command(2)) - before;
  assert(advance < performance.now() - began - 1000, `log time advanced by ${advance} ms`);
});

test('a distant timer does not keep the cluster writing', async (t) => {
  const node = await single(t, { apply() {}, timer: () => ({ time: 30 * 86_400_000, command: 0 }) });
  const { index } = await node.commandIndexed(1);
  await sleep(2000);
  assert((await node.status()).last <= index + 1);
});

for (const [mode, create] of modes) {
  test(`${mode}: timers: false ignores the timer, and warns`, async (t) => {
    const [warnings, timer] = [warningsOf(t, 'EOPTIONS'), t.mock.fn()];
    const node = await create(t, { apply() {}, timer, timers: false });
    for (const command of [1, 2]) await node.command(command);
    assert.strictEqual(timer.mock.callCount(), 0);
    assert.match(warnings().join(), /no timer fires/);
  });
}
