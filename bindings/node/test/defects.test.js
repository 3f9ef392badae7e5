'use strict';

// What the library of 2014 did wrong: each of these it would fail.

const assert = require('node:assert');
const { test } = require('node:test');

const Node = require('..');
const Network = require('./support/network');
const { cluster, heard, start, until } = require('./support/nodes');
const { Scripted, agree, follower } = require('./support/scripted');
const Store = require('./support/store');

const IMPATIENT = { minElectionTimeout: 100, maxElectionTimeout: 200 };

test('a node needs no persistence', async (t) => {
  await heard(start(t), 'follower');
});

test('a refusal names the leader', async (t) => {
  const { nodes, leader } = await cluster(t, new Network());
  for (const node of nodes.filter((node) => node !== leader)) {
    await until(() => node.leader);
    await assert.rejects(node.command('x'), { code: 'ENOTLEADER', leader: leader.id });
  }
});

test('half of the nodes are no majority', async (t) => {
  for (const peers of [['A'], ['A', 'B', 'C']]) {
    const answer = (peer, type, args, done) =>
      done(null, { term: args.term, voteGranted: peers.length > 1 && peer === 'A' });
    const transport = new Scripted(answer);
    const node = start(t, { transport, ...IMPATIENT });
    peers.forEach((peer) => node.join(peer));
    node.on('leader', assert.fail);
    await until(() => node.currentTerm() === 3);
  }
});

test('a node alone agrees with itself', async (t) => {
  const node = start(t);
  await heard(node, 'leader');
  await node.command('x');
});

test('who votes in a term takes it over, and does not stand in it', async (t) => {
  const { node, transport, vote } = await follower(t, IMPATIENT);
  const reset = heard(node, 'reset election timeout');
  assert.deepStrictEqual(await vote('A', 1), { term: 1, voteGranted: true });
  await reset;
  await heard(node, 'candidate');
  const asked = await until(() => transport.asked.find(({ type }) => type === 'RequestVote'));
  assert.strictEqual(asked.args.term, 2);
});

test('a new term is a new vote', async (t) => {
  const { vote } = await follower(t);
  assert.deepStrictEqual(await vote('A', 1), { term: 1, voteGranted: true });
  assert.deepStrictEqual(await vote('B', 1), { term: 1, voteGranted: false });
  assert.deepStrictEqual(await vote('B', 2), { term: 2, voteGranted: true });
});

test('a longer log of an older term gets no vote', async (t) => {
  const { append, entry, vote } = await follower(t);
  await append('A', 2, 0, 0, [entry(1, 'a'), entry(2, 'b')]);
  assert.deepStrictEqual(await vote('B', 3, 9, 1), { term: 3, voteGranted: false });
  assert.deepStrictEqual(await vote('B', 4, 2, 2), { term: 4, voteGranted: true });
});

test('a log that differs is refused, and mended', async (t) => {
  const { persistence, append, entry } = await follower(t);
  await append('A', 1, 0, 0, [entry(1, 'a'), entry(1, 'lost')]);
  assert.deepStrictEqual(await append('B', 2, 2, 2, []), { term: 2, success: false });
  assert.deepStrictEqual(await append('B', 2, 1, 1, [entry(2, 'b')]), { term: 2, success: true });
  const commands = Array.from(persistence.meta('me').log, ({ command }) => command);
  assert.deepStrictEqual(commands, ['a', 'b']);
});

test('a leader of an old term is told so, and followed by nobody', async (t) => {
  const { node, append, entry } = await follower(t);
  await append('A', 2, 0, 0, [entry(2, 'a')], 1);
  for (const event of ['reset election timeout', 'error']) node.on(event, assert.fail);
  assert.deepStrictEqual(await append('B', 1, 0, 0, []), { term: 2, success: false });
  assert.deepStrictEqual(await append('B', 1, 0, 0, [entry(1, 'z')]), { term: 2, success: false });
  assert.strictEqual(node.leader, 'A');
});

test('a late sign of life cuts nothing off', async (t) => {
  const { persistence, append, entry } = await follower(t);
  await append('A', 1, 0, 0, [entry(1, 'a'), entry(1, 'b')], 2);
  assert.deepStrictEqual(await append('A', 1, 0, 0, [], 0), { term: 1, success: true });
  await append('A', 1, 2, 1, [entry(1, 'c')], 3);
  await until(() => persistence.appliedBy('me').length === 3);
  assert.deepStrictEqual(persistence.appliedBy('me'), ['a', 'b', 'c']);
});

test('what was agreed on is not replaced, whoever asks for it', async (t) => {
  const { node, persistence, append, entry } = await follower(t);
  await append('A', 1, 0, 0, [entry(1, 'a')], 1);
  const told = heard(node, 'error');
  await assert.rejects(append('B', 2, 0, 0, [entry(2, 'z')]));
  assert.strictEqual((await told)[0].code, 'ECONFLICT');
  await append('A', 1, 1, 1, [entry(1, 'b')], 2);
  await until(() => persistence.appliedBy('me').length === 2);
  assert.deepStrictEqual(persistence.appliedBy('me'), ['a', 'b']);
});

test('a candidate follows who leads its term', async (t) => {
  const { node, append } = await follower(t, { ...IMPATIENT, answer: () => {} });
  await heard(node, 'candidate');
  await until(() => node.currentTerm() > 0);
  const term = node.currentTerm();
  assert.deepStrictEqual(await append('A', term, 0, 0, []), { term, success: true });
  assert.strictEqual(node.state.name, 'follower');
});

test('a leader follows who leads a newer term, and answers', async (t) => {
  const { node, append } = await follower(t, IMPATIENT);
  await heard(node, 'leader');
  assert.deepStrictEqual(await append('A', 9, 0, 0, []), { term: 9, success: true });
  assert.strictEqual(node.state.name, 'follower');
});

test('after a restart the vote is remembered', async (t) => {
  const { node, persistence, vote } = await follower(t);
  await vote('A', 1);
  await node.stop();
  const again = await follower(t, { persistence });
  assert.deepStrictEqual(await again.vote('B', 1), { term: 1, voteGranted: false });
  assert.deepStrictEqual(await again.vote('A', 1), { term: 1, voteGranted: true });
});

test('who does not know what it has promised does not lead', async (t) => {
  const persistence = new Store();
  persistence.loadMeta = (id, done) => done(new Error('no disk'));
  const node = start(t, { persistence, ...IMPATIENT });
  node.on('state', assert.fail);
  assert.strictEqual((await heard(node, 'error'))[0].message, 'no disk');
  assert.strictEqual(node.loaded, false);
  // Somebody else has had the time to be elected.
  await heard(start(t, { minElectionTimeout: 300, maxElectionTimeout: 400 }), 'leader');
});

test('after a call that cannot be answered the next one is', async (t) => {
  const { node, transport, vote } = await follower(t);
  node.on('error', () => {});
  await assert.rejects(transport.ask('A', 'Nonsense', {}));
  assert.strictEqual((await vote('A', 1)).voteGranted, true);
});

test('a peer that did not answer once is called again', async (t) => {
  let silent = true;
  const answer = (peer, type, args, done) => {
    if (peer === 'A' && silent) silent = false;
    else done(null, agree(type, args.term));
  };
  const { node, transport } = await follower(t, { ...IMPATIENT, answer });
  await heard(node, 'leader');
  await until(() => transport.asked.filter(({ peer }) => peer === 'A').length > 3);
});

test('a leader that steps down calls back for its commands', async (t) => {
  const answer = (peer, type, args, done) => type === 'RequestVote' && done(null, agree(type, args.term));
  const { node, append, entry } = await follower(t, { ...IMPATIENT, answer });
  await heard(node, 'leader');
  const refused = assert.rejects(node.command('x'), { code: 'ENOTLEADER', leader: 'A', outcome: 'not applied' });
  await append('A', 9, 0, 0, [entry(9, 'y')], 1);
  await refused;
});

test('a command that cannot be applied is called back for', async (t) => {
  const persistence = new Store();
  persistence.applyLog = (id, index, entry, done) => done(new Error('no disk'));
  const node = start(t, { persistence });
  node.on('error', () => {});
  await heard(node, 'leader');
  await assert.rejects(node.command('x'), { message: 'no disk' });
});

test('a stopped node is silent, and has closed its connections', async (t) => {
  const { node, transport, vote } = await follower(t, IMPATIENT);
  await new Promise((resolve) => node.stop(resolve));
  assert.deepStrictEqual(transport.closed, ['A', 'B']);
  const { emit } = node;
  node.emit = (...args) => assert.fail(String(args[0])) || emit(...args);
  const { length } = transport.asked;
  await assert.rejects(vote('A', 1), { code: 'ESTOPPED' });
  await heard(start(t, { minElectionTimeout: 300, maxElectionTimeout: 400 }), 'leader');
  assert.strictEqual(transport.asked.length, length);
  node.stop();
  await node.stop();
});

test('term and vote are saved before anybody is asked for a vote', async (t) => {
  const persistence = new Store();
  const saved = [];
  const answer = (peer, type, args, done) => {
    const { currentTerm, votedFor, log } = persistence.meta('me');
    saved.push([type, currentTerm === args.term, votedFor === 'me', log.length]);
    done(null, agree(type, args.term));
  };
  const { node } = await follower(t, { ...IMPATIENT, answer, persistence });
  await heard(node, 'leader');
  assert.deepStrictEqual(saved[0], ['RequestVote', true, true, 0]);
});

test('a command does not wait for a heartbeat, and commands travel together', async (t) => {
  const timeouts = { heartbeatInterval: 2000, minElectionTimeout: 2100, maxElectionTimeout: 2200 };
  const { nodes, leader } = await cluster(t, new Network(), timeouts);
  const carried = [];
  leader.on('outgoing call', (peer, type, { entries }) => carried.push(entries.length));
  leader.on('heartbeat', assert.fail);
  await Promise.all(Array.from({ length: 100 }, (_, at) => leader.command(at)));
  assert(carried.length < 20, `${carried.length} messages`);
  nodes.forEach((node) => node.removeAllListeners());
});

test('a candidate that hears of a newer term gives up', async (t) => {
  const answer = (peer, type, args, done) => done(null, { term: 41, voteGranted: false });
  const { node } = await follower(t, { ...IMPATIENT, answer });
  await heard(node, 'candidate');
  await heard(node, 'follower');
  assert.strictEqual(node.currentTerm(), 41);
});

test('what is agreed on never goes back, also if that is not said', async (t) => {
  const { persistence, append, entry, transport } = await follower(t);
  await append('A', 1, 0, 0, [entry(1, 'a'), entry(1, 'b')], 1);
  await transport.ask('A', 'AppendEntries', { term: 1, leaderId: 'A', prevLogIndex: 2, entries: [] });
  await append('A', 1, 2, 1, [entry(1, 'c')], 0);
  await append('A', 1, 3, 1, [], 99);
  await until(() => persistence.appliedBy('me').length === 3);
  assert.deepStrictEqual(persistence.appliedBy('me'), ['a', 'b', 'c']);
});

test('each entry is applied once, however long that takes', async (t) => {
  const network = new Network();
  const calls = [];
  const persistence = new Store();
  let overlaps = 0;
  persistence.applyLog = (id, index, entry, done) => {
    if (calls.some((call) => call.id === id && !call.done)) overlaps++;
    const call = { id, index, done: false };
    calls.push(call);
    // Longer than a heartbeat.
    setTimeout(() => done(null, (call.done = true)), 70);
  };
  const { leader } = await cluster(t, network, { persistence });
  await Promise.all([1, 2, 3].map((command) => leader.command(command)));
  const indices = calls.filter(({ id }) => id === leader.id).map(({ index }) => index);
  assert.deepStrictEqual(indices, [1, 2, 3]);
  assert.strictEqual(overlaps, 0);
});

test('a peer that refuses everything is asked for nothing before the beginning', async (t) => {
  const answer = (peer, type, args, done) => {
    if (type === 'RequestVote') return done(null, { term: args.term, voteGranted: true });
    done(null, { term: args.term, success: peer === 'B' });
  };
  const { node, transport } = await follower(t, { ...IMPATIENT, answer });
  await heard(node, 'leader');
  for (let at = 0; at < 5; at++) await node.command(at);
  const { length } = transport.asked;
  await until(() => transport.asked.length > length + 10);
  const appends = transport.asked.filter(({ type }) => type === 'AppendEntries');
  const wrong = appends.filter(({ args }) => !(args.prevLogIndex >= 0) || args.entries.includes(null));
  assert.deepStrictEqual(wrong, []);
});

test('a peer that is joined while a node leads gets the log at once', async (t) => {
  const log = [];
  const transport = new Scripted((peer, type, { term, prevLogIndex, entries }, done) => {
    const success = prevLogIndex <= log.length;
    if (success) log.splice(prevLogIndex, entries.length, ...entries);
    done(null, { term, success });
  });
  const node = start(t, { transport });
  await heard(node, 'leader');
  await node.command('x');
  node.join('A');
  await node.command('y');
  assert.deepStrictEqual(log.map(({ command }) => command), ['x', 'y']);
});

test('many commands leave no listeners behind', async (t) => {
  const { leader } = await cluster(t, new Network());
  const warned = (warning) => assert.notStrictEqual(warning.name, 'MaxListenersExceededWarning');
  process.on('warning', warned);
  const count = () => leader.eventNames().reduce((sum, name) => sum + leader.listenerCount(name), 0);
  const before = count();
  await Promise.all(Array.from({ length: 64 }, (_, at) => leader.command(at)));
  assert.strictEqual(count(), before);
  process.off('warning', warned);
});

test('a call that comes while the node loads is answered when it has', async (t) => {
  const persistence = new Store();
  let load;
  persistence.loadMeta = (id, done) => (load = done);
  const transport = new Scripted();
  const node = new Node({ id: 'me', transport, persistence });
  t.after(() => node.stop());
  node.join('A');
  const vote = transport.ask('A', 'RequestVote', { term: 1, candidateId: 'A', lastLogIndex: 0 });
  load(null, { currentTerm: 1, votedFor: 'B', log: [] });
  assert.deepStrictEqual(await vote, { term: 1, voteGranted: false });
});
