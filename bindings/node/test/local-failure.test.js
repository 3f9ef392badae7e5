'use strict';

// A failure of one node must never become the result of a command.

const assert = require('node:assert');
const { test } = require('node:test');
const v8 = require('node:v8');

const { FAST, eventually, modes, ready } = require('./support/native');
const Store = require('./support/store');

const loadCopy = () => {
  for (const file of Object.keys(require.cache)) if (file.endsWith('.js')) delete require.cache[file];
  return require('..');
};
const { ApplyFailure } = loadCopy();

class Busy extends ApplyFailure {
  name = 'Busy';
  code = 'EBUSY';
}

const withPersistence = (t, { apply, ...options }) => {
  const applyLog = (id, index, { command }, done) => done(null, apply(command));
  return ready(t, { ...FAST, ...options, persistence: Object.assign(new Store(), { applyLog }) });
};

for (const [mode, launch] of [...modes, ['persistence', withPersistence]]) {
  test(`${mode}: nothing is applied past a command that cannot be decoded`, async (t) => {
    const [applied, errors] = [[], []];
    const node = await launch(t, { encoding: 'v8', apply: (command) => applied.push(command) });
    node.on('error', (error) => errors.push(error));
    const { mock } = t.mock.method(v8, 'deserialize', () => assert.fail('foreign format'));
    // The encoder's own check passes.
    mock.mockImplementationOnce(() => {});
    const commands = Promise.allSettled([node.command(1n), node.command(2)]);
    await eventually(() => errors.length > 1 || applied.length > 0);
    assert.deepStrictEqual([applied, errors[0]?.code, typeof errors[0]?.index], [[], 'EAPPLY', 'number']);
    mock.restore();
    await commands;
    assert.deepStrictEqual(applied, [1n, 2]);
  });
}

for (const [mode, launch] of modes) {
  test(`${mode}: an ApplyFailure from another copy of the package is retried`, async (t) => {
    const failures = [new ApplyFailure(), new Busy()];
    let sum = 0;
    const node = await launch(t, { apply: (by) => (by === 5 && failures.length > 0 ? Promise.reject(failures.pop()) : (sum += by)) });
    node.on('error', () => {});
    await node.command(5).catch(() => {});
    assert.strictEqual(await node.command(1), 6);
  });

  test(`${mode}: an error that only has the name and code of an ApplyFailure is a result`, async (t) => {
    const node = await launch(t, { apply: () => Promise.reject(Object.assign(new Error(), { name: 'ApplyFailure', code: 'EAPPLY' })) });
    await assert.rejects(node.command(1), { outcome: 'applied' });
  });
}
