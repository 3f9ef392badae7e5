'use strict';

// The package in a program that has asynchronous contexts, fake timers and a wall clock.

const assert = require('node:assert');
const { AsyncLocalStorage } = require('node:async_hooks');
const { execFile } = require('node:child_process');
const { test } = require('node:test');
const { setImmediate: turn } = require('node:timers/promises');
const { promisify } = require('node:util');

const { eventually, modes, warningsOf } = require('./support/native');
const { start } = require('./support/nodes');

const storage = new AsyncLocalStorage();
const contextOf = (name, call) => new Promise((resolve) => storage.run(name, call, () => resolve(storage.getStore())));

for (const [mode, launch] of modes) {
  const options = mode === 'native' ? { listen: '127.0.0.1:0', inMemory: true, bootstrap: true } : {};

  test(`${mode}: a function runs in the context of the call that it was passed to`, async (t) => {
    const seen = new Set();
    const apply = async () => void seen.add(storage.getStore());
    const node = storage.run('constructor', () => start(t, { ...options, apply, commandTimeout: 60_000 }));
    const contexts = [await contextOf('a', (done) => node.onceLoaded(done)), await contextOf('b', (task) => node.whileLeader(task))];
    contexts.push(...(await Promise.all([...'cde'].map((name) => contextOf(name, (done) => node.command(1, done))))));
    const controller = new AbortController();
    const aborted = contextOf('f', (done) => node.command(1, { signal: controller.signal }, done));
    controller.abort();
    contexts.push(await aborted, await contextOf('g', (done) => node.stop(done)));
    assert.deepStrictEqual([contexts, [...seen]], [[...'abcdefg'], ['constructor']]);
  });

  test(`${mode}: a read that waits for apply keeps its context`, async (t) => {
    let finish;
    const node = await launch(t, { apply: () => new Promise((resolve) => (finish = resolve)) });
    const written = storage.run('writer', () => node.command(1));
    await eventually(() => finish);
    const context = contextOf('reader', (look) => node.read(look, { consistency: 'local' }));
    await turn();
    finish();
    await written;
    assert.strictEqual(await context, 'reader');
  });

  test(`${mode}: fake timers and clocks do not affect a node`, async () => {
    const program = `
      const Node = require(${JSON.stringify(require.resolve('..'))});
      for (const kind of ['Timeout', 'Interval', 'Immediate']) {
        for (const name of ['set' + kind, 'clear' + kind]) globalThis[name] = require('node:timers')[name] = () => process.exit(7);
      }
      let time = 0;
      Date.now = performance.now = () => (time += 1e9);
      const node = new Node({ ...${JSON.stringify(options)}, locks: true, commandTimeout: 60000, apply: (command) => command });
      node.on('waiting', () => {}).lock('a', { ttl: 600000 }).then(async ({ signal }) => {
        const { code } = await node.lock('a', { timeout: 10 }).catch((error) => error);
        console.log([await node.command(1), code, signal.aborted].join());
        await node.stop();
      });`;
    const { stdout } = await promisify(execFile)(process.execPath, ['-e', program], { timeout: 60_000 });
    assert.strictEqual(stdout, '1,ETIMEOUT,false\n');
  });

  test(`${mode}: many calls can share a signal of the package without a leak warning`, async (t) => {
    const warnings = warningsOf(t, undefined);
    const node = await launch(t, { locks: true, apply: async () => {} });
    const use = ({ signal }) => Promise.all(Array.from({ length: 50 }, () => node.command(1, { signal })));
    await node.whileLeader(use);
    await use(await node.lock('a', { ttl: 600_000 }));
    assert.deepStrictEqual(warnings(), []);
  });

  test(`${mode}: a timer at a wall-clock time causes one warning`, async (t) => {
    const warnings = warningsOf(t, 'ETIMER');
    let time = 365 * 86_400_000;
    const node = await launch(t, { apply: (next) => void (time = next), timer: () => ({ time, command: 0 }) });
    await node.command(time);
    assert.deepStrictEqual(warnings(), []);
    for (const delay of [100, 200, 300]) await node.command(Date.now() + delay);
    assert.strictEqual(warnings().length, 1);
    assert.match(warnings()[0], /log time/);
  });
}
