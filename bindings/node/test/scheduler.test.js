'use strict';

// Runs examples/scheduler.js as three processes, and kills and pauses them.

const assert = require('node:assert');
const { spawn } = require('node:child_process');
const { once } = require('node:events');
const { createInterface } = require('node:readline');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');

const { directory } = require('./support/native');
const addresses = require('./support/ports');

const INTERVAL = 40;
const TIMEOUT = 60_000;

const increasing = (numbers) => numbers.every((number, at) => at === 0 || number > numbers[at - 1]);

test('the scheduler grants each slot once under kill -9 and SIGSTOP', { skip: process.platform === 'win32' }, async (t) => {
  const peers = await addresses(3);
  const dataDirs = peers.map(directory);
  const jobs = [];
  const runs = [];
  const launch = (at) => {
    const args = [require.resolve('../examples/scheduler'), peers[at], peers.join(), dataDirs[at], INTERVAL];
    const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] });
    t.after(() => child.kill('SIGKILL'));
    const run = { child, feed: [], closed: once(child, 'close') };
    createInterface(child.stdout).on('line', (line) => {
      const item = JSON.parse(line);
      if (item.type === 'job') jobs.push({ ...item, at });
      else run.feed.push(item);
    });
    runs.push(run);
    return run;
  };
  const nodes = peers.map((_, at) => launch(at));

  const until = async (what, holds) => {
    const deadline = Date.now() + TIMEOUT;
    while (!holds()) {
      assert(Date.now() < deadline, `no progress ${what}`);
      await sleep(10);
    }
  };
  const newest = () => jobs.reduce((best, job) => (job.slot > best.slot ? job : best), { slot: 0 });
  // Waits until these nodes have seen the grants of new jobs.
  const progress = async (what, alive = [0, 1, 2]) => {
    const slot = newest().slot + 3;
    const hasSeen = (at) => nodes[at].feed.findLast(({ command }) => command?.claim)?.command.claim >= slot;
    await until(what, () => newest().slot >= slot && alive.includes(newest().at) && alive.every(hasSeen));
  };
  const kill = async (at) => {
    nodes[at].child.kill('SIGKILL');
    await nodes[at].closed;
  };
  const faults = {
    'kill -9': [kill, (at) => (nodes[at] = launch(at))],
    SIGSTOP: [(at) => nodes[at].child.kill('SIGSTOP'), (at) => nodes[at].child.kill('SIGCONT')],
  };

  await progress('at the start');
  for (const victim of ['leader', 'follower', 'leader']) {
    for (const [name, [inject, heal]] of Object.entries(faults)) {
      const at = (newest().at + Number(victim === 'follower')) % 3;
      await inject(at);
      await progress(`during ${name} of a ${victim}`, [0, 1, 2].filter((other) => other !== at));
      heal(at);
      await progress(`after ${name} of a ${victim}`);
    }
  }
  await Promise.all([0, 1, 2].map(kill));
  for (const at of [0, 1, 2]) nodes[at] = launch(at);
  await progress('after kill -9 of all nodes');
  for (const { child } of nodes) child.kill('SIGTERM');
  for (const { closed } of nodes) assert.deepStrictEqual(await closed, [0, null]);

  // A paused leader may print its last job late, so the order is that of the slots.
  jobs.sort((one, other) => one.slot - other.slot);
  assert(increasing(jobs.map(({ slot }) => slot)), 'a slot was granted twice');
  const periods = jobs.filter((job, at) => job.token !== jobs[at - 1]?.token || job.at !== jobs[at - 1].at);
  assert(increasing(periods.map(({ token }) => token)), `tokens do not increase: ${JSON.stringify(periods)}`);
  assert(periods.length >= 4, 'the faults caused too few leader changes');

  // Every process saw a prefix of one log, and replaying that log explains every job.
  const log = runs.reduce((longest, { feed }) => (feed.length > longest.length ? feed : longest), []);
  assert(increasing(log.map(({ index }) => index)), 'a feed repeated or reordered a command');
  for (const { feed } of runs) assert.deepStrictEqual(feed, log.slice(0, feed.length));
  const grants = [];
  for (const { command, term } of log) if (command.token === term && command.claim > grants.length) grants.push(command);
  assert.deepStrictEqual(grants.map(({ claim }) => claim), grants.map((_, at) => at + 1), 'a feed missed a command');
  for (const { slot, token } of jobs.filter(({ slot }) => slot <= grants.length)) assert.strictEqual(grants[slot - 1].token, token);
  const opened = log.filter(({ command }) => command.open).map(({ time }) => time);
  assert(opened.every((time, at) => at === 0 || time >= opened[at - 1] + INTERVAL), 'a timer fired early');
});
