'use strict';

// Selects the addon for this process. Platforms have the names that napi-rs gives them, such as `linux-arm64-musl`.

const fs = require('node:fs');

/** @returns {string} The list of the files that this process has loaded; empty if it cannot be read. */
const memoryMap = () => {
  // Deno would prompt the user for full access.
  if (process.versions.deno) return '';
  try {
    return fs.readFileSync('/proc/self/maps', 'latin1');
  } catch {
    return '';
  }
};

/**
 * The C library of this process, which need not be that of the distribution.
 * @returns {'gnu' | 'musl'}
 */
const cLibrary = () => {
  const map = memoryMap();
  if (/\/ld-musl-[^/\n]*$|-musl\/libc\.so/m.test(map)) return 'musl';
  if (/\/libc(\.so\.6|-2\.\d+\.so)/.test(map)) return 'gnu';
  // This comes last, because a report waits for all worker threads and resolves the addresses of all sockets.
  const { header } = /** @type {{ header: { glibcVersionRuntime?: string } }} */ (process.report.getReport());
  return header.glibcVersionRuntime ? 'gnu' : 'musl';
};

/** @returns {string} */
const platformName = () => {
  const name = `${process.platform}-${process.arch}`;
  if (process.platform === 'linux') return `${name}-${cLibrary()}`;
  return process.platform === 'win32' ? `${name}-msvc` : name;
};

/**
 * @param {Record<string, () => unknown>} loaders By platform.
 * @returns {unknown} The addon's exports.
 */
const selectAddon = (loaders) => {
  const name = platformName();
  if (name in loaders) return loaders[name]();
  const problem = `the package has no addon for ${name}, only for ${Object.keys(loaders).join(', ')}`;
  throw Object.assign(new Error(problem), { code: 'EPLATFORM' });
};

module.exports = { platformName, selectAddon };
