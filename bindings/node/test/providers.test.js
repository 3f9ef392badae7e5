'use strict';

// Providers that do what they should not. Nothing hangs, nothing ends the process.

const assert = require('node:assert');
const { execFileSync } = require('node:child_process');
const { test } = require('node:test');

const { heard, start, until } = require('./support/nodes');
const { Scripted, agree } = require('./support/scripted');
const Store = require('./support/store');

const leads = async (t, options) => {
  const transport = new Scripted();
  const node = start(t, { id: 'me', transport, ...options });
  node.join('A');
  node.join('B');
  await heard(node, 'leader');
  return { node, transport };
};

// A store with one method that behaves otherwise.
const store = (method, instead) => Object.assign(new Store(), { [method]: instead });

test('callbacks may come at once', async (t) => {
  const persistence = {
    saveMeta: (id, state, done) => done(),
    loadMeta: (id, done) => done(),
    applyLog: (id, index, entry, done) => done(),
    lastAppliedCommitIndex: (id, done) => done(),
  };
  const { node } = await leads(t, { persistence });
  await Promise.all(Array.from({ length: 1000 }, (_, at) => node.command(at)));
});

test('callbacks may come twice', async (t) => {
  const twice = (provider, method) => {
    const once = provider[method];
    provider[method] = function (...args) {
      const done = args.pop();
      once.call(this, ...args, (...results) => {
        done(...results);
        done(new Error('the second answer'));
        setImmediate(done, new Error('a late answer'));
      });
    };
  };
  const persistence = new Store();
  for (const method of ['saveMeta', 'loadMeta', 'applyLog', 'lastAppliedCommitIndex']) twice(persistence, method);
  const { node } = await leads(t, { persistence });
  node.on('error', assert.fail);
  let told = 0;
  for (let at = 0; at < 20; at++) await new Promise((resolve) => node.command(at, () => resolve(told++)));
  assert.strictEqual(told, 20);
  assert.strictEqual(persistence.appliedBy('me').length, 20);
});

for (const [how, fail] of [
  ['gives an error', (...args) => args.at(-1)(new Error('no disk'))],
  ['throws', () => { throw new Error('no disk'); }],
  ['rejects', async () => { throw new Error('no disk'); }],
]) {
  for (const method of ['loadMeta', 'lastAppliedCommitIndex']) {
    test(`${method} ${how}: the node tells, is not loaded, and answers others by the error`, async (t) => {
      const transport = new Scripted();
      const node = start(t, { transport, persistence: store(method, fail) });
      node.on('loaded', assert.fail);
      node.join('A');
      const early = transport.ask('A', 'RequestVote', { term: 1 }).catch(({ message }) => message);
      const [error] = await heard(node, 'error');
      assert.strictEqual(error.message, 'no disk');
      assert.strictEqual(await early, 'no disk');
      await assert.rejects(transport.ask('A', 'RequestVote', { term: 1 }), { message: 'no disk' });
      await assert.rejects(node.command('x'), { code: 'ENOTLEADER' });
    });
  }

  test(`saveMeta ${how}: who asked is told, and the node goes on once it works`, async (t) => {
    const persistence = new Store();
    const { saveMeta } = persistence;
    const transport = new Scripted();
    const node = start(t, { transport, persistence, minElectionTimeout: 5000, maxElectionTimeout: 6000 });
    node.join('A');
    await heard(node, 'follower');
    persistence.saveMeta = fail;
    const told = heard(node, 'error');
    const vote = () => transport.ask('A', 'RequestVote', { term: 7, candidateId: 'A', lastLogIndex: 0 });
    await assert.rejects(vote(), { message: 'cannot save the Raft state' });
    assert.strictEqual((await told)[0].message, 'no disk');
    node.on('error', () => {});
    persistence.saveMeta = saveMeta;
    assert.deepStrictEqual(await vote(), { term: 7, voteGranted: true });
  });

  test(`applyLog ${how}: the caller gets the error, and it is tried again`, async (t) => {
    const persistence = new Store();
    const { applyLog } = persistence;
    const { node } = await leads(t, { persistence });
    persistence.applyLog = fail;
    const told = heard(node, 'error');
    await assert.rejects(node.command('x'), { message: 'no disk', outcome: 'unknown' });
    assert.strictEqual((await told)[0].message, 'no disk');
    node.on('error', () => {});
    persistence.applyLog = applyLog;
    await node.command('y');
    assert.deepStrictEqual(persistence.appliedBy(node.id), ['x', 'y']);
  });

  test(`invoke ${how}: the peer counts as silent, and is tried again`, async (t) => {
    let broken = true;
    const transport = new Scripted((peer, type, args, done) => {
      if (broken && peer === 'A') return fail(done);
      done(null, agree(type, args.term));
    });
    const node = start(t, { transport });
    node.join('A');
    node.join('B');
    await heard(node, 'leader');
    await node.command('x');
    broken = false;
    const has = ({ peer, type, args }) => peer === 'A' && type === 'AppendEntries' && args.entries.length > 0;
    await until(() => transport.asked.some(has));
  });
}

test('what was saved and cannot be is an error with its cause, and the node takes no part', async (t) => {
  for (const saved of [{ log: [7] }, { currentTerm: 1, log: [{ term: 2, command: 'x' }] }]) {
    const node = start(t, { persistence: store('loadMeta', (id, done) => done(null, saved)) });
    const [{ code, cause }] = await heard(node, 'error');
    assert.strictEqual(code, 'ELOAD');
    assert(cause instanceof Error);
    assert.strictEqual(node.loaded, false);
  }
});

test('errors that nobody listens for are warnings', async (t) => {
  const warning = new Promise((resolve) => process.once('warning', resolve));
  start(t, { id: 'me', persistence: store('loadMeta', (id, done) => done(new Error('no disk'))) });
  assert.strictEqual((await warning).message, 'node me: no disk');
});

test('a save that is never called back: commands end by their time, and nothing is promised', async (t) => {
  const { node, transport } = await leads(t, { persistence: new Store(), commandTimeout: 100 });
  node.options.persistence.saveMeta = () => {};
  await assert.rejects(node.command('x'), { code: 'ETIMEOUT', outcome: 'unknown' });
  await heard(node, 'slow save');
  const asked = transport.ask('A', 'RequestVote', { term: 9, candidateId: 'A', lastLogIndex: 5, lastLogTerm: 8 });
  await assert.rejects(asked, { message: 'call timed out' });
});

test('an applyLog that is never called back: commands end by their time', async (t) => {
  const { node } = await leads(t, { persistence: store('applyLog', () => {}), commandTimeout: 100 });
  await assert.rejects(node.command('x'), { code: 'ETIMEOUT', outcome: 'unknown' });
});

for (const method of ['loadMeta', 'lastAppliedCommitIndex']) {
  test(`a ${method} that is never called back: the node waits, and can be stopped`, async (t) => {
    const node = start(t, { persistence: store(method, () => {}) });
    await assert.rejects(node.command('x'), { code: 'ENOTLEADER' });
    assert.strictEqual(node.loaded, false);
    await node.stop();
  });
}

for (const [what, method, instead] of [
  ['a close that is never called back', 'close', () => {}],
  ['a close that is called back twice', 'close', (close, done) => [done(), done()]],
  ['a close that throws', 'close', () => { throw new Error('no socket'); }],
  ['a close that rejects', 'close', async () => { throw new Error('no socket'); }],
  ['an invoke that is called back twice', 'invoke', (invoke, type, args, done) => {
    invoke(type, args, (...answer) => [done(...answer), done(...answer), setImmediate(done, new Error('late'))]);
  }],
]) {
  test(`${what}: the node leads, serves, and stops once`, async (t) => {
    const transport = new Scripted();
    const { connect } = transport;
    transport.connect = (peer) => {
      const connection = connect.call(transport, peer);
      return { ...connection, [method]: (...args) => instead(connection[method], ...args) };
    };
    const node = start(t, { transport });
    node.on('error', assert.fail);
    ['A', 'B'].forEach((peer) => node.join(peer));
    await heard(node, 'leader');
    for (let at = 0; at < 5; at++) await node.command(at);
    let stops = 0;
    node.stop(() => stops++);
    await node.stop();
    await new Promise(setImmediate);
    assert.strictEqual(stops, 1);
  });
}

test('a connection that cannot be made is what join throws, and the peer can be joined later', async (t) => {
  const transport = new Scripted();
  const node = start(t, { transport });
  const { connect } = transport;
  const fail = () => { throw new Error('no route'); };
  for (const broken of [fail, () => ({ invoke: () => {}, listen: fail })]) {
    transport.connect = broken;
    assert.throws(() => node.join('A'), { message: 'no route' });
    assert.deepStrictEqual(node.peers, []);
  }
  transport.connect = connect;
  node.join('A');
  await heard(node, 'leader');
});

test('callsAtOnce: so many calls are unanswered on a connection, and no more', async (t) => {
  let [open, most, silent] = [0, 0, false];
  const transport = new Scripted((peer, type, args, done) => {
    if (peer === 'A' && silent) most = Math.max(most, ++open);
    else done(null, agree(type, args.term));
  });
  const { connect } = transport;
  transport.connect = (peer) => {
    if (peer === 'A') open = 0;
    return connect.call(transport, peer);
  };
  const node = start(t, { transport, callsAtOnce: 4 });
  ['A', 'B'].forEach((peer) => node.join(peer));
  await heard(node, 'leader');
  await node.command('first');
  silent = true;
  for (let at = 0; at < 20; at++) await node.command(at);
  assert.strictEqual(most, 4);
});

test('whoever called a node that is stopped while it loads gets an answer', async (t) => {
  const transport = new Scripted();
  const node = start(t, { transport, persistence: store('loadMeta', () => {}) });
  node.join('A');
  const asked = assert.rejects(transport.ask('A', 'RequestVote', { term: 1 }), { code: 'ESTOPPED' });
  await node.stop();
  await asked;
});

test('a peer that never answers is called again, on another connection', async (t) => {
  const transport = new Scripted((peer, type, args, done) => {
    if (peer !== 'A') done(null, agree(type, args.term));
  });
  const open = new Map();
  let most = 0;
  const { connect } = transport;
  transport.connect = function (peer) {
    const connection = connect.call(this, peer);
    const { invoke } = connection;
    let calls = 0;
    connection.invoke = (type, args, done) => {
      most = Math.max(most, ++calls);
      invoke(type, args, (...answer) => {
        calls--;
        done(...answer);
      });
    };
    open.set(peer, (open.get(peer) || 0) + 1);
    return connection;
  };
  const node = start(t, { transport });
  node.join('A');
  node.join('B');
  await heard(node, 'leader');
  await until(() => transport.asked.filter(({ peer }) => peer === 'A').length > 3);
  assert.deepStrictEqual(new Set(transport.closed), new Set(['A']));
  assert.strictEqual(open.get('B'), 1);
  assert.strictEqual(most, 1, 'calls without an answer on one connection');
});

test('a connection that cannot be made again is tried with each call', async (t) => {
  let silent = true;
  const transport = new Scripted((peer, type, args, done) => silent || done(null, agree(type, args.term)));
  const node = start(t, { transport });
  node.join('A');
  const { connect } = transport;
  transport.connect = () => { throw new Error('no route'); };
  assert.strictEqual((await heard(node, 'error'))[0].message, 'no route');
  node.on('error', () => {});
  silent = false;
  transport.connect = connect;
  await heard(node, 'leader');
});

test('a reply that throws or rejects is an error, and not the end', async (t) => {
  const transport = new Scripted();
  const node = start(t, { transport });
  node.join('A');
  await heard(node, 'follower');
  for (const reply of [() => { throw new Error('no socket'); }, async () => { throw new Error('no socket'); }]) {
    const told = heard(node, 'error');
    transport.listeners.get('A')('RequestVote', { term: 1 }, reply);
    assert.strictEqual((await told)[0].message, 'no socket');
  }
});

test('a connection that only comes later is refused, and what it rejects with is told', async (t) => {
  const failing = async () => { throw new Error('no route'); };
  const node = start(t, { transport: { connect: failing } });
  const refused = heard(node, 'error');
  assert.throws(() => node.join('A'), { message: 'connection.invoke must be a function' });
  assert.strictEqual((await refused)[0].message, 'no route');
  const deaf = start(t, { transport: { connect: () => ({ invoke: () => {}, listen: failing }) } });
  const told = heard(deaf, 'error');
  deaf.join('A');
  assert.strictEqual((await told)[0].message, 'no route');
});

test('a listener that throws keeps no call from its answer', () => {
  const program = `
    const { Scripted } = require(${JSON.stringify(require.resolve('./support/scripted'))});
    const transport = new Scripted(() => {});
    const node = require(${JSON.stringify(require.resolve('..'))})({ transport });
    node.join('A');
    process.on('uncaughtException', ({ message }) => console.log(message));
    for (const name of ['RequestVote', 'state']) node.on(name, () => { throw new Error(name); });
    node.on('follower', async () => {
      console.log(node.state.name, await transport.ask('A', 'RequestVote', { term: 7 }));
      node.stop();
    });
  `;
  const said = execFileSync(process.execPath, ['-e', program], { encoding: 'utf8' });
  const answer = 'follower { term: 7, voteGranted: true }';
  assert.deepStrictEqual(said.trim().split('\n').sort(), ['RequestVote', answer, 'state']);
});

test('what a callback throws is not lost, and the node goes on', () => {
  const program = `
    const { Scripted } = require(${JSON.stringify(require.resolve('./support/scripted'))});
    const node = require(${JSON.stringify(require.resolve('..'))})({ transport: new Scripted() });
    node.join('A');
    process.on('uncaughtException', ({ message }) => console.log(message));
    node.once('response', () => { throw new Error('answer'); });
    node.on('applied log', (index) => { throw new Error('listener ' + index); });
    node.ready().then(() => {
      node.command('x', () => { throw new Error('callback'); });
      node.command('y', () => node.stop());
    });
  `;
  const said = execFileSync(process.execPath, ['-e', program], { encoding: 'utf8' });
  assert.deepStrictEqual(said.trim().split('\n').sort(), ['answer', 'callback', 'listener 1', 'listener 2']);
});

test('providers without a method are refused by name', (t) => {
  for (const method of ['saveMeta', 'loadMeta', 'applyLog', 'lastAppliedCommitIndex']) {
    const message = `persistence.${method} must be a function`;
    assert.throws(() => start(t, { persistence: store(method, undefined) }), { name: 'TypeError', message });
  }
  const joins = (transport) => () => start(t, { transport }).join('A');
  assert.throws(joins({}), { name: 'TypeError', message: 'transport.connect must be a function' });
  assert.throws(joins({ connect: () => {} }), { message: 'connection.invoke must be a function' });
  assert.throws(joins({ connect: () => ({ invoke() {} }) }), { message: 'connection.listen must be a function' });
});
