'use strict';

const assert = require('node:assert');
const { once } = require('node:events');
const { test } = require('node:test');

const spawnMembers = require('./support/member');
const { directory, eventually, ready, single, trio } = require('./support/native');

const leads = (node) => eventually(() => node.role === 'leader');

test('an idle leader with a blocked event loop is replaced, but not by a blocked follower', async (t) => {
  const { members } = await spawnMembers(t, 3, (at) => ({ priority: 2 - at, stallTimeout: 1000 }));
  const [first, second, third] = members;
  const runsTask = (member) => eventually(() => members.every((other) => other === member || other.token < member.token));
  await runsTask(first);
  second.block();
  await eventually(async () => (await second.status()).unavailable);
  first.block();
  await runsTask(third);
  first.unblock();
  await runsTask(first);
});

test('leadership follows the settings that change at run time', async (t) => {
  const [a, b, c] = await trio(t, (at) => [{ priority: 1 }, {}, { priority: 9, lastResort: true }][at]);
  await leads(a);
  await b.setPriority(2);
  await leads(b);
  await b.setAvailable(false);
  await leads(a);
  const { priority, unavailable } = await b.status();
  assert.deepStrictEqual([priority, unavailable, (await c.status()).last_resort], [2, true, true]);
  await c.setLastResort(false);
  await leads(c);
});

test('the settings check their argument and the mode', async (t) => {
  const [native, local] = [await single(t), await ready(t)];
  for (const [method, valid] of Object.entries({ setPriority: 0, setLastResort: true, setAvailable: false })) {
    for (const invalid of [undefined, '1', -1, 2 ** 32]) await assert.rejects(native[method](invalid), { code: 'EINVAL' });
    await assert.rejects(local[method](valid), { code: 'EUNSUPPORTED' });
    await native[method](valid);
  }
  await native.command('the only voter still leads');
});

test('a task that throws moves to another node, whatever the priorities', async (t) => {
  const [preferred, ...others] = await trio(t, (at) => ({ priority: at === 0 ? 1 : 0 }));
  const failed = await preferred.whileLeader(({ token }) => Promise.reject(token)).catch((token) => token);
  await Promise.race(others.map((node) => node.whileLeader(({ token, signal }) => token > failed || once(signal, 'abort'))));
});

test('members that stop together do not wait for a successor', async (t) => {
  // Waiting for one election timeout would outlast the test.
  const slow = { minElectionTimeout: 600_000, maxElectionTimeout: 700_000 };
  const [first, ...followers] = await trio(t, () => ({ dataDir: directory() }));
  await first.stop();
  const leader = await ready(t, { ...first.options, ...slow });
  while (leader.role !== 'leader') await Promise.allSettled(followers.map((node) => node.transferLeadership(leader.id)));
  await leader.command(1);
  await Promise.all([...followers, leader].map((node) => node.stop()));
});
