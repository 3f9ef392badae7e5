'use strict';

// Operations on a data directory that no node is using.

const addon = require('./addon');
const { addressOptions } = require('./addresses');
const { showCallers } = require('./callers');
const { explain } = require('./explain');
const { failure } = require('./failure');
const readOptions = require('./options');
const toPath = require('./paths');
const { Tls, hasTls } = require('./tls');

const { check } = readOptions;

/**
 * @param {(core: any) => void} start
 * @returns {Promise<any>}
 */
const run = async (start) => {
  let wake = () => {};
  const core = new addon.Offline(() => wake());
  try {
    start(core);
    await new Promise((resolve) => (wake = () => resolve(undefined)));
    const [{ error, result }] = JSON.parse(core.take());
    if (error) throw failure(explain(error.message), error.code);
    return result;
  } finally {
    core.close();
  }
};

/**
 * Creates the data directory of the only member of a new cluster instance from a backup.
 * @param {string | URL} file
 * @param {object} given The options that the node will start with.
 */
const restore = async (file, given) => {
  const path = check('the backup file', 'string', toPath('the backup file', file));
  /** @type {any} */
  const options = readOptions(given);
  const { listen, advertise } = addressOptions(options);
  // The certificate supplies the defaults for `id` and `cluster`.
  if (hasTls(options)) new Tls(options);
  const member = {
    dataDir: check('options.dataDir', 'string', options.dataDir),
    id: options.id ?? check('the result of options.uuid', 'string', options.uuid()),
    address: advertise ?? listen ?? '',
    cluster: options.cluster ?? undefined,
  };
  return run((core) => core.restore(path, member));
};

/**
 * Makes a stopped node the only member of a new cluster instance.
 * @param {string | URL} dataDir
 * @param {{ dryRun?: boolean, force?: boolean, tls?: unknown, skip?: number[], id?: string, cluster?: string } | null} [given]
 */
const recover = async (dataDir, given) => {
  const path = check('the data directory', 'string', toPath('the data directory', dataDir));
  const { dryRun, force, tls, skip, id, cluster, ...rest } = check('options', 'object', given ?? {});
  // A misspelt `dryRun` must not start a recovery.
  const [unknown] = Object.keys(rest);
  if (unknown) throw new TypeError(`options.${unknown} is unknown: use dryRun, force, tls, skip, id or cluster`);
  const options = {
    dryRun: check('options.dryRun', 'boolean', dryRun ?? false),
    force: check('options.force', 'boolean', force ?? false),
    skip: [skip ?? []].flat().map((index) => check('each index in options.skip', 'whole number above zero', index)),
    id: id ? check('options.id', 'string', id) : undefined,
    cluster: cluster ? check('options.cluster', 'string', cluster) : undefined,
  };
  const credentials = hasTls({ tls }) ? new Tls({ tls }, { isClient: true }).credentials : undefined;
  return run((core) => core.recover(path, options, credentials));
};

module.exports = { recover, restore };
showCallers(module.exports, ['recover', 'restore']);
