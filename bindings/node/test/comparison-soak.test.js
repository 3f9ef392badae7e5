'use strict';

// Restarts, snapshots, replacements and deployments of a correct program report no difference.

const assert = require('node:assert');
const fs = require('node:fs');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');

const { IDS, deployment, retried } = require('./support/deployment');
const { eventually } = require('./support/native');

const seconds = Number(process.env.SKIFF_SOAK_SECONDS ?? 0);
const skip = seconds === 0 && 'set SKIFF_SOAK_SECONDS';

// Each release adds a field to the state, and one to every note.
const program = (release) => () => {
  const added = Object.fromEntries(Array.from({ length: release }, (_, at) => [`added${at}`, at + 1]));
  const notes = new Map();
  const byDay = {};
  return {
    snapshotAfter: 200,
    apply({ name, text, tag }, index) {
      if (text === undefined && !notes.delete(name)) throw new Error('no such note');
      if (text !== undefined) notes.set(name, { text, tag, zero: -0, ...added });
      byDay[index % 31] = (byDay[index % 31] ?? 0) + 1;
    },
    snapshot: () => ({ notes: [...notes], byDay, ...added }),
    restore(state) {
      notes.clear();
      // A restored member has another order than one that has replayed the log.
      for (const [name, note] of state.notes.toReversed()) notes.set(name, { ...added, ...note });
      for (const day of Object.keys(byDay)) delete byDay[day];
      Object.assign(byDay, state.byDay);
    },
  };
};

test('a correct program is never reported as diverged', { skip, timeout: (seconds + 300) * 1000 }, async (t) => {
  const cluster = await deployment(t, program(0));
  const client = cluster.client();
  const end = performance.now() + seconds * 1000;
  const load = (async () => {
    for (let at = 0; performance.now() < end; at++) {
      const command = { name: `n${(at * 7) % 500}`, text: at % 5 === 0 ? undefined : `text ${at}`, tag: at % 3 === 0 ? 'tag' : undefined };
      await client.command(command).catch(() => {});
      await sleep(20);
    }
  })();

  const releases = { a: 0, b: 0, c: 0 };
  const steps = {
    restart: (id) => cluster.restart(id, program(releases[id])),
    snapshot: (id) => retried(() => cluster.nodes[id].snapshot()),
    deploy: (id) => cluster.restart(id, program((releases[id] = Math.min(...Object.values(releases)) + 1))),
    async replace(id) {
      await cluster.nodes[id].stop();
      fs.rmSync(cluster.nodes[id].options.dataDir, { recursive: true });
      const node = cluster.launch(id, program(releases[id]));
      await eventually(async () => {
        const { members } = await node.status();
        return members.length === 3 && members.every(({ role }) => role === 'voter');
      });
    },
  };
  const kinds = ['snapshot', 'restart', 'deploy', 'deploy', 'deploy', 'snapshot', 'replace'];
  let count = 0;
  for (; performance.now() < end; count++) {
    await steps[kinds[count % kinds.length]](IDS[count % IDS.length]);
    // Every member must pass an automatic comparison after each step.
    const { index } = await client.commandIndexed({ name: 'step', text: `${count}` });
    const hasPassed = async (id) => (await cluster.nodes[id].status()).equal > index;
    for (const id of IDS) await eventually(async () => cluster.reports.length > 0 || hasPassed(id));
    assert.deepStrictEqual([cluster.errors, cluster.reports], [[], []]);
  }
  await load;
  t.diagnostic(`${count} steps, up to release ${releases.a}`);
});
