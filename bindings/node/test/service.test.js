'use strict';

// Installs the packed tarball outside the checkout, and takes a TypeScript service through the events
// of a year. A client writes throughout. The nodes have the default timeouts.

const assert = require('node:assert');
const { execFileSync, fork } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const { createRequire } = require('node:module');
const path = require('node:path');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');

const { Authority, save } = require('./support/certificates');
const { directory, eventually } = require('./support/native');
const addresses = require('./support/ports');

const ROOT = path.join(__dirname, '..');
const SLOW_MS = 20;
const BURST = 300;
const REPLAY_MS = 20_000;

const install = () => {
  const cwd = directory();
  const run = (program, args, options) => execFileSync(program, args, { cwd, encoding: 'utf8', stdio: 'pipe', ...options });
  const packed = run('npm', ['pack', '--silent', '--pack-destination', cwd], { cwd: ROOT });
  run('npm', ['install', '--offline', '--no-audit', '--no-fund', `./${packed.trim().split('\n').at(-1)}`]);
  fs.symlinkSync(path.join(ROOT, 'node_modules/libsql'), path.join(cwd, 'node_modules/libsql'), 'junction');
  fs.copyFileSync(path.join(__dirname, 'support/service.mts'), path.join(cwd, 'service.mts'));
  const flags = '--strict --module nodenext --target es2022 --skipLibCheck --types node --typeRoots'.split(' ');
  run(process.execPath, [require.resolve('typescript/bin/tsc'), ...flags, path.join(ROOT, 'node_modules/@types'), 'service.mts'], { stdio: 'inherit' });
  return path.join(cwd, 'service.mjs');
};

class Member {
  #child;
  #calls = new Map();
  #tokens = 0;

  constructor(program, name, settings) {
    Object.assign(this, { program, name, settings });
  }

  async start(delay = 0) {
    const log = fs.openSync(path.join(this.settings.directory, 'log'), 'a');
    this.#child = fork(this.program, [JSON.stringify({ ...this.settings, delay })], { stdio: ['ignore', log, log, 'ipc'] });
    fs.closeSync(log);
    this.#child.on('message', ({ token, ...answer }) => this.#calls.get(token)?.(answer));
    await once(this.#child, 'message');
  }

  async kill() {
    if (this.#child.kill('SIGKILL')) await once(this.#child, 'exit');
  }

  async call(name, ...args) {
    const token = ++this.#tokens;
    this.#child.send({ token, name, args });
    const { error, result } = await new Promise((resolve) => this.#calls.set(token, resolve));
    if (error) throw Object.assign(new Error(`${name} on ${this.name}: ${error.message}`), { code: error.code, outcome: error.outcome });
    return result;
  }

  // An election or a catch-up can outlast one request.
  async persist(name, ...args) {
    for (let attempts = 1; ; attempts++) {
      try {
        return await this.call(name, ...args);
      } catch (error) {
        if (attempts === 20) throw error;
        await sleep(500);
      }
    }
  }
}

// The outcome of every command: 'applied', 'not applied' or 'unknown'.
class History {
  outcomes = new Map();

  async record(send) {
    const id = `command ${this.outcomes.size}`;
    this.outcomes.set(id, 'unknown');
    const error = await send(id).then(() => undefined, (error) => error);
    this.outcomes.set(id, error ? (error.outcome ?? 'unknown') : 'applied');
    return !error;
  }

  async check(members) {
    const known = [...this.outcomes];
    for (const member of members) {
      const rows = await member.persist('rows');
      const present = new Set(rows);
      assert.strictEqual(present.size, rows.length, `${member.name} has a command twice`);
      const wrong = known.filter(([id, outcome]) => outcome !== 'unknown' && present.has(id) !== (outcome === 'applied'));
      assert.deepStrictEqual(wrong, [], member.name);
    }
  }
}

test('a service survives its first year', { skip: !process.env.SKIFF_TEST_LARGE && 'set SKIFF_TEST_LARGE=1', timeout: 800_000 }, async (t) => {
  const program = install();
  const authority = new Authority('first');
  const listens = await addresses(6);
  const all = [...'abcdef'].map((name, at) => {
    const settings = { listen: listens[at], directory: directory(), tls: save(authority.issue(name)), isFounder: at < 3 };
    return new Member(program, name, { ...settings, peers: at < 3 ? listens.slice(0, 3) : listens.slice(0, at) });
  });
  const members = all.slice(0, 3);
  const started = new Set(members);
  t.after(() => Promise.all([...started].map((member) => member.kill())));
  const onAll = (...call) => Promise.all(members.map((member) => member.call(...call)));
  const leader = async () => {
    const { leader } = await members[0].call('status');
    return members.find(({ name }) => name === leader) ?? sleep(50).then(() => members[0]);
  };
  await Promise.all(members.map((member) => member.start()));
  await onAll('replayed');

  const { Client } = createRequire(program)('skiff-raft');
  const client = new Client({ peers: listens, tls: authority.issue('load', 'write'), exactlyOnce: true });
  const history = new History();
  let acknowledged = 0;
  let isLoading = true;
  const load = (async () => {
    while (isLoading) {
      if (await history.record((id) => client.command(id))) acknowledged++;
      await sleep(100);
    }
  })();
  t.after(() => {
    isLoading = false;
    return client.close();
  });
  const step = (name, work) =>
    t.test(name, async () => {
      await work();
      const before = acknowledged;
      await eventually(() => acknowledged > before + 2);
      await history.check(members);
    });
  const burst = (member) => Promise.all(Array.from({ length: BURST }, () => history.record((id) => member.call('command', id))));

  await step('a burst of slow commands', async () => {
    await onAll('setDelay', SLOW_MS);
    const results = await burst(await leader());
    assert.ok(results.filter(Boolean).length >= 10, 'the first commands get their results');
    await onAll('setDelay', 0);
  });

  await step('kills of the leader, and of all members, during bursts', async () => {
    for (const kills of [1, 1, 3]) {
      const victims = kills === 1 ? [await leader()] : members;
      const writes = Array.from({ length: BURST }, () => history.record((id) => client.command(id)));
      await Promise.race(writes);
      await Promise.all(victims.map((member) => member.kill()));
      await Promise.all(victims.map((member) => member.start()));
      await Promise.all([onAll('replayed'), ...writes]);
    }
  });

  await step('a restart with a replay of 20 s', async () => {
    const [member] = members;
    while ((await member.persist('rows')).length < REPLAY_MS / SLOW_MS) await burst(member);
    await member.kill();
    for (const suffix of ['', '-wal', '-shm']) fs.rmSync(path.join(member.settings.directory, `service.db${suffix}`), { force: true });
    const began = performance.now();
    await member.start(SLOW_MS);
    await eventually(async () => (await member.call('status')).applied > 10);
    await assert.rejects(member.call('rows'), { code: 'ETIMEOUT', message: /replaying its log, at index \d+ of \d+/ });
    await member.call('replayed');
    assert.ok(performance.now() - began >= REPLAY_MS);
    await member.call('setDelay', 0);
  });

  await step("a certificate's renewal", async () => {
    for (const member of members) {
      const serial = async () => (await member.call('status')).tls.certificate.serial;
      const old = await serial();
      save(authority.issue(member.name), member.settings.tls);
      await eventually(async () => (await serial()) !== old);
    }
  });

  await step('the replacement of every founder', async () => {
    for (const at of [0, 1, 2]) {
      const [old, fresh, other] = [members[at], all[at + 3], members[(at + 1) % 3]];
      await other.persist('snapshot');
      started.add(fresh);
      await fresh.start();
      await other.persist('replace', old.name, fresh.settings.listen);
      await fresh.call('replayed');
      members[at] = fresh;
      await old.call('stop');
      await old.kill();
    }
    assert.deepStrictEqual((await members[0].call('status')).members.map(({ name }) => name), ['d', 'e', 'f']);
  });

  isLoading = false;
  await load;
  await history.check(members);
  for (const conditions of await onAll('conditions')) assert.ok(!conditions.includes('replica-diverged'));
  assert.match(await members[0].call('metrics'), /^skiff_leader_changes_total\{.*\} [1-9]/m);
  t.diagnostic(`${[...history.outcomes.values()].filter((outcome) => outcome === 'applied').length} of ${history.outcomes.size} commands applied`);
});
