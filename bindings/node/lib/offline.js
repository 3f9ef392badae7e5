'use strict';

// Operations on a data directory that no node is using.

const addon = require('./addon');
const { failure } = require('./failure');
const readOptions = require('./options');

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
    for (;;) {
      const jobs = JSON.parse(core.take() ?? '[]');
      if (jobs.length === 0) await new Promise((resolve) => (wake = () => resolve(undefined)));
      for (const job of jobs) {
        if (job.error) throw failure(job.error.message, job.error.code);
        if (job.do === 'settle') return job.result;
      }
    }
  } finally {
    core.close();
  }
};

/**
 * The address to store in the membership; empty if the node will not listen.
 * @param {{ listen?: string, advertise?: string }} options
 */
const addressOf = ({ listen, advertise }) => {
  const address = advertise ?? listen ?? '';
  const isValid = /^[^/@]+:\d+$/.test(address) && URL.canParse(`tcp://${address}`);
  if (address === '' || isValid) return address;
  const message = `options.${advertise ? 'advertise' : 'listen'} must be HOST:PORT, not '${address}'`;
  throw Object.assign(new TypeError(message), { code: 'EOPTIONS' });
};

/**
 * Creates the data directory of the only member of a new cluster instance from a backup.
 * @param {string} file
 * @param {object} given The options that the node will start with.
 */
const restore = async (file, given) => {
  check('the backup file', 'string', file);
  /** @type {any} */
  const options = readOptions(given);
  const member = {
    dataDir: check('options.dataDir', 'string', options.dataDir),
    id: options.id ?? check('what options.uuid returns', 'string', options.uuid()),
    address: addressOf(options),
    cluster: options.cluster ?? undefined,
  };
  return run((core) => core.restore(file, member));
};

module.exports = { restore };
