'use strict';

const { inspect } = require('node:util');

const addon = require('./addon');
const toPath = require('./paths');

const DEFAULTS = {
  uuid: addon.createId,
  heartbeatInterval: 50,
  minElectionTimeout: 150,
  maxElectionTimeout: 300,
  commandTimeout: 3000,
  callsAtOnce: 1,
};

// No timer of Node.js can wait longer: one that is told to rings at once.
const LONGEST = 2 ** 31 - 1;
const MILLISECONDS = 'number of milliseconds above zero';

const is = {
  string: (value) => typeof value === 'string' && value !== '',
  boolean: (value) => typeof value === 'boolean',
  'list of strings': (value) => Array.isArray(value) && value.every(is.string),
  function: (value) => typeof value === 'function',
  object: (value) => typeof value === 'object' || typeof value === 'function',
  [MILLISECONDS]: (value) => Number.isFinite(value) && value > 0,
  'number of milliseconds, or 0': (value) => Number.isFinite(value) && value >= 0,
  'whole number above zero': (value) => Number.isSafeInteger(value) && value > 0,
};

const KINDS = {
  id: 'string',
  cluster: 'string',
  transport: 'object',
  persistence: 'object',
  apply: 'function',
  snapshot: 'function',
  restore: 'function',
  listen: 'string',
  advertise: 'string',
  dataDir: 'string',
  peers: 'list of strings',
  insecure: 'boolean',
  bootstrap: 'boolean',
  forbidBootstrap: 'boolean',
  forwardCommands: 'boolean',
  uuid: 'function',
  heartbeatInterval: MILLISECONDS,
  minElectionTimeout: MILLISECONDS,
  maxElectionTimeout: MILLISECONDS,
  commandTimeout: MILLISECONDS,
  stallTimeout: 'number of milliseconds, or 0',
  callsAtOnce: 'whole number above zero',
  snapshotAfter: 'whole number above zero',
};

const invalid = (message, code = 'EOPTIONS') => Object.assign(new TypeError(message), { code });

const check = (name, kind, value) => {
  const article = kind === 'object' ? 'an' : 'a';
  const code = name.includes('options') ? 'EOPTIONS' : 'EINVAL';
  if (!is[kind](value)) throw invalid(`${name} must be ${article} ${kind}, not ${inspect(value, { depth: 0 })}`, code);
  return kind === MILLISECONDS ? Math.min(value, LONGEST) : value;
};

// The options with their defaults. What is `null` or `undefined` counts as left out.
module.exports = (given = {}) => {
  if (given !== null && typeof given !== 'object') throw invalid('options must be an object');
  const options = { ...given };
  if (options.dataDir) options.dataDir = toPath('options.dataDir', options.dataDir, 'EOPTIONS');
  for (const [name, value] of Object.entries(DEFAULTS)) options[name] ??= value;
  for (const [name, kind] of Object.entries(KINDS)) {
    if (options[name] != null) options[name] = check(`options.${name}`, kind, options[name]);
  }
  for (const own of ['listen', 'dataDir']) {
    for (const other of ['transport', 'persistence']) {
      if (options[own] && options[other]) throw invalid(`options.${own} and options.${other} cannot be used together`);
    }
  }
  const writesParts = typeof options.snapshotParts === 'function';
  if (options.snapshot ? !options.restore : options.restore && !writesParts) {
    throw invalid('options.snapshot and options.restore must be set together');
  }
  if (options.forbidBootstrap && !options.listen && !options.dataDir) {
    throw invalid('options.forbidBootstrap needs options.listen or options.dataDir');
  }
  if (options.snapshotAfter && !options.snapshot && !writesParts && !(options.locks === true && !options.apply)) {
    throw invalid('options.snapshotAfter needs options.snapshot');
  }
  if (options.persistence && options.apply) {
    throw invalid('options.apply cannot be used with options.persistence: apply commands in persistence.applyLog');
  }
  return options;
};

module.exports.NAMES = Object.keys(KINDS);
module.exports.check = check;
module.exports.MILLISECONDS = MILLISECONDS;
