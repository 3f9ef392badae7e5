'use strict';

// The examples in the documents are compiled as strict TypeScript, and the self-contained ones of the
// README are run unmodified.

const assert = require('node:assert');
const { execFile } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');
const { promisify } = require('node:util');

const { directory, single } = require('./support/native');

const root = path.join(__dirname, '..');
const read = (file) => fs.readFileSync(path.join(root, file), 'utf8');
const run = (...args) => promisify(execFile)(process.execPath, args);
const examplesOf = (file) => [...read(file).matchAll(/^```(?:js|ts)\n(.*?)^```/gms)].map(([, code]) => code);

// The names that the 2014 example, and the fragments in the reference, leave to the reader.
const PROVIDERS = `declare var transport: import('skiff-raft').Transport, persistence: import('skiff-raft').Persistence, peer: string;`;
const FRAGMENT = `import { Node } from 'skiff-raft';
  declare const node: Node, peers: string[], listen: string;
  declare const db: { run(command: unknown): Promise<void>; beginRead(): { checksum(): Promise<string>; close(): void } };
  declare const ca: string, newCa: string, cert: string, key: string, crl: string;
  declare const apply: () => void, snapshot: () => unknown, restore: () => void;`;

test('the examples compile under tsc --strict, and print what their comments say', async (t) => {
  const cwd = directory();
  fs.mkdirSync(path.join(cwd, 'node_modules'));
  fs.symlinkSync(root, path.join(cwd, 'node_modules/skiff-raft'), 'junction');
  fs.symlinkSync(path.join(root, 'node_modules/libsql'), path.join(cwd, 'node_modules/libsql'), 'junction');
  const node = await single(t);
  const events = [...read('../../crates/skiff-node/src/native/events.rs').matchAll(/\(\s*"([a-z ]+)",/g)].map(([, name]) => name);
  const files = {
    'providers.d.ts': PROVIDERS,
    // A missing or unknown key is a type error.
    'runtime.mts': `import type { Events, Status } from 'skiff-raft';
      export const status: Status = ${JSON.stringify(await node.status())};
      export const events: (keyof Events)[] = ${JSON.stringify(events)};`,
    'usage.mts': read('test/usage.mts'),
  };
  const examples = examplesOf('README.md');
  assert(examples.length >= 10 && events.length >= 30);
  examples.forEach((code, at) => (files[`readme${at}.${code.includes('require(') ? 'cjs' : 'mts'}`] = code));
  examplesOf('REFERENCE.md').forEach((code, at) => (files[`reference${at}.mts`] = `${FRAGMENT}\n{\n${code}}`));
  for (const [name, code] of Object.entries(files)) fs.writeFileSync(path.join(cwd, name), code);

  const flags = '--strict --module nodenext --target es2022 --allowJs --checkJs --skipLibCheck --types node'.split(' ');
  const paths = ['--typeRoots', path.join(root, 'node_modules/@types'), '--noEmit'];
  const sources = Object.keys(files).map((name) => path.join(cwd, name));
  const compiled = await run(require.resolve('typescript/bin/tsc'), ...flags, ...paths, ...sources).catch((error) => error);
  assert.strictEqual(compiled.stdout, '');

  const check = async (code, at) => {
    if (code.includes('require(')) return;
    const file = path.join(cwd, `readme${at}.mjs`);
    fs.writeFileSync(file, code);
    if (code.includes('127.0.0.1')) return void (await run('--check', file));
    const expected = [...code.matchAll(/console\.log\(.*\/\/ (.*)/g)].map(([, line]) => `${line}\n`).join('');
    assert.deepStrictEqual({ ...(await run(file)) }, { stdout: expected, stderr: '' });
  };
  await Promise.all(examples.map(check));
});
