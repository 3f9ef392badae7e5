'use strict';

const assert = require('node:assert');
const { execFile } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');
const { setImmediate: turn } = require('node:timers/promises');
const { pathToFileURL } = require('node:url');
const { promisify } = require('node:util');

const Node = require('..');
const { directory, eventually, modes, ready, single, warningsOf } = require('./support/native');

test('the release of a lost lock does not wait for the cluster', async (t) => {
  const node = await ready(t, { locks: true });
  const lock = await node.lock('a', { ttl: 100 });
  // Like a cluster without a quorum, but with no timeout that could end the wait.
  const { mock } = t.mock.method(node.engine.locks.host, 'submit', () => new Promise(() => {}));
  if (!lock.signal.aborted) await once(lock.signal, 'abort');
  assert.strictEqual(await Promise.race([lock.release(), turn('waits')]), undefined);
  await eventually(() => mock.calls.some((call) => call.arguments[0].op === 'release'));
});

test('every path can be a file URL', async (t) => {
  const url = (name) => pathToFileURL(path.join(directory(), name));
  const dataDir = url('a b');
  const node = await single(t, { dataDir, listen: '127.0.0.1:0' });
  assert.strictEqual(path.basename(node.options.dataDir), 'a b');
  const client = new Node.Client({ peers: [node.address] });
  t.after(() => client.close());
  for (const source of [node, client]) {
    const file = url('backup');
    await source.backup(file);
    const target = url('restored');
    await Node.restore(file, { dataDir: target });
    assert(fs.readdirSync(target).length > 0);
  }
  await node.stop();
  assert.strictEqual((await Node.recover(dataDir, { dryRun: true })).id, node.id);
  const other = new URL('data:,text');
  assert.throws(() => new Node({ dataDir: other }), { code: 'EOPTIONS', message: /options\.dataDir.*file: URL/ });
  await assert.rejects(Node.recover(other), { code: 'EINVAL', message: /file: URL/ });
});

test('a process that may not load addons is told the flag', async () => {
  const permission = process.allowedNodeEnvironmentFlags.has('--permission') ? '--permission' : '--experimental-permission';
  const program = `try { require(${JSON.stringify(require.resolve('..'))}) } catch (error) { console.log(error.message) }`;
  const { stdout } = await promisify(execFile)(process.execPath, [permission, '--allow-fs-read=*', '-e', program]);
  assert.match(stdout, /cannot load its addon.*--allow-addons/);
  assert.doesNotMatch(stdout, /reinstall/);
});

for (const [mode, launch] of modes) {
  test(`${mode}: an apply that awaits its own node causes a warning that says so`, async (t) => {
    const warnings = warningsOf(t, 'ESLOWAPPLY');
    const controller = new AbortController();
    const limits = { timeout: 60_000, signal: controller.signal };
    const apply = async (command) => {
      await null;
      if (command === 'careful') node.command('inner', limits).catch(() => {});
      if (command === 'careless') await node.command('inner', limits).catch(() => {});
    };
    const node = await launch(t, { apply, commandTimeout: 20 });
    await node.command('careful', limits);
    await node.command('plain', limits);
    assert.deepStrictEqual(warnings(), []);
    const blocked = node.command('careless', { timeout: 60_000 });
    await eventually(() => warnings().length > 0);
    assert.match(warnings()[0], /apply awaits a command.*own node/);
    controller.abort();
    await blocked;
  });
}
