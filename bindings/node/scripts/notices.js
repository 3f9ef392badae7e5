'use strict';

// Collects the licence texts of the crates that a binary is linked from.
// Usage: node scripts/notices.js CARGO_PACKAGE [RUST_TARGET...]

const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');

/**
 * @typedef {object} Crate
 * @property {string} name
 * @property {string} version
 * @property {string} license
 * @property {string[]} authors
 * @property {string | null} repository
 * @property {string | null} source Null for the crates of this workspace.
 * @property {string} manifest_path
 */

/**
 * @param {string[]} args
 * @returns {string}
 */
const cargo = (args) => execFileSync('cargo', args, { cwd: __dirname, encoding: 'utf8', maxBuffer: 1 << 28 });

/**
 * @param {Crate} crate
 * @returns {string}
 */
const notice = ({ name, version, license, authors, repository, manifest_path: manifest }) => {
  const directory = path.dirname(manifest);
  const texts = fs
    .readdirSync(directory, { withFileTypes: true })
    .filter((file) => file.isFile() && /^(licen[cs]e|copying|copyright|notice)/i.test(file.name))
    .map((file) => fs.readFileSync(path.join(directory, file.name), 'utf8'));
  // Some crates are published without their licence file.
  if (texts.length === 0) {
    if (!license.includes('MIT')) throw new Error(`${name} has no licence file: add the text of ${license} to this script`);
    const mit = fs.readFileSync(path.join(__dirname, '../../../LICENSE-MIT'), 'utf8');
    texts.push(mit.replace('The Skiff authors', `The ${name} authors`));
  }
  const head = [`=== ${name} ${version} (${license})`];
  if (authors.length > 0) head.push(`Authors: ${authors.join(', ')}`);
  if (repository) head.push(`Source code: ${repository}`);
  return [head.join('\n'), ...texts].join('\n\n');
};

/**
 * @param {string} cargoPackage
 * @param {string[]} [targets] The default is the current platform.
 * @returns {string} The notices for the builds of this package for these Rust targets.
 */
const notices = (cargoPackage, targets = []) => {
  const triples = targets.length > 0 ? targets : [execFileSync('rustc', ['--print', 'host-tuple'], { encoding: 'utf8' }).trim()];
  const selection = ['--package', cargoPackage, ...triples.map((triple) => `--target=${triple}`)];
  const tree = cargo(['tree', '--locked', ...selection, '--edges', 'normal,no-proc-macro', '--prefix', 'none']);
  const linked = new Set(tree.split('\n').map((line) => line.split(' ', 2).join(' ')));
  const filters = triples.map((triple) => `--filter-platform=${triple}`);
  /** @type {{ packages: Crate[] }} */
  const { packages } = JSON.parse(cargo(['metadata', '--locked', '--format-version', '1', ...filters]));
  const crates = packages.filter(({ name, version, source }) => source && linked.has(`${name} v${version}`));
  return ['This binary contains the following Rust crates, unmodified.', ...crates.map(notice)].join('\n\n');
};

module.exports = notices;
if (require.main === module) console.log(notices(process.argv[2] ?? 'skiff-node', process.argv.slice(3)));
