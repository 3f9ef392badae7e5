'use strict';

const assert = require('node:assert');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');

const Node = require('..');
const { explain } = require('../lib/explain');
const { directory, eventually, single, warningsOf } = require('./support/native');
const { heard, start } = require('./support/nodes');
const addresses = require('./support/ports');

const NOT_JAVASCRIPT = /`--|\.await|\(\.\.\)|\.insecure\(|forbid_bootstrap|skiff recover/;

const names = (code, remedy) => (error) => {
  assert.strictEqual(error.code, code);
  assert.match(error.message, remedy);
  assert.doesNotMatch(error.message, NOT_JAVASCRIPT);
  return true;
};
const starting = (t, options) => start(t, { bootstrap: true, ...options }).on('error', () => {}).ready();

test('a refused listen address names the options that allow it', async (t) => {
  // The node refuses both before it opens a socket.
  await assert.rejects(starting(t, { listen: '0.0.0.0:0' }), names('ETRANSPORT', /0\.0\.0\.0:0.*option tls.*insecure: true/));
  await assert.rejects(starting(t, { listen: '0.0.0.0:0', insecure: true }), names('ETRANSPORT', /option advertise/));
});

test('a directory that this process uses names node.stop()', async (t) => {
  const dataDir = directory();
  await single(t, { dataDir });
  await assert.rejects(starting(t, { dataDir }), names('ESTORE', /await node\.stop\(\)/));
  await assert.rejects(Node.recover(dataDir), names('ERECOVER', /await node\.stop\(\)/));
});

test('contradicting options are named as in JavaScript', (t) => {
  const refuses = (options, remedy) => assert.throws(() => start(t, { listen: '127.0.0.1:0', ...options }), names('EOPTIONS', remedy));
  refuses({ bootstrap: true, forbidBootstrap: true }, /options\.bootstrap and options\.forbidBootstrap/);
  refuses({ minElectionTimeout: 400 }, /300ms.*400ms.*raise options\.maxElectionTimeout/);
  refuses({ heartbeatInterval: 200 }, /150ms.*200ms.*lower options\.heartbeatInterval/);
});

test('an entry that stops the node names Node.recover', async (t) => {
  const node = await single(t, { apply: () => {} });
  t.mock.method(node.engine.machine, 'apply', () => Promise.reject(new Error('broken')));
  const failed = new Promise((resolve) => node.on('error', (error) => error.code === 'ESTOPPED' && resolve(error)));
  node.command(1, () => {});
  names('ESTOPPED', /broken.*Node\.recover\(dataDir, \{ skip: \[\d+\] \}\)/)(await failed);
});

test('peers without listen or transport names that mistake', async (t) => {
  const warnings = warningsOf(t, 'EOPTIONS');
  const peers = await addresses(2);
  assert.throws(() => start(t, { peers }), names('EOPTIONS', /options\.peers needs options\.listen or options\.transport/));
  const node = start(t, { peers, dataDir: directory(), listen: undefined });
  assert.match(warnings().join(), /options\.listen is not set/);
  assert.match((await heard(node, 'waiting'))[0], /options\.listen is not set/);
  assert.match((await node.status()).waiting_for[0], /options\.listen is not set/);
  await assert.rejects(node.ready({ timeout: 1 }), names('ETIMEOUT', /options\.listen is not set/));
});

test('a node that waits for an invitation names addVoter, on both sides', async (t) => {
  const leader = await single(t, { admission: 'invitation' });
  const pending = heard(leader, 'admission pending');
  const node = start(t, { listen: '127.0.0.1:0', peers: [leader.address] }).on('waiting', () => {});
  const [{ reason, address }] = await pending;
  const remedy = `call addVoter("${address}") on a member`;
  assert.ok(reason.endsWith(remedy), reason);
  await eventually(async () => (await node.status()).waiting_for.join().includes(remedy));
});

test('a node that may not bootstrap names the option, also to a client', async (t) => {
  const node = start(t, { listen: '127.0.0.1:0', forbidBootstrap: true }).on('waiting', () => {});
  await eventually(() => node.address);
  const client = new Node.Client({ peers: [node.address], commandTimeout: 60_000 });
  t.after(() => client.close());
  await eventually(async () => (await node.status()).waiting_for.join().includes('forbidden'));
  for (const status of [await node.status(), await client.status(node.address)]) {
    assert.match(status.waiting_for.join(), /addVoter\(address\).*option forbidBootstrap/);
  }
});

/** The string literals of the crates whose messages reach JavaScript. */
function* libraryMessages() {
  for (const crate of ['raft', 'replica', 'storage', 'tcp', 'transport', 'wal']) {
    const root = path.join(__dirname, `../../../crates/skiff-${crate}/src`);
    for (const file of fs.readdirSync(root, { recursive: true })) {
      // The package has no hosts of groups, and none of the library's logs or metrics.
      if (!file.endsWith('.rs') || /tests|conformance|compat|host|moves|journal|telemetry|metrics/.test(file)) continue;
      const [source] = fs.readFileSync(path.join(root, file), 'utf8').split('mod tests {');
      const code = source.replace(/^\s*\/\/.*|'"'/gm, '');
      for (const [, text] of code.matchAll(/"((?:[^"\\]|\\.)*)"/gs)) yield text.replace(/\\\n\s*/g, '');
    }
  }
}

test('every flag and command in a message of the library is restated, unless JavaScript has no equivalent', () => {
  const programOnly = /`skiff (cert|doctor|hold move|log verify)[^`]*`|--clear-superseded-mark in `skiff recover --help`| --group \{group\}|--peer-skip-client-san-verification/g;
  // The addon replaces these by their type, as the tests above and those of TLS check.
  const replacedByAddon = /`--insecure`|`--advertise`/;
  const namesProgram = (text) => /[ `(]--[a-z]|`skiff /.test(text.replace(programOnly, ''));
  const messages = [...libraryMessages()].filter((text) => namesProgram(text) && !replacedByAddon.test(text));
  assert.ok(messages.length > 0);
  assert.deepStrictEqual(messages.map(explain).filter(namesProgram), []);
});
