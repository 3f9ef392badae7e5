'use strict';

const assert = require('node:assert');
const { execFileSync, spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const { test } = require('node:test');

const { directory } = require('./support/native');
const { until } = require('./support/nodes');
const addresses = require('./support/ports');

const run = (name) => execFileSync(process.execPath, [require.resolve(`../examples/${name}`)], { encoding: 'utf8' });

test('the first example of the README runs as it stands', () => {
  const [, example] = fs.readFileSync(require.resolve('../README.md'), 'utf8').split(/```(?:js\n)?/);
  assert(fs.readFileSync(require.resolve('../examples/readme'), 'utf8').includes(example));
  assert.strictEqual(run('readme'), 'cluster agreed on this command\n');
});

test('three nodes in one process agree', () => {
  assert.match(run('three-nodes'), /^the cluster agreed, says [abc]\n$/);
});

test('the ledger applies each payment once across kill -9', async (t) => {
  const cwd = directory();
  const all = await addresses(6);
  const [peers, urls] = [all.slice(0, 3), all.slice(3).map((address) => new URL(`http://${address}/ann`))];
  const launch = (at) => {
    const args = [require.resolve('../examples/ledger'), peers[at], urls[at].port, peers.join()];
    const child = spawn(process.execPath, args, { cwd, stdio: 'ignore' });
    t.after(() => child.kill('SIGKILL'));
    return child;
  };
  const balanceAt = (at) => until(() => fetch(urls[at]).then((response) => response.ok && response.text(), () => false));
  const children = [0, 1, 2].map(launch);

  // A payment that fails, as during an election, may have been applied.
  let acknowledged = 0;
  let sent = 0;
  for (const at of [0, 1, 2]) {
    await until(async () => {
      await balanceAt(at);
      sent++;
      return (await fetch(urls[at], { method: 'POST', body: '1' })).ok;
    });
    acknowledged++;
    children[at].kill('SIGKILL');
    await once(children[at], 'close');
    children[at] = launch(at);
  }
  const balances = await Promise.all([0, 1, 2].map(balanceAt));
  assert.deepStrictEqual(balances, Array(3).fill(balances[0]));
  assert(acknowledged <= Number(balances[0]) && Number(balances[0]) <= sent, `${balances[0]} after ${sent} payments`);
  assert.strictEqual((await fetch(urls[0], { method: 'POST', body: 'x' })).status, 400);
});
