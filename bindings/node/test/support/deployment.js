'use strict';

// Three durable members, whose programs a test replaces one at a time.

const Node = require('../..');
const { directory, eventually } = require('./native');
const { start } = require('./nodes');
const addresses = require('./ports');

const IDS = ['a', 'b', 'c'];
const commandTimeout = 60_000;

// Repeats a request that a change of leader may fail.
const retried = async (request) => {
  let result;
  await eventually(async () => (result = await request().then((value) => ({ value }), () => undefined)));
  return result.value;
};

// A program is a function from a member's ID to its options, with a fresh state.
const deployment = async (t, program) => {
  const peers = await addresses(IDS.length);
  const places = Object.fromEntries(IDS.map((id, at) => [id, { id, peers, listen: peers[at], dataDir: directory() }]));
  const nodes = {};
  // The `error` and `diverged` events of all members.
  const errors = [];
  const reports = [];

  const launch = (id, next) => {
    nodes[id] = start(t, { forwardCommands: true, commandTimeout, ...next(id), ...places[id] });
    nodes[id].on('waiting', () => {});
    nodes[id].on('error', (error) => errors.push(error));
    nodes[id].on('diverged', (error) => reports.push({ id, error }));
    return nodes[id];
  };
  const stateOf = (id) => retried(() => nodes[id].read(() => structuredClone(nodes[id].options.snapshot?.())));
  const restart = async (id, next) => {
    await nodes[id].stop();
    await launch(id, next).ready();
    await stateOf(id);
  };
  const client = (options) => {
    const made = new Node.Client({ peers, commandTimeout, exactlyOnce: true, ...options });
    t.after(() => made.close());
    return made;
  };
  const lead = (id) =>
    eventually(async () => {
      if (IDS.every((other) => nodes[other].leader === id)) return true;
      await nodes[nodes[id].leader]?.transferLeadership(id).catch(() => {});
      return false;
    });
  // Waits until every member knows this of every member.
  const allKnow = async (holds) => {
    for (const id of IDS) await eventually(async () => (await nodes[id].status()).members.every(holds));
  };

  await Promise.all(IDS.map((id) => launch(id, program).ready()));
  return { allKnow, client, errors, launch, lead, nodes, reports, restart, stateOf };
};

module.exports = { IDS, deployment, retried };
