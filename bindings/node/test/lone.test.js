'use strict';

// Nodes with a custom transport that elect themselves before they join each other.

const assert = require('node:assert');
const { test } = require('node:test');

const { eventually } = require('./support/native');
const Network = require('./support/network');
const { heard, start } = require('./support/nodes');
const { Scripted } = require('./support/scripted');
const Store = require('./support/store');

const IDS = ['a', 'b', 'c'];

// Every node has the store's data under its ID, and collects its errors.
const launch = (t, persistence, ids = IDS, network = new Network(), options = {}) =>
  ids.map((id) => {
    const node = start(t, { id, persistence, transport: network.transport(id), commandTimeout: 60_000, ...options });
    node.errors = [];
    return node.on('error', (error) => node.errors.push(error));
  });

const electAlone = (nodes) => Promise.all(nodes.map((node) => heard(node, 'leader')));

const meet = (nodes) => {
  for (const node of nodes) for (const { id } of nodes) if (id !== node.id) node.join(id);
};

const assertSeparate = async (nodes) => {
  await eventually(() => nodes.every((node) => node.errors.length > 0));
  for (const node of nodes) {
    assert.match(node.errors[0].message, /separate clusters/);
    await assert.rejects(node.command('later'), { code: 'ECONFLICT', outcome: 'not applied' });
  }
};

// Sends a command to whichever node leads, and waits until all have applied it.
const assertOneCluster = async (nodes, store, expected) => {
  const follows = (leader) => nodes.every((node) => node.leader === leader.id);
  await eventually(() => nodes.some(follows));
  await nodes.find(follows).command('later');
  await eventually(() => nodes.every(({ id }) => store.appliedBy(id).includes('later')));
  for (const node of nodes) assert.deepStrictEqual([store.appliedBy(node.id), node.errors], [expected, []]);
};

test('nodes that have each committed alone refuse commands once they meet, also after a restart', async (t) => {
  const store = new Store();
  const nodes = launch(t, store);
  await electAlone(nodes);
  // Equal commands give equal logs, which must not pass for one log.
  await Promise.all(nodes.map((node) => node.command('some command')));
  meet(nodes);
  await assertSeparate(nodes);

  await Promise.all(nodes.map((node) => node.stop()));
  const restarted = launch(t, store);
  meet(restarted);
  await assertSeparate(restarted);
  for (const id of IDS) assert.deepStrictEqual(store.appliedBy(id), ['some command']);
});

test('nodes that have committed alone in different terms are separate too', async (t) => {
  const store = new Store();
  store.metas.set('b', JSON.stringify({ currentTerm: 4 }));
  const nodes = launch(t, store, ['a', 'b']);
  await electAlone(nodes);
  await Promise.all(nodes.map((node) => node.command(node.id)));
  meet(nodes);
  await assertSeparate(nodes);
});

test('a lone node notices a second leader that does not list its lone terms, as 0.1.3', async (t) => {
  const transport = new Scripted(() => {});
  const node = start(t, { id: 'a', transport });
  await heard(node, 'leader');
  await node.command('x');
  node.join('b');
  const reported = heard(node, 'error');
  const heartbeat = { term: 1, leaderId: 'b', prevLogIndex: 1, prevLogTerm: 1, entries: [], leaderCommit: 1 };
  await assert.rejects(transport.ask('b', 'AppendEntries', heartbeat));
  const [{ code, peer }] = await reported;
  assert.deepStrictEqual({ code, peer }, { code: 'ECONFLICT', peer: 'b' });
});

for (const founder of IDS) {
  test(`the lone node ${founder} grows when empty nodes join it, although they have elected themselves`, async (t) => {
    const store = new Store();
    const nodes = launch(t, store);
    await electAlone(nodes);
    await nodes.find(({ id }) => id === founder).command('first');
    meet(nodes);
    await assertOneCluster(nodes, store, ['first', 'later']);
    // The followers carry on the cluster's origin, for the time when they lead.
    for (const id of IDS) assert.deepStrictEqual(store.meta(id).log[0], { term: 1, command: 'first', loneLeader: founder });
  });
}

test('a founder that restarts and joins late does not lead without the commands that it missed', async (t) => {
  const store = new Store();
  const network = new Network();
  const [founder, ...others] = launch(t, store, IDS, network);
  await electAlone([founder, ...others]);
  await founder.command('first');
  meet([founder, ...others]);
  await eventually(() => IDS.every((id) => store.appliedBy(id).includes('first')));
  await founder.stop();
  await eventually(() => others.some((node) => node.leader === node.id));
  await others.find((node) => node.leader === node.id).command('missed');

  // Its elections have raised the founder's term while it was cut off.
  store.metas.set('a', JSON.stringify({ ...store.meta('a'), currentTerm: 1000 }));
  const [late] = launch(t, store, ['a'], network);
  await electAlone([late]);
  for (const { id } of others) late.join(id);
  await eventually(() => store.meta('b').currentTerm > 1000 && store.meta('c').currentTerm > 1000);
  await assertOneCluster([late, ...others], store, ['first', 'missed', 'later']);
});

test('a lone node that has restarted grows when empty nodes join it', async (t) => {
  const store = new Store();
  const [first] = launch(t, store, ['a']);
  await electAlone([first]);
  await first.command('first');
  await first.stop();

  const nodes = launch(t, store, [...IDS, 'd', 'e']);
  await electAlone(nodes);
  meet(nodes);
  await eventually(() => nodes.every((node) => node.leader === 'a'));
  await assertOneCluster(nodes, store, ['first', 'later']);
});

test('empty nodes that have elected themselves become one cluster', async (t) => {
  const store = new Store();
  const nodes = launch(t, store);
  await electAlone(nodes);
  meet(nodes);
  await assertOneCluster(nodes, store, ['later']);
  assert.deepStrictEqual(Object.keys(store.meta('a').log[0]), ['term', 'command']);
});

test('nodes that have elected themselves are separate if each appends right after joining', async (t) => {
  const nodes = launch(t, new Store());
  await electAlone(nodes);
  meet(nodes);
  for (const node of nodes) node.command(node.id, () => {});
  await assertSeparate(nodes);
});

test('a cluster stays one if its members restart and join late, also with noopCommand', async (t) => {
  const store = new Store();
  const first = launch(t, store);
  meet(first);
  await assertOneCluster(first, store, ['later']);
  await Promise.all(first.map((node) => node.stop()));
  // No member has applied its last entry.
  for (const id of IDS) {
    const meta = store.meta(id);
    store.metas.set(id, JSON.stringify({ ...meta, log: [...Array.from(meta.log), { term: meta.log[0].term, command: 'tail' }] }));
  }

  const nodes = launch(t, store, IDS, new Network(), { noopCommand: 'noop' });
  await electAlone(nodes);
  meet(nodes);
  await eventually(() => IDS.every((id) => store.appliedBy(id).includes('noop')));
  for (const node of nodes) assert.deepStrictEqual([store.appliedBy(node.id).slice(0, 3), node.errors], [['later', 'tail', 'noop'], []]);
  assert.ok(IDS.every((id) => Array.from(store.meta(id).log).every((entry) => !entry.loneLeader)));
});
