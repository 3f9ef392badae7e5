// Compiled by readme.test.js as an ES module, never run.

import Default, { Client, Node, type Failure, type Lock, type Role, type Status } from 'skiff-raft';

type Command = { add: number } | { tick: true };

const node: Node<Command, number> = new Node({
  apply: (command: Command, index, { time }) => ('add' in command ? command.add + index : time),
  timer: () => ({ time: 5, command: { tick: true } }),
});
export const same: Default<Command, number> = node;
export const role: Role = node.role;

node.on('error', (error) => error.code.length);
node.on('snapshot taken', ({ index, size }) => index + size);
// @ts-expect-error: this event has no such field
node.on('slow machine', ({ size }) => size);
// @ts-expect-error: an index is a number
(await node.status()).committed.length;
const exact = await node.status();
export const status: Status = exact;
// @ts-expect-error: the status has no such field
exact.comitted;
// @ts-expect-error: there may be no leader
exact.leader.length;
// @ts-expect-error: the log time is a number
new Node({ apply: (command, index, { time }) => time.length });
// @ts-expect-error: an unknown consistency
await node.read(() => 1, { consistency: 'eventual' });

const { result, index } = await node.commandIndexed({ add: 1 });
export const seen: number = await node.read(() => result, { consistency: { atLeast: index } });
export const token: number | undefined = await node.whileLeader(({ token }) => token);
for await (const item of node.feed(index)) {
  // @ts-expect-error: a skipped item has no command
  item.command;
  if (item.type === 'command' && 'add' in item.command) item.command.add.toFixed();
}
await using lock: Lock = await node.lock('name', { ttl: 1000 });

const client: Client<Command, number> = new Client({ peers: ['127.0.0.1:7001'] });
await client.command({ add: lock.token }).catch(({ position }: Failure) => position && client.outcome(position));
// @ts-expect-error: a command of another type
await client.command('add');
// @ts-expect-error: the lock may be held
(await client.tryLock('name')).token;

const outbox = new Node({ emits: true, apply: (count: number, index, { emit }) => emit(`ship ${count}`) });
for await (const { emitted, cursor } of outbox.feedFrom<string>(outbox.cursor())) await outbox.holdFeed(emitted[0], cursor);

// A URL is accepted, `node.options` has its path, and typed options still give the node's types.
export const path: string | null | undefined = new Node({ dataDir: new URL('data', import.meta.url) }).options.dataDir;
const typed = new Node(node.options);
// @ts-expect-error: not a command
await typed.command('text');
// @ts-expect-error: the result is a number
(await typed.command({ add: 1 })).length;
