'use strict';

// Restates the remedies in the Rust library's messages for JavaScript.
//
// The addon rewrites the errors whose type it can see. Other messages exist only as text, for
// example because another member sent them, so this module replaces phrases. No behaviour depends
// on the result. `test/remedies.test.js` checks the flags and commands against the library's source.
// A command without an equivalent in this package, such as `skiff cert`, stays.

const { splitVersion } = require('./versions');

/** @type {[phrase: string | RegExp, replacement: string][]} Applied in order, so specific phrases come first. */
const PHRASES = [
  // Options.
  [/with `?--rejoin`?/g, 'with the option rejoin: true'],
  ['without --learner', 'without the option learner'],
  ['a state machine with that `VERSION`', 'a program with that version'],
  ['(--peers)', '(options.peers)'],
  ['(`--tls DIR`)', '(the option tls)'],
  [', or with `--peer-cert-file`, its key and its CAs if the node uses those', ''],
  ['with `--tls`', 'with the option tls'],
  ['`Builder::timers(false)` or --no-timers', 'the option timers: false'],
  ['lease_reads', 'leaseReads'],
  ['max_command_bytes', 'maxCommandBytes'],
  ['max_queue_bytes', 'maxQueueBytes'],
  ['or bootstrap a single-node', 'or set bootstrap: true to bootstrap a single-node'],
  ['`skiff init` first, on a new directory', 'a first start without the option forbidBootstrap'],
  [', to a state machine with that `VERSION`', ''],

  // Membership.
  ['by `skiff member add`', 'by addVoter(address) on a member'],
  ['by `skiff member replace`', 'by replace(name, address)'],
  [/run `skiff member add ([^` ]+)`/g, 'call addVoter("$1") on a member'],
  [/run `skiff member remove ([^`]+)` or `skiff member replace \1 ADDRESS`/g, 'call remove("$1") or replace("$1", address) on a member'],
  [/run `skiff member replace ([^`]+) ([^` ]+)`/g, 'call replace("$1", "$2") on a member'],

  // Recovery.
  ['see `--skip` in `skiff recover --help`', 'see the option skip of Node.recover(dataDir)'],
  ['see `skiff recover --help`', 'see Node.recover(dataDir)'],
  ['run `skiff recover`', 'call Node.recover(dataDir)'],
  ['`skiff recover`', 'Node.recover(dataDir)'],

  // Groups, which this package cannot run.
  [', or start this node with `Host::group`', ''],
  ['open it with `Host`, or name a group with --group', 'this package cannot open it, so use another dataDir'],
];

/** Matches the messages that compare a required state machine version with that of a node. */
const VERSIONS = /(the command requires|the state has) (?:state machine )?version (\d+), (but .*?) version (\d+)(: upgrade [^;]*)/g;

/**
 * Replaces the library's numbers, which also hold the encoding, with the program's.
 * @param {string[]} match The match of `VERSIONS`, and its groups.
 */
const restateVersions = (...match) => {
  const [, subject, requiredNumber, node, ownNumber, remedy] = match;
  const required = splitVersion(Number(requiredNumber));
  const own = splitVersion(Number(ownNumber));
  if (required.version > own.version) return `${subject} version ${required.version} of the program, ${node} version ${own.version}${remedy}`;
  return `${subject} the v8 encoding, ${node} version ${own.version} with JSON: restart that node with the option encoding: 'v8'`;
};

/** @param {string} message */
const explain = (message) => {
  let text = message;
  for (const [phrase, replacement] of PHRASES) text = text.replaceAll(phrase, replacement);
  return text.replaceAll(VERSIONS, restateVersions);
};

/** The fields that hold a message or a list of messages. Others hold names and paths, which must not change. */
const MESSAGE_FIELDS = new Set(['conflicts', 'message', 'problem', 'reason', 'rejection', 'remedy', 'unready', 'waiting_for', 'writes_refused']);

/**
 * Copies a status or the details of an event, with every message restated.
 * @param {any} value
 * @param {string} [field] The name of the field that holds the value.
 * @returns {any}
 */
const explainFields = (value, field = '') => {
  if (typeof value === 'string') return MESSAGE_FIELDS.has(field) ? explain(value) : value;
  if (Array.isArray(value)) return value.map((item) => explainFields(item, field));
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, explainFields(item, name)]));
};

/**
 * Restates the messages of a status, and separates each member's version from its encoding.
 * @param {{ members: { machine_version?: number }[] }} status
 */
const explainStatus = (status) => {
  const members = status.members.map((member) => {
    const { version, hasV8 } = splitVersion(member.machine_version ?? 0);
    return { ...member, machine_version: Number(hasV8), version };
  });
  return explainFields({ ...status, members });
};

module.exports = { explain, explainFields, explainStatus };
