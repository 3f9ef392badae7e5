'use strict';

// The cluster of each release opens while one of its three members stays down. The membership has
// that member's feature level as the release recorded it, which keeps the level in use from rising.

const assert = require('node:assert');
const { execFileSync } = require('node:child_process');
const path = require('node:path');
const { test } = require('node:test');

const { directory, eventually, machine, ready } = require('./support/native');
const addresses = require('./support/ports');
const { RELEASES, fixture } = require('./support/releases');

const IDS = ['a', 'b', 'c'];
// The feature level of the record of rejections, which every Node.js cluster uses as soon as it can.
const REJECTIONS = 7;

const levelOf = async ({ node }) => (await node.status()).feature_level_in_use;
const commandsOf = ({ node, list }) => node.read(list.snapshot);

for (const [position, release] of RELEASES.entries()) {
  test(`two members of ${release} serve without the third, which then catches up`, async (t) => {
    const cwd = directory();
    execFileSync('tar', ['-xzf', fixture(release, 'node.tar.gz')], { cwd });
    const peers = await addresses(3);
    const open = async (at) => {
      const list = machine([], (state, command) => [...state, command]);
      const own = { id: IDS[at], listen: peers[at], dataDir: path.join(cwd, IDS[at]) };
      return { list, node: await ready(t, { peers, forwardCommands: true, ...own, ...list }) };
    };
    const written = Array.from({ length: 40 }, (_, number) => ({ number, list: ['größe', null, 0.5] }));

    const present = await Promise.all([open(0), open(1)]);
    await present[0].node.command('new');
    const hasRejections = position >= RELEASES.indexOf('2bbf032');
    for (const member of present) {
      assert.deepStrictEqual(await commandsOf(member), [...written, 'new']);
      assert.strictEqual((await levelOf(member)) >= REJECTIONS, hasRejections);
    }

    const returned = await open(2);
    assert.deepStrictEqual(await commandsOf(returned), [...written, 'new']);
    await eventually(async () => (await levelOf(returned)) >= REJECTIONS);
  });
}
