'use strict';

const assert = require('node:assert');
const { execFile } = require('node:child_process');
const { test } = require('node:test');
const { promisify } = require('node:util');

test('every optional input accepts undefined under exactOptionalPropertyTypes', async () => {
  const flags = '--noEmit --strict --exactOptionalPropertyTypes --skipLibCheck --lib es2022 --module node16 --types node';
  const args = [require.resolve('typescript/bin/tsc'), ...flags.split(' '), `${__dirname}/optional-inputs.ts`];
  const { stdout } = await promisify(execFile)(process.execPath, args).catch((error) => error);
  assert.strictEqual(stdout, '');
});
