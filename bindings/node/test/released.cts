// Code that compiled against the types of the first release. Compiled by readme.test.js, never run.

import Node = require('skiff-raft');

export const use = async (node: Node<string, number>, options: Node.Options<string, number>) => {
  const status = await node.status();
  const record: Record<string, unknown> = status;
  const leader: string = status.leader;
  console.log(record, leader, status.anything.foo, status.members[0].anything.foo);
  console.log(status.state === 'stopped', status.tolerates > 0, status.peers[0].matched + 1);
  for (const key in status) console.log(status[key]);

  options.apply?.('command', 1);
  const restored: void | Promise<void> = options.restore?.(1);
  const event: Node.Event = { type: 'error', error: new Error() };
  node.on('error', (error: Error) => error.message);
  return [restored, event];
};
