'use strict';

const assert = require('node:assert');
const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const { test } = require('node:test');
const ts = require('typescript');

const Node = require('..');
const { COMMANDS, IN_SNAPSHOT } = require('./support/fixture-parts');
const { directory, machine, single } = require('./support/native');
const { start } = require('./support/nodes');
const addresses = require('./support/ports');
const { LOCK_RELEASES, NEWEST_RELEASE, PARTS_RELEASES, RELEASES, fixture } = require('./support/releases');

const IDS = ['a', 'b', 'c'];

for (const release of RELEASES) {
  test(`data directories written by ${release} open with every value`, async (t) => {
    const cwd = fs.mkdtempSync(path.join(os.tmpdir(), 'skiff-raft-'));
    process.once('exit', () => fs.rmSync(cwd, { recursive: true }));
    execFileSync('tar', ['-xzf', fixture(release, 'node.tar.gz')], { cwd });
    const peers = await addresses(3);
    const states = IDS.map(() => []);
    const restored = [];
    const nodes = IDS.map((id, at) =>
      start(t, {
        id,
        peers,
        listen: peers[at],
        dataDir: path.join(cwd, id),
        forwardCommands: true,
        commandTimeout: 30_000,
        apply: (command) => states[at].push(command),
        snapshot: () => states[at],
        restore: (state) => {
          states[at] = state;
          restored[at] = state.length;
        },
      }),
    );
    const written = Array.from({ length: 40 }, (_, number) => ({ number, list: ['größe', null, 0.5] }));
    for (const [at, node] of nodes.entries()) {
      await node.ready();
      assert.deepStrictEqual(await node.read(() => states[at]), written);
      const { members } = await node.status();
      assert.deepStrictEqual(members.map(({ name, role }) => `${name} ${role}`).sort(), ['a voter', 'b voter', 'c voter']);
    }
    assert.strictEqual(restored[0], 20, 'the snapshot was read');
    assert.strictEqual(await nodes[0].command('new'), 41);
  });
}

// The commands that support/fixture-locks.js sends with each encoding.
const BESIDE_LOCKS = {
  json: [{ number: 1 }, { number: 2 }],
  v8: [new Map([[1n, new Date(1)]]), new Map([[2n, new Date(2)]])],
};

for (const release of LOCK_RELEASES) {
  for (const [encoding, commands] of Object.entries(BESIDE_LOCKS)) {
    test(`locks written by ${release} keep their owners, tokens and waiters, with ${encoding}`, async (t) => {
      const cwd = directory();
      execFileSync('tar', ['-xzf', fixture(release, 'node-locks.tar.gz')], { cwd });
      const list = machine([], (state, command) => [...state, command]);
      const node = await single(t, { dataDir: path.join(cwd, encoding), locks: true, encoding, ...list });
      assert.deepStrictEqual(await node.read(list.snapshot), commands);

      const written = JSON.parse(fs.readFileSync(path.join(cwd, `${encoding}.locks.json`), 'utf8'));
      const waiters = written.map(([name, , , , queue]) => [name, queue.length]);
      assert.deepStrictEqual(waiters, [['in snapshot', 1], ['in log', 0]]);
      assert.deepStrictEqual(node.engine.backend.machine.locks.save(), written);

      const options = { ttl: 600_000 };
      assert.strictEqual(await node.tryLock('in snapshot', options), null);
      assert.strictEqual(await node.tryLock('in log', options), null);
      const lock = await node.tryLock('released', options);
      assert(written.every(([, , token]) => token < lock.token));
      await lock.release();
    });
  }
}

/** Starts a node, and returns the parts that it restores and the commands that it applies after them. */
const loadParts = async (t, options) => {
  const loaded = { parts: [], tail: [] };
  const node = await single(t, {
    ...options,
    apply: (command) => loaded.tail.push(command),
    snapshotParts: () => [...loaded.parts, ...loaded.tail],
    async restoreParts(parts) {
      for await (const part of parts) loaded.parts.push(part);
    },
  });
  return node.read(() => loaded);
};

for (const release of PARTS_RELEASES) {
  for (const [encoding, commands] of Object.entries(COMMANDS)) {
    test(`a snapshot and a backup written by ${release} keep their parts, with ${encoding}`, async (t) => {
      const cwd = directory();
      execFileSync('tar', ['-xzf', fixture(release, 'node-parts.tar.gz')], { cwd });
      const parts = commands.slice(0, IN_SNAPSHOT);
      const tail = commands.slice(IN_SNAPSHOT);
      assert.deepStrictEqual(await loadParts(t, { dataDir: path.join(cwd, encoding), encoding }), { parts, tail });

      const restored = { dataDir: directory(), encoding };
      await Node.restore(path.join(cwd, `${encoding}.backup`), restored);
      assert.deepStrictEqual(await loadParts(t, restored), { parts, tail: [] });
    });
  }
}

/** Lists each declared name with those that enclose it, as in `Node.Options.timer`. */
const declaredIn = (file) => {
  const names = new Set();
  const visit = (node, prefix) => {
    if (ts.isParameter(node) || ts.isTypeParameterDeclaration(node)) return;
    const name = node.name ? `${prefix}.${node.name.getText()}` : prefix;
    names.add(name);
    ts.forEachChild(node, (child) => visit(child, name));
  };
  visit(ts.createSourceFile(file, fs.readFileSync(file, 'utf8'), ts.ScriptTarget.Latest, true), '');
  return names;
};

// The changelog names the successor of each. Empty the list when a release is recorded.
const REMOVED_NAMES = ['.Node.Options.stopOnDivergence', '.Node.Loose', '.Node.LooseStatus', '.Node.LooseStatus.members', '.Node.LooseStatus.peers'];

test('every method, option, field and event of the newest release is still declared, or listed as removed', () => {
  const current = declaredIn(path.join(__dirname, '../index.d.ts'));
  assert(current.has('.Node.Options.timer'));
  const missing = [...declaredIn(fixture(NEWEST_RELEASE, 'index.d.ts'))].filter((name) => !current.has(name));
  assert.deepStrictEqual(missing, REMOVED_NAMES);
});
