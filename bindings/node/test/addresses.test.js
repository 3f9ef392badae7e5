'use strict';

const assert = require('node:assert');
const { test } = require('node:test');

const Node = require('..');
const { ready, single } = require('./support/native');
const { start } = require('./support/nodes');

const listen = '127.0.0.1:0';

test('an invalid address throws at once, with its option and cause', async (t) => {
  for (const [options, message] of [
    [{ listen: '127.0.0.1' }, /^options\.listen: .*port is missing/],
    [{ listen, advertise: '0.0.0.0:7001' }, /^options\.advertise: .*wildcard/],
    [{ listen, peers: ['tcp://127.0.0.1:7001'] }, /^options\.peers: .*not a URL/],
    [{ listen, peers: [' ', ','] }, /empty/],
    [{ listen, peers: ['::1:7001'] }, /brackets/],
  ]) {
    assert.throws(() => start(t, options), { name: 'TypeError', code: 'EOPTIONS', message });
  }
  const node = await single(t);
  assert.throws(() => node.join('127.0.0.1:70001'), { code: 'EOPTIONS', message: /^join: .*65535/ });
  assert.deepStrictEqual(node.peers, []);
});

test('whitespace and repetitions are dropped', async (t) => {
  const a = await ready(t, { listen: ` ${listen}\r`, bootstrap: true, admission: 'open' });
  const b = await ready(t, { listen, peers: [` ${a.address}, ${a.address}\r\n`] });
  assert.deepStrictEqual(b.peers.map(({ id }) => id), [a.address]);
});

test('a custom transport gets its addresses unchanged', async () => {
  const dialled = await new Promise((resolve) => {
    const connect = (peer) => {
      setImmediate(() => node.stop(() => resolve(peer)));
      return { invoke() {}, listen() {} };
    };
    const node = Node({ transport: { connect }, peers: [' ws://b/raft'] });
  });
  assert.strictEqual(dialled, ' ws://b/raft');
});
