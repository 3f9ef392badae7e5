'use strict';

const assert = require('node:assert');
const { once } = require('node:events');
const { test } = require('node:test');
const { Worker } = require('node:worker_threads');

const Node = require('..');
const { IDS, deployment } = require('./support/deployment');
const { backup, directory, eventually, machine, modes, ready, single, warningsOf } = require('./support/native');
const { heard, start } = require('./support/nodes');

const requiredVersion = (command) => command.needs ?? 0;
const list = () => machine([], (commands, command) => [...commands, command]);
const program = (version, more) => ({ version, requiredVersion, ...list(), ...more });
const refused = (message) => ({ code: 'EUPGRADE', outcome: 'not applied', message });

const failing = (t, options) => {
  const node = start(t, { bootstrap: true, ...options }).on('error', () => {});
  return node.replayed().finally(() => node.stop());
};

const clientOf = (t, node, options) => {
  const client = new Node.Client({ peers: [node.address], commandTimeout: 60_000, ...options });
  t.after(() => client.close());
  return client;
};

// A leader and a learner.
const pair = async (t, first, second) => {
  const leader = await single(t, { id: 'a', admission: 'open', ...first });
  const learner = await ready(t, { id: 'b', listen: '127.0.0.1:0', peers: [leader.address], learner: true, forwardCommands: true, ...second });
  return { leader, learner };
};

test('requiredVersion is refused wherever it would not protect', (t) => {
  const refuses = (options, message) => assert.throws(() => start(t, { requiredVersion, ...options }), { code: 'EOPTIONS', message });
  for (const version of [undefined, '2', -1, 1.5, NaN, 2n, 2 ** 25]) refuses({ version }, /needs options\.version to be a whole number/);
  refuses({ version: 2, requiredVersion: 2 }, /must be a function/);
  for (const provider of ['transport', 'persistence']) refuses({ version: 1, [provider]: {} }, /custom providers/);
  for (const options of [{ version: '1' }, { requiredVersion: 1 }]) {
    assert.throws(() => new Node.Client({ peers: ['127.0.0.1:1'], ...options }), { code: 'EOPTIONS' });
  }
});

test('without the option version, restore gets only the state', async (t) => {
  const restore = t.mock.fn();
  const node = await single(t, { ...list(), restore });
  assert.strictEqual((await node.status()).members[0].version, 0);
  assert.deepStrictEqual(restore.mock.calls[0].arguments, [[]]);
});

for (const [mode, launch] of modes) {
  test(`${mode}: a bad answer of requiredVersion refuses only that command`, async (t) => {
    const node = await launch(t, program(2));
    await assert.rejects(node.command({ needs: 3 }), refused(/version 3 .* options\.version is 2/));
    await assert.rejects(node.command({ toJSON: () => ({ needs: 3 }) }), refused(/version 3/));
    for (const command of [null, { needs: '1' }, { needs: -1 }, { needs: true }]) {
      await assert.rejects(node.command(command), { code: 'EOPTIONS', outcome: 'not applied', message: /^options\.requiredVersion/ });
    }
    await node.command({ needs: 2 });
    assert.deepStrictEqual(node.options.snapshot(), [{ needs: 2 }]);
  });

  test(`${mode}: feeds, locks and v8 work beside versions`, async (t) => {
    const node = await launch(t, program(2 ** 25 - 1, { locks: true, encoding: 'v8' }));
    await (await node.lock('report')).release();
    const commands = [{ needs: 2 ** 25 - 1, tags: new Set('a') }, { needs: 1 }, '$skiff.version 9\n1'];
    for (const command of commands) await node.command(command);
    const fed = [];
    for await (const { command } of node.feed(1)) if (fed.push(command) === commands.length) break;
    assert.deepStrictEqual([fed, node.options.snapshot()], [commands, commands]);
  });
}

test('the v8 encoding does not count as a version', async (t) => {
  const { leader, learner } = await pair(t, { ...list(), encoding: 'v8' }, program(1, { encoding: 'v8' }));
  await learner.command({ tags: new Set() });
  await assert.rejects(learner.command({ needs: 1 }), refused(/requires version 1 of the program, but member `a` .* version 0: upgrade/));
  for (const { members } of [await leader.status(), await clientOf(t, leader).status(leader.address)]) {
    assert.deepStrictEqual(members.map((one) => [one.name, one.version, one.machine_version]).sort(), [['a', 0, 1], ['b', 1, 1]]);
  }
});

test('a version does not count as the v8 encoding', async (t) => {
  const { leader, learner } = await pair(t, program(2), program(2, { encoding: 'v8' }));
  for (const sender of [learner, clientOf(t, leader, { encoding: 'v8' })]) {
    await assert.rejects(sender.command(new Set()), refused(/member `a` .* encoding: 'v8'/));
  }
  const dataDir = directory();
  await (await single(t, program(1, { dataDir, encoding: 'v8' }))).stop();
  await assert.rejects(failing(t, program(2, { dataDir })), /encoding: 'v8'/);
});

const FORMS = {
  restore: (seen) => ({ snapshot: () => 1, restore: (state, version) => seen.push(version) }),
  restoreParts: (seen) => ({ snapshotParts: () => [], restoreParts: (parts, version) => seen.push(version) }),
};

for (const [name, form] of Object.entries(FORMS)) {
  test(`${name} learns the version of a snapshot or backup, and never gets a newer one`, async (t) => {
    const seen = [];
    const options = (version, dataDir) => ({ id: 'a', version, dataDir, apply() {}, ...form(seen) });
    const original = directory();
    await (await single(t, options(2, original))).stop();
    const node = await single(t, options(3, original));
    await node.command(1);
    const restored = directory();
    await Node.restore(await backup(node), options(3, restored));
    await node.stop();
    await Node.recover(original);
    assert.deepStrictEqual(seen.splice(0), [2, 2]);
    for (const dataDir of [original, restored]) {
      await assert.rejects(failing(t, options(2, dataDir)), /the state has version 3 of the program, .* up to version 2: upgrade/);
      await (await single(t, options(4, dataDir))).stop();
    }
    assert.deepStrictEqual(seen, [3, 3]);
  });
}

test('an older program stops at a newer command in its log, and loses nothing', async (t) => {
  const dataDir = directory();
  await (await single(t, { dataDir, ...list() })).stop();
  const node = await single(t, program(2, { dataDir }));
  await node.command('before');
  const { index } = await node.commandIndexed({ needs: 2 });
  await node.command('after');
  await node.stop();

  const old = start(t, { dataDir, ...list() });
  const [{ code, message }] = await heard(old, 'error');
  assert.strictEqual(code, 'ESTOPPED');
  assert.match(message, new RegExp(`^the command at index ${index} requires version 2 .* is 0: start the newer program on this node$`));
  assert.deepStrictEqual(old.options.snapshot().filter((command) => command !== 'before'), []);
  await old.stop();

  const again = await single(t, program(2, { dataDir }));
  assert.deepStrictEqual(await again.read(again.options.snapshot), ['before', { needs: 2 }, 'after']);
});

test('a request to an older program that has stopped does not advise dropping the newer command', async (t) => {
  const dataDir = directory();
  await (await single(t, { dataDir, ...list() })).stop();
  const node = await single(t, program(2, { dataDir }));
  await node.command({ needs: 2 });
  await node.stop();

  // The addon's answer races with its report of the failure, after which the package answers.
  for (let attempt = 0; attempt < 10; attempt++) {
    const old = start(t, { dataDir, ...list() }).on('error', () => {});
    await assert.rejects(old.replayed(), { code: 'ESTOPPED', message: /start the newer program on this node$/ });
    await old.stop();
  }
});

test('a timer waits for the last member, and locks work meanwhile', async (t) => {
  const timed = () => {
    const options = program(1, { locks: true, priority: 1 });
    return { ...options, timer: () => (options.snapshot().length === 0 ? { time: 0, command: { needs: 1 } } : null) };
  };
  const cluster = await deployment(t, () => ({ ...list(), locks: true }));
  for (const id of ['a', 'b']) await cluster.restart(id, timed);
  await eventually(() => cluster.errors.length > 0);
  assert.strictEqual(cluster.errors[0].code, 'ETIMER');
  assert.match(cluster.errors[0].message, /requires version 1 of the program/);
  await (await cluster.nodes.c.lock('report')).release();
  assert.deepStrictEqual(await cluster.stateOf('c'), []);
  await cluster.restart('c', timed);
  await eventually(async () => (await cluster.stateOf('c')).length === 1);
});

test('a new command of an old member causes one warning', async (t) => {
  const warnings = warningsOf(t, 'EUPGRADE');
  const { leader, learner } = await pair(t, list(), program(1));
  const send = async (commands) => {
    for (const command of commands) await leader.command(command);
    await learner.read(() => {});
  };
  await send(['old', null]);
  assert.deepStrictEqual(warnings(), []);
  await send([{ needs: 1 }, { needs: 1 }]);
  assert.strictEqual(warnings().length, 1);
  assert.match(warnings()[0], /was sent for version 0 of the program, but requires a later one/);
});

for (const exactlyOnce of [false, true]) {
  for (const leader of ['a', 'c']) {
    const name = `${leader === 'a' ? 'a new' : 'an old'} leader${exactlyOnce ? ', in sessions' : ''}`;
    test(`a client without requiredVersion waits for the last member: ${name}`, async (t) => {
      const warnings = warningsOf(t, 'EUPGRADE');
      const cluster = await deployment(t, list);
      await cluster.restart('a', () => program(1));
      await cluster.lead(leader);
      const client = cluster.client({ exactlyOnce });
      // The client has then seen the version of each member.
      for (const id of IDS) await client.status(cluster.nodes[id].address);
      await client.command('old');
      const outdated = cluster.client({ exactlyOnce, requiredVersion: () => 0 });
      for (const id of IDS) await outdated.status(cluster.nodes[id].address);
      for (const sender of [client, outdated]) {
        await assert.rejects(sender.command({ needs: 1 }), refused(/requires version 1 of the program, .* version 0: upgrade/));
      }

      for (const id of ['b', 'c']) await cluster.restart(id, () => program(1));
      await cluster.allKnow(({ version }) => version === 1);
      await cluster.client({ exactlyOnce }).command({ needs: 1 });
      for (const id of IDS) assert.deepStrictEqual(await cluster.stateOf(id), ['old', { needs: 1 }]);
      assert.deepStrictEqual([warnings(), cluster.reports], [[], []]);
    });
  }
}

test('a leader refuses a new command from a client that sees no old member', async (t) => {
  const cluster = await deployment(t, list);
  await cluster.restart('a', () => program(1));
  await cluster.lead('a');
  for (const options of [{}, { exactlyOnce: true }, { requiredVersion: () => 0 }]) {
    const client = clientOf(t, cluster.nodes.a, options);
    await assert.rejects(client.command({ needs: 1 }), refused(/requires version 1 .* member `[bc]`/));
  }
  assert.deepStrictEqual(await cluster.stateOf('c'), []);
});

test('old members refuse a command that their function does not know, while no new member runs', async (t) => {
  const cluster = await deployment(t, () => program(0, { requiredVersion: (command) => (command === 'old' ? 0 : undefined) }));
  for (const node of Object.values(cluster.nodes)) {
    await assert.rejects(node.command('new'), { code: 'EOPTIONS', outcome: 'not applied' });
    for (const exactlyOnce of [false, true]) {
      await assert.rejects(clientOf(t, node, { exactlyOnce }).command('new'), refused(/if the command is new, upgrade every member first/));
    }
  }
  await cluster.client().command('old');
  assert.deepStrictEqual(await cluster.stateOf('c'), ['old']);
});

test('the log has the version of a command whose client did not declare it', async (t) => {
  const dataDir = directory();
  await (await single(t, { dataDir, ...list() })).stop();
  const node = await single(t, program(2, { dataDir, listen: '127.0.0.1:0' }));
  await clientOf(t, node).command({ needs: 2 });
  await node.stop();
  const [{ message }] = await heard(start(t, { dataDir, ...list() }), 'error');
  assert.match(message, /requires version 2 .* is 0/);
});

test("a member's bad answer for a client's command refuses only that command", async (t) => {
  const picky = (command) => {
    if (command === 'surrogate') throw new Error('\ud800');
    return requiredVersion(command);
  };
  const node = await single(t, program(2, { requiredVersion: picky, locks: true, encoding: 'v8' }));
  const client = clientOf(t, node, { encoding: 'v8' });
  const good = [{ needs: 2, tags: new Set('a') }, '$skiff.inquiry\n1'];
  const bad = [null, 'surrogate', { needs: '1' }, { needs: 3 }, { '$skiff.lock': -0.5, needs: 3 }];
  await Promise.all([
    ...bad.map((command) => assert.rejects(client.command(command), refused(/^on the member .*options\.requiredVersion/))),
    client.command(good[0]),
  ]);
  await client.command(good[1]);
  await (await client.lock('report')).release();
  assert.deepStrictEqual(node.options.snapshot(), good);
});

test('a member that still replays its log tells a client what a command requires', async (t) => {
  const cluster = await deployment(t, list);
  await cluster.lead('c');
  await cluster.nodes.c.command('first');
  await cluster.stateOf('a');
  await cluster.nodes.a.stop();
  let finish;
  const replay = new Promise((resolve) => (finish = resolve));
  try {
    await heard(cluster.launch('a', () => program(1, { apply: () => replay })), 'loaded');
    const client = cluster.client();
    for (const id of IDS) await client.status(cluster.nodes[id].address);
    await client.command('old');
    await assert.rejects(client.command({ needs: 1 }), refused(/requires version 1/));
  } finally {
    finish();
  }
});

test('a member above version 0 needs no requiredVersion for the commands of clients', async (t) => {
  const { leader, learner } = await pair(t, list(), { ...list(), version: 1 });
  const client = clientOf(t, leader, { peers: [leader.address, learner.address] });
  await client.status(learner.address);
  await client.command('old');
  assert.deepStrictEqual(leader.options.snapshot(), ['old']);
});

// A learner of version 1 on a thread of its own, which the first command of a client blocks.
const withBlockedLearner = async (leader, body) => {
  const gate = new Int32Array(new SharedArrayBuffer(4));
  const source = `
    const { parentPort, workerData: { gate, peers, module } } = require('node:worker_threads');
    const requiredVersion = () => (Atomics.wait(gate, 0, 0), 0);
    const machine = { apply() {}, snapshot: () => [], restore() {} };
    const node = require(module)({ id: 'b', listen: '127.0.0.1:0', inMemory: true, peers, learner: true, version: 1, requiredVersion, ...machine });
    node.ready().then(() => parentPort.postMessage(node.address));
    parentPort.once('message', () => node.stop());`;
  const worker = new Worker(source, { eval: true, workerData: { gate, peers: [leader.address], module: require.resolve('..') } });
  const [address] = await once(worker, 'message');
  try {
    await body(address);
  } finally {
    Atomics.store(gate, 0, 1);
    Atomics.notify(gate, 0);
    worker.postMessage('stop');
    await once(worker, 'exit');
  }
};

test("a member's blocked event loop keeps no client from the leader", async (t) => {
  const leader = await single(t, { id: 'a', admission: 'open', ...program(1) });
  await withBlockedLearner(leader, async (address) => {
    // The second client meets a member whose job for the first one is overdue.
    for (const command of ['first', 'second']) await clientOf(t, { address }).command(command);
    assert.deepStrictEqual(leader.options.snapshot(), ['first', 'second']);
  });
});

test('the only new member stops no old command while its event loop is blocked', async (t) => {
  const leader = await single(t, { id: 'a', admission: 'open', ...list() });
  await withBlockedLearner(leader, async (address) => {
    const client = clientOf(t, leader, { peers: [leader.address, address] });
    await client.status(address);
    await client.command('old', { timeout: 10_000 });
    assert.deepStrictEqual(leader.options.snapshot(), ['old']);
  });
});
