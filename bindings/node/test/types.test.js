'use strict';

const assert = require('node:assert');
const { execFile } = require('node:child_process');
const { test } = require('node:test');

// With all libraries checked: `skipLibCheck` would skip the types of this package as well.
test('the types are those of the package', (t, done) => {
  const options = '--noEmit --strict --skipDefaultLibCheck --lib es2022,esnext.disposable,dom --module node16 --types node'.split(' ');
  const compiler = require.resolve('typescript/bin/tsc');
  execFile(process.execPath, [compiler, ...options, `${__dirname}/types.ts`], (error, stdout) => {
    assert.strictEqual(stdout, '');
    done(error);
  });
});
