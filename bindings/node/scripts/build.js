'use strict';

// Builds the addon with cargo and puts it beside the JavaScript that loads it. SKIFF_PROFILE=dev is quicker to build
// and slower to run.

const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');

const { platformName } = require('../lib/platform');
const notices = require('./notices');

const root = path.resolve(__dirname, '../../..');
const target = path.join(__dirname, '..', 'skiff.node');

const cargo = (args, options) => execFileSync('cargo', args, { cwd: root, maxBuffer: 1 << 28, ...options });

try {
  cargo(['--version']);
} catch (error) {
  console.error(`cannot run cargo (${error.message}): install Rust to build skiff-raft, or install a packed tarball`);
  process.exit(1);
}

// With musl, Rust links statically by default, and then builds no shared library.
if (platformName().endsWith('-musl')) process.env.RUSTFLAGS = `${process.env.RUSTFLAGS ?? ''} -C target-feature=-crt-static`;

const profile = process.env.SKIFF_PROFILE || 'release';
// With skiff-features, a debug build reuses the libraries of `cargo test`.
const packages = ['--package', 'skiff-node', ...(profile === 'dev' ? ['--package', 'skiff-features'] : [])];
const strip = ['--config', `profile.${profile}.package.skiff-node.strip=true`];
const build = ['build', '--locked', '--profile', profile, ...packages, ...strip, '--message-format', 'json-render-diagnostics'];
const messages = cargo(build, { stdio: ['ignore', 'pipe', 'inherit'] });
const artifact = messages
  .toString()
  .trim()
  .split('\n')
  .map((line) => JSON.parse(line))
  .find((message) => message.reason === 'compiler-artifact' && message.target.name === 'skiff_node');

// Not over the old one: a process that runs it would crash.
fs.copyFileSync(artifact.filenames[0], `${target}.new`);
fs.renameSync(`${target}.new`, target);
fs.writeFileSync(path.join(__dirname, '..', 'THIRD-PARTY-NOTICES.txt'), notices('skiff-node'));
console.error(`built ${path.relative(process.cwd(), target)}`);
