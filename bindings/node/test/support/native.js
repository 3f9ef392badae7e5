'use strict';

const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');

const { start } = require('./nodes');
const addresses = require('./ports');

const root = fs.mkdtempSync(path.join(os.tmpdir(), 'skiff-raft-'));
process.once('exit', () => fs.rmSync(root, { recursive: true, force: true }));

const commandTimeout = 60_000;
const FAST = { heartbeatInterval: 5, minElectionTimeout: 10, maxElectionTimeout: 20 };

const directory = () => fs.mkdtempSync(path.join(root, 'data-'));

const ready = async (t, options) => {
  const node = start(t, { commandTimeout, ...options });
  node.on('waiting', () => {});
  await node.ready();
  return node;
};

// A cluster of one native node. In memory it has no disk to wait for, so its timeouts can be short.
const single = (t, options) => {
  const inMemory = options?.dataDir ? {} : { listen: '127.0.0.1:0', ...FAST };
  return ready(t, { bootstrap: true, ...inMemory, ...options });
};

const modes = Object.entries({ native: single, providers: (t, options) => ready(t, { ...FAST, ...options }) });

// Three native nodes, with election timeouts that tolerate a loaded machine.
const trio = async (t, own = () => ({})) => {
  const peers = await addresses(3);
  const shared = { peers, forwardCommands: true, minElectionTimeout: 600, maxElectionTimeout: 800 };
  return Promise.all(['a', 'b', 'c'].map((id, at) => ready(t, { id, listen: peers[at], ...shared, ...own(at) })));
};

// A state machine whose `apply` replaces the state by what `next` returns.
const machine = (state, next) => ({
  apply: (command) => void (state = next(state, command)),
  snapshot: () => state,
  restore: (restored) => void (state = restored),
});

const eventually = async (holds) => {
  while (!(await holds())) await sleep(5);
};

const backup = async (node) => {
  const file = path.join(directory(), 'backup');
  await node.backup(file);
  return file;
};

// Captures process warnings. The returned function lists the messages of those with this code.
const warningsOf = (t, code) => {
  const { mock } = t.mock.method(process, 'emitWarning', () => {});
  return () => mock.calls.filter((call) => call.arguments[1]?.code === code).map((call) => call.arguments[0]);
};

module.exports = { FAST, backup, directory, eventually, machine, modes, ready, single, trio, warningsOf };
