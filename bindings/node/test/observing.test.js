'use strict';

const assert = require('node:assert');
const { Console } = require('node:console');
const fs = require('node:fs');
const path = require('node:path');
const { PassThrough } = require('node:stream');
const { text } = require('node:stream/consumers');
const { test } = require('node:test');

const Node = require('..');
const { writeLog } = require('../lib/observation');
const { Authority, save } = require('./support/certificates');
const { directory, eventually, single, warningsOf } = require('./support/native');
const { heard } = require('./support/nodes');

const recorder = (level) => {
  const lines = [];
  const method = (name) => [name, (fields, message) => lines.push({ level: name, ...fields, message })];
  return { lines, level, ...Object.fromEntries(['debug', 'info', 'warn', 'error'].map(method)) };
};

test('a condition is an event, or else a warning', async (t) => {
  const warnings = warningsOf(t, 'ECONDITION');
  const credentials = new Authority('ca').issue('a');
  const tls = save(credentials);
  const nodes = [await single(t, { tls }), await single(t, { tls })];
  const conditions = [];
  nodes[0].on('condition', (condition) => conditions.push(condition));
  const isFailure = ({ code }) => code === 'tls-reload-failed';

  fs.writeFileSync(path.join(tls, 'tls.crt'), '');
  await eventually(() => conditions.some(isFailure) && warnings().some((warning) => warning.includes('tls-reload-failed')));
  assert.match(conditions.find(isFailure).problem, /tls\.crt/);
  assert.strictEqual(warnings().filter((warning) => warning.includes('tls-reload-failed')).length, 1);

  save(credentials, tls);
  assert.ok(isFailure((await heard(nodes[0], 'condition cleared'))[0]));
  assert.strictEqual(conditions.filter(isFailure).length, 1);
});

test('each logger gets the log of its own node', async (t) => {
  const loggers = { a: recorder(), b: recorder('debug') };
  for (const [id, logger] of Object.entries(loggers)) {
    const node = await single(t, { id, logger, dataDir: directory(), apply() {}, snapshot: () => 0, restore() {} });
    await node.command(1);
    await node.snapshot();
  }
  for (const [id, { lines }] of Object.entries(loggers)) {
    await eventually(() => lines.some(({ message }) => message.includes('snapshot')));
    assert.ok(lines.every(({ node, target }) => node === id && target.startsWith('skiff')), JSON.stringify(lines));
    assert.strictEqual(lines.filter(({ message }) => /bootstrapped/.test(message)).length, 1, JSON.stringify(lines));
    assert.strictEqual(lines.some(({ level }) => level === 'debug'), id === 'b');
  }
});

test('the console gets one line of plain text, and dropped lines are counted', async () => {
  const output = new PassThrough();
  const node = { id: 'a', options: { logger: new Console(output) } };
  writeLog(node, { level: 'WARN', target: 'skiff', fields: { message: 'peer `%d\n\u001b[2J`', peer: '\u009b' } }, 7);
  const lines = (await text(output.end())).trimEnd().split('\n');
  assert.strictEqual(lines.length, 2);
  assert.match(lines[0], /"dropped":7/);
  assert.match(lines[1], /^skiff: peer `%d\P{Cc}+$/u);
});

test('a logger that throws causes a warning', async (t) => {
  const warnings = warningsOf(t, 'EOPTIONS');
  const fail = () => assert.fail('broken');
  const node = await single(t, { logger: { info: fail, warn: fail, error: fail } });
  await node.command(1);
  assert.deepStrictEqual(warnings().map((warning) => warning.match(/options\.logger \w+/)[0]), ['options.logger threw']);
});

test('each node has its own metrics', async (t) => {
  const nodes = await Promise.all(['a', 'b'].map((id) => single(t, { id, metrics: true })));
  for (let count = 0; count < 3; count++) await nodes[0].command(1);
  await eventually(() => /^skiff_calls_total\{.*node="a".*\} 3$/m.test(nodes[0].metrics()));
  assert.match(nodes[0].metrics(), /^# TYPE skiff_apply_seconds histogram$/m);
  assert.doesNotMatch(nodes[0].metrics(), /node="b"/);
  const plain = await single(t);
  for (const node of [plain, new Node()]) {
    assert.throws(() => node.metrics(), { code: 'EUNSUPPORTED', message: /option metrics/ });
    await node.stop();
  }
});

test('a logger gets the lines that a node without one has reached first', () => {
  const program = `
    const Node = require(${JSON.stringify(require.resolve('..'))});
    const options = { listen: '127.0.0.1:0', inMemory: true, bootstrap: true };
    const note = (_, message) => console.log(message);
    const logged = new Node({ ...options, bootstrap: false, logger: { info: note, warn: note, error: note } });
    const silent = new Node(options);
    logged.on('waiting', () => {});
    silent.replayed()
      .then(() => new Promise((resolve) => logged.onceLoaded(resolve)))
      .then(() => silent.addLearner(logged.address))
      .then(() => logged.replayed())
      .then(() => Promise.all([logged.stop(), silent.stop()]));`;
  const lines = require('node:child_process').execFileSync(process.execPath, ['-e', program], { encoding: 'utf8' });
  for (const line of ['leader changed', 'state changed', 'peer connected']) assert.ok(lines.includes(line), lines);
});

test('a logger like winston gets the message first', async (t) => {
  const messages = [];
  const note = (message) => messages.push(message);
  await single(t, { logger: { transports: [], info: note, warn: note, error: note } });
  await eventually(() => messages.includes('leader changed'));
});
