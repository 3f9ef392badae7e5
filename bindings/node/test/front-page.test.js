'use strict';

// Runs the Node.js program of the repository's README, with free ports in place of its own.

const assert = require('node:assert');
const { spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');

const { directory } = require('./support/native');
const addresses = require('./support/ports');

const root = path.join(__dirname, '..');

test('the program on the front page counts on three nodes', async (t) => {
  const readme = fs.readFileSync(path.join(root, '../../README.md'), 'utf8');
  const [, program] = readme.match(/^```js\n(.*?)^```/ms);
  const peers = await addresses(3);
  const cwd = directory();
  fs.mkdirSync(path.join(cwd, 'node_modules'));
  fs.symlinkSync(root, path.join(cwd, 'node_modules/skiff-raft'), 'junction');
  const withFreePorts = program.replace(/127\.0\.0\.1:700(\d)/g, (_, number) => peers[number - 1]);
  fs.writeFileSync(path.join(cwd, 'counter.mjs'), withFreePorts);

  const firstLineOf = async (address) => {
    const child = spawn(process.execPath, ['counter.mjs', address], { cwd, stdio: ['ignore', 'pipe', 'inherit'] });
    t.after(() => child.kill('SIGKILL'));
    const [output] = await Promise.race([once(child.stdout, 'data'), once(child, 'close')]);
    return String(output);
  };
  const lines = await Promise.all(peers.map(firstLineOf));
  assert.deepStrictEqual(lines.sort(), ['agreed: 1\n', 'agreed: 2\n', 'agreed: 3\n']);
});
