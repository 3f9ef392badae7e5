'use strict';

// A member in a process of its own, whose state is a sum. Each message is a call, and gets one reply.

const Node = require('../..');

const options = JSON.parse(process.argv[2]);
let sum = 0;
const node = new Node({ ...options, apply: (by) => (sum += by) });
const client = new Node.Client({ peers: options.peers, commandTimeout: options.commandTimeout });

const calls = {
  state: () => node.state.name,
  sum: () => node.read(() => sum),
  // No message between the two steps, so that the command arrives before the leader misses its followers.
  async signalAndAdd({ pids, signal, caller, timeout }) {
    await client.command(0);
    for (const pid of pids) process.kill(pid, signal);
    return (caller === 'client' ? client : node).command(5, { timeout });
  },
};

process.on('disconnect', () => process.exit());
process.on('message', async ({ id, call, input }) => {
  try {
    process.send({ id, result: await calls[call](input) });
  } catch ({ code, outcome }) {
    process.send({ id, code, outcome });
  }
});
