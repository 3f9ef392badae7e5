'use strict';

// The options that select features, and unknown options. In built-in mode, an invalid value is an
// error. Otherwise it causes a warning and is ignored, because a program for the 2014 library may
// use the name for an option of its own.

const { inspect } = require('node:util');

const { isLogger, logLevelOf } = require('./observation');
const { VERSION_RANGE, isVersion } = require('./versions');

/**
 * @typedef {object} Features
 * @property {'json' | 'v8'} [encoding]
 * @property {() => unknown} [digest]
 * @property {boolean} [rejoin]
 * @property {boolean} [inMemory]
 * @property {'listed' | 'open' | 'invitation'} [admission]
 * @property {number} [version]
 * @property {(command: any) => unknown} [requiredVersion]
 * @property {boolean} [compareStates]
 * @property {() => unknown} [lastAppliedCommitIndex]
 * @property {() => any} [timer]
 * @property {(query: any) => unknown} [query]
 * @property {() => unknown} [snapshotParts]
 * @property {(parts: AsyncIterable<any>) => unknown} [restoreParts]
 * @property {boolean} [locks]
 * @property {boolean} [timers]
 * @property {boolean} [emits]
 * @property {boolean} [lastResort]
 * @property {number} [maxFeedHoldBytes]
 * @property {{ maxDrift: number }} [leaseReads]
 * @property {boolean} [learner]
 * @property {number} [priority]
 * @property {'repair' | 'refuse'} [onLostData]
 * @property {number} [maxCommandBytes]
 * @property {number} [maxQueueBytes]
 * @property {number} [sessionTimeout]
 * @property {number} [maxSessions]
 * @property {number} [maxSessionBytes]
 * @property {boolean} [exactlyOnce]
 * @property {number} [changeTimeout]
 * @property {object} [logger]
 * @property {boolean} [metrics]
 */

/** @typedef {[expected: string, accepts: (value: any) => boolean]} Kind */

/** @type {(value: unknown, min: number, max: number) => boolean} */
const isBetween = (value, min, max) => typeof value === 'number' && value >= min && value <= max;

/** @type {Kind} */
const FUNCTION = ['a function', (value) => typeof value === 'function'];
/** @type {Kind} */
const BOOLEAN = ['true or false', (value) => typeof value === 'boolean'];
/** @type {Kind} */
const BYTES = ['a whole number above zero', (value) => Number.isSafeInteger(value) && value > 0];
/** @type {Kind} */
const DURATION = ['a number of milliseconds from 1 to 86400000', (value) => isBetween(value, 1, 86_400_000)];

/** @type {Record<keyof Features, Kind>} */
const KINDS = {
  encoding: ["'json' or 'v8'", (value) => value === 'json' || value === 'v8'],
  digest: FUNCTION,
  rejoin: BOOLEAN,
  inMemory: BOOLEAN,
  admission: ["'listed', 'open' or 'invitation'", (value) => ['listed', 'open', 'invitation'].includes(value)],
  version: [VERSION_RANGE, isVersion],
  requiredVersion: FUNCTION,
  compareStates: BOOLEAN,
  lastAppliedCommitIndex: FUNCTION,
  timer: FUNCTION,
  query: FUNCTION,
  snapshotParts: FUNCTION,
  restoreParts: FUNCTION,
  locks: BOOLEAN,
  timers: BOOLEAN,
  emits: BOOLEAN,
  lastResort: BOOLEAN,
  maxFeedHoldBytes: BYTES,
  leaseReads: ['{ maxDrift }, with a number from 0 to 1', ({ maxDrift }) => isBetween(maxDrift, 0, 1)],
  learner: BOOLEAN,
  priority: ['a whole number from 0 to 4294967295', (value) => Number.isInteger(value) && value >= 0 && value < 2 ** 32],
  onLostData: ["'repair' or 'refuse'", (value) => value === 'repair' || value === 'refuse'],
  maxCommandBytes: BYTES,
  maxQueueBytes: BYTES,
  sessionTimeout: DURATION,
  maxSessions: BYTES,
  maxSessionBytes: BYTES,
  exactlyOnce: BOOLEAN,
  changeTimeout: DURATION,
  logger: ['an object with the methods info, warn and error, such as console', isLogger],
  metrics: BOOLEAN,
};

/** The features that also work on an in-memory node without peers. */
const STANDALONE = ['inMemory', 'timer', 'timers', 'emits', 'locks', 'leaseReads', 'version', 'requiredVersion'];

/** The features that every mode accepts. */
const ANY_MODE = ['encoding', 'digest'];

const OTHERS = ['tls', 'noopCommand'];

/**
 * The number of characters to insert, delete or replace to turn one name into the other.
 * @param {string} one
 * @param {string} other
 */
const distance = (one, other) => {
  let row = Array.from({ length: other.length + 1 }, (_, at) => at);
  for (const letter of one) {
    const next = [row[0] + 1];
    for (let at = 0; at < other.length; at++) {
      next.push(Math.min(next[at] + 1, row[at + 1] + 1, row[at] + Number(letter !== other[at])));
    }
    row = next;
  }
  return row[other.length];
};

/**
 * @param {string} name
 * @param {string[]} known
 */
const nearest = (name, known) => {
  const distances = known.map((option) => distance(name.slice(0, 64).toLowerCase(), option.toLowerCase()));
  return known[distances.indexOf(Math.min(...distances))];
};

/** @param {string} message */
const contradiction = (message) => Object.assign(new TypeError(message), { code: 'EOPTIONS' });

/**
 * A program that sets `requiredVersion` relies on it, so a mistake is an error and not a warning.
 * @param {{ version?: unknown, requiredVersion?: unknown }} options
 * @param {boolean} hasProviders
 */
const checkVersions = ({ version, requiredVersion }, hasProviders) => {
  if (requiredVersion === null || requiredVersion === undefined) return;
  if (typeof requiredVersion !== 'function') {
    // With neither of the right type, they may be a 2014 program's own options.
    if (!isVersion(version)) return;
    throw contradiction(`options.requiredVersion must be a function of the command, not ${inspect(requiredVersion, { depth: 0 })}`);
  }
  if (hasProviders) {
    throw contradiction('options.requiredVersion cannot work with custom providers, which carry no versions: use listen and dataDir instead');
  }
  if (!isVersion(version)) {
    throw contradiction(`options.requiredVersion needs options.version to be ${VERSION_RANGE}, not ${inspect(version, { depth: 0 })}`);
  }
};

/**
 * A program that stores its index relies on the option, so a mistake is an error too.
 * @param {Record<string, unknown>} options
 */
const checkDurability = ({ lastAppliedCommitIndex, dataDir, apply, emits }) => {
  if (lastAppliedCommitIndex === undefined || lastAppliedCommitIndex === null) return;
  if (typeof lastAppliedCommitIndex !== 'function') {
    const found = inspect(lastAppliedCommitIndex, { depth: 0 });
    throw contradiction(`options.lastAppliedCommitIndex is ${found}: pass a function that reads the index from the database`);
  }
  if (!dataDir || !apply) throw contradiction('options.lastAppliedCommitIndex needs options.dataDir and options.apply');
  if (emits === true) {
    const remedy = 'write the items to a table in the transaction of apply, or follow the commands with a feed';
    throw contradiction(`options.emits cannot be used with options.lastAppliedCommitIndex, because a crash could lose items: ${remedy}`);
  }
};

/**
 * Returns the features that take effect, and a warning for each option that does not.
 * @param {Record<string, any>} options
 * @param {string[]} basic The names of the options that options.js has checked.
 */
const featureOptions = (options, basic) => {
  const isNative = Boolean(options.listen || options.dataDir);
  const hasProviders = Boolean(options.transport || options.persistence);
  checkVersions(options, hasProviders);
  if (!hasProviders) checkDurability(options);
  const known = [...basic, ...OTHERS, ...Object.keys(KINDS)];
  /** @type {Record<string, any>} */
  const features = {};
  const warnings = [];
  for (const [name, value] of Object.entries(options)) {
    if (value === null || value === undefined) continue;
    if (!known.includes(name)) {
      warnings.push(`the option ${inspect(name)} is unknown and is ignored: the nearest known one is ${nearest(name, known)}`);
    }
    if (!Object.hasOwn(KINDS, name)) continue;
    const [expected, accepts] = KINDS[/** @type {keyof Features} */ (name)];
    if (!accepts(value)) {
      const found = inspect(value, { depth: 0 });
      if (isNative) throw contradiction(`options.${name} must be ${expected}, not ${found}`);
      warnings.push(`options.${name} is ${found} and is ignored: use ${expected}`);
    } else if (isNative || ANY_MODE.includes(name) || (STANDALONE.includes(name) && !hasProviders)) {
      features[name] = value;
    } else if (value !== false) {
      warnings.push(`options.${name} is ignored: it needs listen or dataDir`);
    }
  }
  if (options.transport && options.forwardCommands) {
    warnings.push('options.forwardCommands is ignored: it needs listen instead of transport');
  }
  if (!options.transport && (options.noopCommand ?? null) !== null) {
    warnings.push('options.noopCommand is ignored: only a node with a transport needs it');
  }
  const hasOtherPeer = options.peers?.some((/** @type {string} */ peer) => peer !== options.listen && peer !== options.advertise);
  if (features.rejoin && options.bootstrap && !hasOtherPeer) {
    warnings.push('options.rejoin is ignored, because the node would create a second cluster: replace bootstrap with peers');
  }
  if (features.timer && features.timers === false) warnings.push('options.timers is false, so no timer fires while this node leads');
  if (features.locks && options.forwardCommands === false) {
    throw contradiction('options.locks needs followers to forward commands: remove forwardCommands: false');
  }
  if (features.snapshotParts && !features.restoreParts) throw contradiction('options.snapshotParts needs options.restoreParts');
  if (features.restoreParts && !features.snapshotParts && !options.snapshot) {
    throw contradiction('options.restoreParts needs options.snapshotParts or options.snapshot');
  }
  return { features: /** @type {Features} */ (features), warnings };
};

/**
 * The options that depend on the features, as the addon takes them.
 * @param {Features} features
 * @param {{ apply?: unknown, snapshot?: unknown, forwardCommands?: boolean }} options
 */
const addonOptions = (features, { apply, snapshot, forwardCommands }) => ({
  applies: Boolean(apply || features.locks),
  hasApply: Boolean(apply),
  isDurable: Boolean(features.lastAppliedCommitIndex),
  version: features.version ?? 0,
  hasRequiredVersion: Boolean(features.requiredVersion),
  compares: features.compareStates !== false && Boolean(features.digest || features.snapshotParts || snapshot || (features.locks && !apply)),
  hasSnapshot: Boolean(snapshot),
  keeps: Boolean(snapshot || features.snapshotParts || (features.locks && !apply)),
  writesParts: Boolean(features.snapshotParts),
  forwardCommands: Boolean(forwardCommands || features.locks),
  hasTimer: Boolean(features.timer || features.locks),
  answersQueries: Boolean(features.query || features.locks),
  hasLocks: Boolean(features.locks),
  rejoin: Boolean(features.rejoin),
  learner: features.learner,
  priority: features.priority,
  lastResort: Boolean(features.lastResort),
  emits: Boolean(features.emits),
  maxFeedHoldBytes: features.maxFeedHoldBytes,
  maxClockDrift: features.leaseReads?.maxDrift,
  refusesLostData: features.onLostData === 'refuse',
  maxCommandBytes: features.maxCommandBytes,
  maxQueueBytes: features.maxQueueBytes,
  sessionTimeout: features.sessionTimeout,
  maxSessions: features.maxSessions,
  maxSessionBytes: features.maxSessionBytes,
  changeTimeout: features.changeTimeout,
  logLevel: features.logger && logLevelOf(features.logger),
  hasMetrics: Boolean(features.metrics),
});

module.exports = { addonOptions, featureOptions };
