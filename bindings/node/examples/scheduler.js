'use strict';

// A job scheduler that grants each time slot once, however its processes fail. Start it three times:
//
//   node examples/scheduler.js 127.0.0.1:7001 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003 data-1
//
// A timer opens a slot at each interval. The leader claims the slot in the log and then runs the job,
// so a job runs at most once. Every process prints the feed of commands.

const { Node } = require('skiff-raft');

const [listen, peers, dataDir, interval = '1000'] = process.argv.slice(2);
const print = (/** @type {object} */ line) => console.log(JSON.stringify(line));
let state = { opened: 0, granted: 0, nextAt: 0 };

/** @type {Node<{ open: true } | { claim: number, token: number }, boolean>} */
const node = new Node({
  listen,
  dataDir,
  peers: peers.split(','),
  timer: () => ({ time: state.nextAt, command: { open: true } }),
  apply(command, index, { term, time }) {
    if ('open' in command) {
      if (time >= state.nextAt) state = { ...state, opened: state.opened + 1, nextAt: time + Number(interval) };
      return true;
    }
    // A claim counts only from the current leader, and only for a slot that is still free.
    if (command.token !== term || command.claim <= state.granted) return false;
    state.granted = command.claim;
    return true;
  },
  snapshot: () => state,
  restore: (saved) => (state = saved),
});

/** @param {import('skiff-raft').Leadership} leadership */
const schedule = async ({ token, signal }) => {
  for await (const index of node.changes({ signal })) {
    if (state.granted === state.opened) continue;
    const slot = state.granted + 1;
    // After an error the claim may have been applied, so the slot is skipped rather than run twice.
    const isGranted = await node.command({ claim: slot, token }, { signal }).catch(() => false);
    // A real job passes `token` to the systems that it changes, which reject a lower one.
    if (isGranted) print({ type: 'job', slot, token, index });
  }
};

const follow = async () => {
  await node.replayed();
  // A real consumer stores its position, and resumes there.
  const { first } = await node.status();
  for await (const item of node.feed(first)) print(item);
};

process.once('SIGTERM', () => node.stop());
Promise.all([node.whileLeader(schedule), follow()]).catch((error) => {
  console.error(error);
  process.exitCode = 1;
  return node.stop();
});
