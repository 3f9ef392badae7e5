'use strict';

const assert = require('node:assert');
const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const { test } = require('node:test');

const esbuild = require('esbuild');

const PROGRAM = `
  const node = new Node({ listen: '127.0.0.1:0', dataDir: 'data', bootstrap: true, apply: (number) => number * 2 });
  node.ready().then(() => node.command(21)).then(console.log).then(() => node.stop());
`;
const ENTRIES = {
  'main.cjs': `const { Node } = require('skiff-raft');${PROGRAM}`,
  'main.mjs': `import { Node } from 'skiff-raft';${PROGRAM}`,
};

test('what npm packs runs in an empty folder, and says what is missing if it cannot', async (t) => {
  const cwd = fs.mkdtempSync(path.join(os.tmpdir(), 'skiff-raft-'));
  t.after(() => fs.rmSync(cwd, { recursive: true }));
  const run = (program, args, options) => execFileSync(program, args, { cwd, encoding: 'utf8', stdio: 'pipe', ...options });
  const packed = run('npm', ['pack', '--silent', '--pack-destination', cwd], { cwd: path.join(__dirname, '..') });
  run('npm', ['install', '--offline', '--no-audit', '--no-fund', `./${packed.trim().split('\n').at(-1)}`]);
  for (const [name, code] of Object.entries(ENTRIES)) fs.writeFileSync(path.join(cwd, name), code);
  assert.strictEqual(run(process.execPath, ['main.cjs']), '42\n');

  const installed = path.join(cwd, 'node_modules/skiff-raft');
  const binary = path.join(installed, 'skiff.node');
  const assertLoadError = () => {
    const program = `try { require('skiff-raft') } catch (e) { console.log(JSON.stringify([e.message, e.cause.message])) }`;
    const [message, reason] = JSON.parse(run(process.execPath, ['-e', program]));
    assert.match(message, /cannot load its addon.*skiff\.node/);
    assert(message.includes(reason.split('\n')[0]), message);
    assert.match(message, /reinstall.*C library.*bundler/);
    assert.doesNotMatch(message, /install skiff-raft-/);
  };

  await t.test('it is one package, for this platform only', () => {
    const manifest = JSON.parse(fs.readFileSync(path.join(installed, 'package.json')));
    assert.deepStrictEqual(Object.keys(manifest).filter((key) => /dependencies/i.test(key)), ['devDependencies']);
    assert.deepStrictEqual([manifest.os, manifest.cpu], [[process.platform], [process.arch]]);
    if (process.platform === 'linux') assert.match(manifest.libc.join(), /^(glibc|musl)$/);
  });

  await t.test('loading makes no diagnostic report, which would wait for worker threads', () => {
    run(process.execPath, ['-e', `process.report.getReport = () => process.exit(1); require('skiff-raft')`]);
  });

  for (const entry of Object.keys(ENTRIES)) {
    await t.test(`an esbuild bundle of ${entry} runs without node_modules`, (t) => {
      const out = fs.mkdtempSync(path.join(os.tmpdir(), 'skiff-raft-'));
      t.after(() => fs.rmSync(out, { recursive: true }));
      esbuild.buildSync({ entryPoints: [path.join(cwd, entry)], outdir: out, bundle: true, platform: 'node', loader: { '.node': 'copy' } });
      assert.strictEqual(run(process.execPath, ['main.js'], { cwd: out }), '42\n');
    });
  }

  await t.test('a corrupt binary', () => {
    fs.writeFileSync(binary, 'not a shared library');
    assertLoadError();
  });

  await t.test('a missing binary', () => {
    fs.rmSync(binary);
    assertLoadError();
  });
});
