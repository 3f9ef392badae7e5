'use strict';

const assert = require('node:assert');
const { test } = require('node:test');

const Node = require('..');
const { directory, single, warningsOf } = require('./support/native');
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
