'use strict';

// Packs one tarball that holds a prebuilt addon for each of several platforms, and needs no build script.
// Usage: node scripts/assemble.js --to DIRECTORY --notices FILE [--private] PLATFORM=ADDON...

const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const { parseArgs } = require('node:util');

const manifest = require('../package.json');

const source = path.join(__dirname, '..');

/** @typedef {{ platform: string, built: string, name: string }} Addon */

/**
 * @param {string} argument
 * @returns {Addon}
 */
const parseAddon = (argument) => {
  const [, platform, built] = /^([a-z0-9-]+)=(.+)$/.exec(argument) ?? [];
  if (!built) throw new Error(`expected PLATFORM=ADDON, such as darwin-arm64=skiff.node, but found ${argument}`);
  return { platform, built, name: `skiff.${platform}.node` };
};

/**
 * @param {Addon[]} addons
 * @returns {string} The code that replaces lib/binary.js.
 */
const loader = (addons) => {
  const entries = addons.map(({ platform, name }) => `  '${platform}': () => require('../${name}'),\n`);
  return `'use strict';\n\nmodule.exports = require('./platform').selectAddon({\n${entries.join('')}});\n`;
};

/**
 * Writes the package's files to the directory `stage`.
 * @param {string} stage
 * @param {{ addons: Addon[], notices: string, isPrivate: boolean | undefined }} contents
 */
const layOut = (stage, { addons, notices, isPrivate }) => {
  /** @type {Record<string, string>} The files that come from outside the package's directory. */
  const origins = {
    'LICENSE-APACHE': path.join(source, '../../LICENSE-APACHE'),
    'LICENSE-MIT': path.join(source, '../../LICENSE-MIT'),
    'THIRD-PARTY-NOTICES.txt': notices,
  };
  const files = manifest.files.filter((name) => name !== 'skiff.node');
  for (const { name, built } of addons) {
    files.push(name);
    origins[name] = built;
  }
  for (const name of [...files, 'README.md']) {
    fs.cpSync(origins[name] ?? path.join(source, name), path.join(stage, name), { recursive: true, dereference: true });
  }
  fs.writeFileSync(path.join(stage, 'lib/binary.js'), loader(addons));
  // The manifest names no `os` or `cpu`, so that one lock file serves every platform.
  const packed = { ...manifest, files, private: isPrivate, scripts: undefined, devDependencies: undefined };
  fs.writeFileSync(path.join(stage, 'package.json'), JSON.stringify(packed, null, 2));
};

const { values, positionals } = parseArgs({
  options: { to: { type: 'string' }, notices: { type: 'string' }, private: { type: 'boolean' } },
  allowPositionals: true,
});
if (!values.to || !values.notices || positionals.length === 0) throw new Error('give --to, --notices and at least one addon');

const stage = fs.mkdtempSync(path.join(os.tmpdir(), 'skiff-raft-'));
try {
  layOut(stage, { addons: positionals.map(parseAddon), notices: values.notices, isPrivate: values.private });
  execFileSync('npm', ['pack', '--loglevel', 'warn', '--pack-destination', path.resolve(values.to)], { cwd: stage, stdio: 'inherit' });
} finally {
  fs.rmSync(stage, { recursive: true });
}
