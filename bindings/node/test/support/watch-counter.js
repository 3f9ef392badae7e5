'use strict';

// One node of the installation test. Adds a number to a counter, then keeps printing its role and the total.

const { setTimeout: sleep } = require('node:timers/promises');

const Node = require('skiff-raft');

const [listen, peers, dataDir, add, timers = '{}'] = process.argv.slice(2);
let total = 0;
const options = { listen, peers: peers.split(','), dataDir, forwardCommands: true, ...JSON.parse(timers) };
const node = new Node({ ...options, apply: (by) => (total += by) });

node.ready().then(async () => {
  if (add !== '0') await node.command(Number(add));
  for (;;) {
    console.log(await node.read(() => `${node.state.name} ${total}`).catch(({ code }) => code));
    await sleep(100);
  }
});
