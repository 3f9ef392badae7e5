'use strict';

const assert = require('node:assert');
const { execFile, spawnSync } = require('node:child_process');
const { test } = require('node:test');
const { promisify } = require('node:util');

const { directory } = require('./support/native');

/**
 * The arguments of `unshare` for a command that alone sees a small volume.
 * @param {string} volume
 * @param {string[]} command
 */
const withVolume = (volume, command) => {
  const script = 'mount -t tmpfs -o size=96m tmpfs "$0" && exec "$@"';
  return ['--user', '--map-root-user', '--mount', 'sh', '-c', script, volume, ...command];
};

const skip = spawnSync('unshare', withVolume(directory(), ['true'])).status !== 0 && 'needs a mount namespace';

/** @param {{ free: number, isTemporaryFull?: boolean }} setup */
const backUp = async ({ free, isTemporaryFull }) => {
  const volume = directory();
  const command = [process.execPath, require.resolve('./support/full-volume'), volume, String(free), directory()];
  const env = { ...process.env, TMPDIR: isTemporaryFull ? volume : directory() };
  const { stdout } = await promisify(execFile)('unshare', withVolume(volume, command), { env });
  return stdout.trim();
};

// With 5.5 MB, the spool file is created and written before the volume is full.
for (const free of [0, 5_500_000]) {
  test(`a backup in parts succeeds with ${free} bytes free in the data directory`, { skip }, async () => {
    assert.strictEqual(await backUp({ free }), '70 parts, 70 intact');
  });
}

test('a spool that fits nowhere names both directories', { skip }, async () => {
  assert.match(await backUp({ free: 0, isTemporaryFull: true }), /spool file.*in options\.dataDir: .*; in \//);
});
