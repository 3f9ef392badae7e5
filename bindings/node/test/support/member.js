'use strict';

// Members in processes of their own, which a test can block or suspend.

const { fork } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');

const Node = require('../..');
const addresses = require('./ports');

const serve = (options) => {
  const node = new Node({ ...options, apply: (command, index, { time }) => time });
  process.on('disconnect', () => process.exit());
  // Blocks the event loop until the parent writes a byte or ends.
  process.on('message', () => fs.readSync(0, Buffer.alloc(1)));
  node.whileLeader(({ token, signal }) => {
    process.send(token);
    return once(signal, 'abort');
  });
};

// `token` is that of the member's latest leader task. A command's result is its log time.
const spawnMembers = async (t, count, own) => {
  const peers = await addresses(count);
  const client = new Node.Client({ peers, commandTimeout: 60_000, exactlyOnce: true });
  t.after(() => client.close());
  const members = peers.map((listen, at) => {
    const options = { listen, peers, inMemory: true, minElectionTimeout: 600, maxElectionTimeout: 800, ...own(at) };
    const child = fork(__filename, [JSON.stringify(options)], { execArgv: ['--no-warnings'], stdio: ['pipe', 1, 2, 'ipc'] });
    t.after(() => child.kill('SIGKILL'));
    const member = { child, token: 0, block: () => child.send(0), unblock: () => child.stdin.write('.'), status: () => client.status(listen) };
    child.on('message', (token) => (member.token = token));
    return member;
  });
  return { client, members };
};

if (require.main === module) serve(JSON.parse(process.argv[2]));

module.exports = spawnMembers;
