'use strict';

// An error's code must agree with what became of the command.

const assert = require('node:assert');
const { fork } = require('node:child_process');
const { once } = require('node:events');
const { test } = require('node:test');

const { directory, eventually, modes } = require('./support/native');
const { heard, start } = require('./support/nodes');
const addresses = require('./support/ports');
const { agree, follower } = require('./support/scripted');
const Store = require('./support/store');

const settled = (promise) => promise.then((result) => ({ result }), ({ code, outcome }) => ({ code, outcome }));
const NOT_LEADER = { code: 'ENOTLEADER', outcome: 'not applied' };

const launch = (t, options) => {
  const child = fork(require.resolve('./support/adder'), [JSON.stringify(options)], { execArgv: ['--no-warnings'] });
  t.after(() => child.kill('SIGKILL'));
  const waiting = [];
  child.on('message', ({ id, ...reply }) => waiting[id](reply));
  const ask = (call, input) => new Promise((resolve) => child.send({ id: waiting.push(resolve) - 1, call, input }));
  const leads = async () => (await ask('state')).result === 'leader';
  return { child, options, ask, leads, exited: once(child, 'exit') };
};

const leaderOf = async (members) => {
  let leader;
  await eventually(async () => (leader = members[(await Promise.all(members.map(({ leads }) => leads()))).indexOf(true)]));
  return leader;
};

const sumOf = async (member) => {
  let sum;
  await eventually(async () => (sum = (await member.ask('sum')).result) !== undefined);
  return sum;
};

const resume = async (t, leader, followers) => {
  for (const { child } of followers) child.kill('SIGCONT');
};

// The followers elect a leader whose log lacks the entry.
const overwrite = async (t, leader, followers) => {
  leader.child.kill('SIGSTOP');
  await Promise.all(followers.map(({ exited }) => exited));
  await sumOf(await leaderOf(followers.map(({ options }) => launch(t, options))));
  leader.child.kill('SIGCONT');
};

// `replies` lists what the caller may get, by the final sum. A follower can receive the entry before
// its signal, or lose the entry with its connection, so most cases allow both sums.
const BUILT_IN = [
  { name: 'resumes', caller: 'node', signal: 'SIGSTOP', recover: resume, replies: { 5: [{ result: 5 }], 0: [NOT_LEADER] } },
  { name: 'moves on', caller: 'node', signal: 'SIGKILL', recover: overwrite, replies: { 5: [{ result: 5 }], 0: [NOT_LEADER] } },
  { name: 'resumes', caller: 'client', signal: 'SIGSTOP', recover: resume, replies: { 5: [{ result: 5 }, { code: 'ERESPONSELOST', outcome: 'applied' }] } },
  { name: 'moves on', caller: 'client', signal: 'SIGKILL', recover: overwrite, replies: { 5: [{ result: 5 }] } },
];

const threeMembers = async (t) => {
  const peers = await addresses(3);
  const shared = { peers, commandTimeout: 60_000, minElectionTimeout: 600, maxElectionTimeout: 800 };
  const members = peers.map((listen) => launch(t, { ...shared, listen, dataDir: directory() }));
  await Promise.all(members.map(sumOf));
  const leader = await leaderOf(members);
  const followers = members.filter((member) => member !== leader);
  return { leader, followers, pids: followers.map(({ child }) => child.pid) };
};

const WITH_SIGNALS = { skip: process.platform === 'win32' };

for (const { name, caller, signal, recover, replies } of BUILT_IN) {
  test(`built-in: a ${caller}'s command learns its outcome once a lost majority ${name}`, WITH_SIGNALS, async (t) => {
    const { leader, followers, pids } = await threeMembers(t);
    const replied = leader.ask('signalAndAdd', { pids, signal, caller });
    await eventually(async () => !(await leader.leads()));
    await recover(t, leader, followers);
    const reply = JSON.stringify(await replied);
    const sum = await sumOf(leader);
    t.diagnostic(`${reply} with the sum ${sum}`);
    assert(replies[sum]?.some((allowed) => JSON.stringify(allowed) === reply), `${reply} with the sum ${sum}`);
  });
}

test('built-in: a command that stays undecided has an unknown outcome', WITH_SIGNALS, async (t) => {
  const { leader, pids } = await threeMembers(t);
  const { code, outcome } = await leader.ask('signalAndAdd', { pids, signal: 'SIGKILL', caller: 'node', timeout: 3000 });
  assert(['ELEADERSHIPLOST', 'ETIMEOUT'].includes(code), code);
  assert.strictEqual(outcome, 'unknown');
});

// Each case lists the calls of later leaders, for a command `x` that is entry 1 of the term `own`.
const PROVIDERS = {
  'is committed': { calls: (own) => [['A', 50, 1, own, [{ term: 50, command: 'y' }], 2]], reply: { result: 'x' }, applied: ['x', 'y'] },
  'is overwritten': { calls: () => [['A', 50, 0, 0, [{ term: 50, command: 'y' }], 1]], reply: NOT_LEADER, applied: ['y'] },
  'is truncated, and returns with a third leader': {
    calls: (own) => [
      ['A', 50, 0, 0, [{ term: 50, command: 'y' }], 0],
      ['B', 51, 0, 0, [{ term: own, command: 'x' }, { term: 51, command: 'z' }], 2],
    ],
    reply: { result: 'x' },
    applied: ['x', 'z'],
  },
  'stays undecided': { calls: () => [['A', 50, 0, 0, [], 0]], timeout: 100, reply: { code: 'ETIMEOUT', outcome: 'unknown' }, applied: [] },
};

for (const [name, { calls, timeout = 60_000, reply, applied }] of Object.entries(PROVIDERS)) {
  test(`providers: the entry of a deposed leader ${name}`, async (t) => {
    const commands = [];
    const apply = (command) => (commands.push(command), command);
    let grants = true;
    const answer = (peer, type, args, done) => grants && type === 'RequestVote' && done(null, agree(type, args.term));
    const { node, append } = await follower(t, { minElectionTimeout: 100, maxElectionTimeout: 200, persistence: undefined, apply, answer });
    await heard(node, 'leader');
    grants = false;
    const replied = settled(node.command('x', { timeout }));
    for (const call of calls(node.currentTerm())) await append(...call);
    assert.deepStrictEqual(await replied, reply);
    await eventually(() => commands.length >= applied.length);
    assert.deepStrictEqual(commands, applied);
  });
}

for (const code of ['ENOTLEADER', 'ENOSPC', 'EBUSY']) {
  test(`${code} of applyLog is not taken for a refusal, because the entry is retried`, async (t) => {
    const persistence = new Store();
    const cause = Object.assign(new Error('the database has failed'), { code });
    t.mock.method(persistence, 'applyLog', (id, index, entry, done) => done(cause), { times: 1 });
    const node = start(t, { persistence }).on('error', () => {});
    await node.ready();
    await assert.rejects(node.command('x'), { code: 'EAPPLY', outcome: 'unknown', cause });
    await eventually(() => persistence.appliedBy(node.id).length === 1);
  });
}

for (const [mode, ready] of modes) {
  test(`${mode}: an error of apply keeps its code, unless that is ENOTLEADER`, async (t) => {
    const apply = (code) => {
      throw Object.assign(new Error('rejected'), { code });
    };
    const node = await ready(t, { apply });
    assert.deepStrictEqual(await settled(node.command('ENOTLEADER')), { code: 'EAPPLY', outcome: 'applied' });
    assert.deepStrictEqual(await settled(node.command('EBUSY')), { code: 'EBUSY', outcome: 'applied' });
  });
}
