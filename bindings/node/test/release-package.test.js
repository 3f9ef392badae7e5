'use strict';

// The release package holds an addon for each platform. Here, those of the other platforms are dummies.

const assert = require('node:assert');
const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');

const esbuild = require('esbuild');

const { platformName } = require('../lib/platform');
const { directory } = require('./support/native');

const PLATFORMS = ['linux-x64-gnu', 'linux-x64-musl', 'linux-arm64-gnu', 'linux-arm64-musl', 'win32-x64-msvc', 'darwin-x64', 'darwin-arm64'];
const PROGRAM = `
  const node = require('skiff-raft')({ apply: (number) => number * 2 });
  node.ready().then(() => node.command(21)).then(console.log).then(() => node.stop());
`;

test('the release package', async (t) => {
  const cwd = directory();
  const run = (program, ...args) => execFileSync(program, args, { cwd, encoding: 'utf8', stdio: 'pipe' });
  fs.writeFileSync(path.join(cwd, 'package.json'), '{}');
  fs.writeFileSync(path.join(cwd, 'dummy'), 'not a shared library');
  fs.writeFileSync(path.join(cwd, 'main.js'), PROGRAM);
  const addons = PLATFORMS.map((name) => `${name}=dummy`);
  const tarball = run(process.execPath, require.resolve('../scripts/assemble'), '--to=.', '--notices=dummy', ...addons);
  run('npm', 'install', '--offline', '--ignore-scripts', '--no-audit', '--no-fund', `./${tarball.trim()}`);
  const installed = path.join(cwd, 'node_modules/skiff-raft');
  // Compressing the real addon would take seconds.
  fs.copyFileSync(require.resolve('../skiff.node'), path.join(installed, `skiff.${platformName()}.node`));

  /** Returns the error of a process that seems to run elsewhere, and in which no addon loads. */
  const errorOn = ({ platform, arch, map, glibc }) =>
    run(process.execPath, '-e', `
      Object.defineProperties(process, { platform: { value: '${platform}' }, arch: { value: '${arch}' } });
      const { readFileSync } = fs;
      fs.readFileSync = (file, ...rest) =>
        file === '/proc/self/maps' ? ${JSON.stringify(map)} ?? readFileSync('absent') : readFileSync(file, ...rest);
      process.report.getReport = () => ${Boolean(map)} ? process.exit(1) : { header: { glibcVersionRuntime: ${JSON.stringify(glibc)} } };
      process.dlopen = (_, file) => { throw new Error(file) };
      try { require('skiff-raft') } catch (error) { console.log(error.message) }
    `);

  await t.test('has no scripts, dependencies or limits on the platform, and runs', () => {
    const fields = Object.keys(JSON.parse(fs.readFileSync(path.join(installed, 'package.json'))));
    assert.deepStrictEqual(fields.filter((field) => /^(scripts|os|cpu|libc|private)$|dependencies/i.test(field)), []);
    assert.strictEqual(run(process.execPath, 'main.js'), '42\n');
  });

  await t.test('selects the addon by system, processor and C library', () => {
    const cases = [
      { platform: 'linux', arch: 'x64', map: '/lib/ld-musl-x86_64.so.1\n/lib/libc.so.6\n', expected: 'linux-x64-musl' },
      { platform: 'linux', arch: 'x64', map: '/opt/musl/node\n/usr/lib64/libc-2.17.so\n', expected: 'linux-x64-gnu' },
      { platform: 'linux', arch: 'arm64', glibc: '2.36', expected: 'linux-arm64-gnu' },
      { platform: 'linux', arch: 'arm64', expected: 'linux-arm64-musl' },
      { platform: 'win32', arch: 'x64', expected: 'win32-x64-msvc' },
      { platform: 'darwin', arch: 'arm64', expected: 'darwin-arm64' },
    ];
    for (const system of cases) assert.match(errorOn(system), new RegExp(`skiff\\.${system.expected}\\.node`));
  });

  await t.test('names the remedy on a platform without an addon', () => {
    assert.match(errorOn({ platform: 'freebsd', arch: 'x64' }), /no addon for freebsd-x64, only for linux-x64-gnu.*from source with Rust/);
  });

  await t.test('runs as a bundle', () => {
    const outdir = directory();
    esbuild.buildSync({ entryPoints: [path.join(cwd, 'main.js')], outdir, bundle: true, platform: 'node', loader: { '.node': 'copy' } });
    assert.strictEqual(run(process.execPath, path.join(outdir, 'main.js')), '42\n');
  });
});
