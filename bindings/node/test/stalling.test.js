'use strict';

const assert = require('node:assert');
const { test } = require('node:test');

const Node = require('..');
const { eventually, trio, warningsOf } = require('./support/native');
const { until } = require('./support/nodes');

test('a leader whose apply does not settle transfers leadership, and says why', async (t) => {
  const warnings = warningsOf(t, 'ESTALLED');
  const ids = ['a', 'b', 'c'];
  let stuck, resume;
  const resumed = new Promise((resolve) => (resume = resolve));
  const apply = (at) => (command) => (ids[at] === stuck ? resumed.then(() => command) : command);
  const nodes = await trio(t, (at) => ({ stallTimeout: 200, apply: apply(at) }));
  try {
    const leader = await until(() => nodes.find(({ state }) => state.name === 'leader'));
    stuck = leader.id;
    const pending = leader.command(1);
    const next = await until(() => nodes.find((node) => node !== leader && node.state.name === 'leader'));
    assert.strictEqual(await next.command(2), 2);
    assert((await leader.status()).stalled_ms >= 200);
    assert.match(warnings().join(), /no progress after index \d+/);
    resume();
    assert.strictEqual(await pending, 1);
    await eventually(async () => (await leader.status()).stalled_ms === null);
  } finally {
    resume();
  }
});

test('an invalid stallTimeout is refused', () => {
  for (const stallTimeout of [-1, '5s', NaN]) {
    assert.throws(() => new Node({ listen: '127.0.0.1:0', stallTimeout }), /options\.stallTimeout must be/);
  }
});
