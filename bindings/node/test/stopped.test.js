'use strict';

const assert = require('node:assert');
const { spawnSync } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');

const { directory, modes, single } = require('./support/native');
const { start } = require('./support/nodes');
const Store = require('./support/store');

for (const [mode, ready] of modes) {
  test(`${mode}: stopped() resolves after stop(), and not before`, async (t) => {
    const node = await ready(t);
    const events = [];
    const stopped = node.stopped().then(() => events.push('stopped'));
    await node.command(1);
    events.push('stop');
    await node.stop();
    await Promise.all([stopped, node.stopped()]);
    assert.deepStrictEqual(events, ['stop', 'stopped']);
  });
}

test('the data directory is free once stopped() has resolved', async (t) => {
  const dataDir = directory();
  const node = await single(t, { dataDir });
  node.stop();
  await node.stopped();
  await single(t, { dataDir });
});

test('stopped() rejects with the failure of a provider', async (t) => {
  const persistence = new Store();
  const failure = new Error('no disk');
  persistence.loadMeta = (id, done) => done(failure);
  const node = start(t, { persistence }).on('error', () => {});
  await assert.rejects(node.stopped(), failure);
});

// A node that cannot start, and one that finds a command of a later version in its log.
const FAILURES = {
  'at the start': async () => {
    const file = path.join(directory(), 'file');
    fs.writeFileSync(file, '');
    return `const node = new Node({ dataDir: ${JSON.stringify(file)}, bootstrap: true });`;
  },
  'while it runs': async () => `
    const options = { dataDir: ${JSON.stringify(directory())}, bootstrap: true, version: 1, apply() {}, snapshot: () => 0, restore() {} };
    const first = new Node({ ...options, requiredVersion: () => 1 });
    await first.replayed();
    await first.command(1);
    await first.stop();
    const node = new Node({ ...options, version: 0 });`,
};

const SERVER = "const server = (await import('node:http')).createServer().listen(0, '127.0.0.1');";
const PROGRAMS = {
  'only constructs the node': { code: '', status: 1 },
  'has a server': { code: SERVER, status: 1 },
  'catches the error of a request': { code: `${SERVER} await node.read(() => {}).catch(() => {});`, status: 1 },
  'logs unhandled rejections': { code: "process.on('unhandledRejection', () => {});", status: 1 },
  'awaits stopped()': { code: 'await node.stopped().catch((error) => (process.exitCode = error.code ? 7 : 8));', status: 7 },
  'catches the error of replayed()': { code: 'await node.replayed().catch(() => {});', status: 0 },
  'listens for errors': { code: "node.on('error', () => {});", status: 0 },
};

for (const [when, construct] of Object.entries(FAILURES)) {
  for (const [name, { code, status }] of Object.entries(PROGRAMS)) {
    test(`a node fails ${when}, and a program that ${name} exits with ${status}`, async () => {
      const program = `import { Node } from 'skiff-raft'; ${await construct()} ${code}`;
      const options = { cwd: __dirname, encoding: 'utf8', timeout: 60_000 };
      const ended = spawnSync(process.execPath, ['--input-type=module', '--eval', program], options);
      assert.strictEqual(ended.status, status, ended.stderr);
    });
  }
}
