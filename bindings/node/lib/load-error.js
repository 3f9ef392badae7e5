'use strict';

/** @param {Error & { code?: string }} error The loader's error. */
const remedyFor = ({ name, code }) => {
  if (name === 'NotCapable') return 'start Deno with --allow-ffi --allow-read --allow-sys';
  if (code === 'ERR_DLOPEN_DISABLED') return 'start Node.js with --allow-addons if it has --permission, and without --no-addons';
  if (code === 'ERR_ACCESS_DENIED') return 'start Node.js with --allow-addons, and with --allow-fs-read for that file';
  if (code === 'EPLATFORM') return 'build the package from source with Rust, as its README describes under "Installation"';
  return (
    `reinstall the package from a tarball with an addon for ${process.platform}-${process.arch} and this system's C library, ` +
    'or build it from source with Rust. For an installation from git, allow the build script, as the README describes ' +
    'under "Installation". If the program is bundled, the bundler must copy the .node files.'
  );
};

/**
 * Explains why the addon did not load.
 * @param {Error & { code?: string }} cause
 */
const loadError = (cause) => {
  const [reason] = cause.message.split('\nRequire stack:');
  return new Error(`skiff-raft cannot load its addon (${reason}): ${remedyFor(cause)}`, { cause });
};

module.exports = loadError;
