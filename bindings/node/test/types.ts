// Compiled by the tests, never run.

import Node = require('..');
import { ApplyFailure, restore } from '..';

interface Deposit {
  amount: number;
}

const main = async (): Promise<void> => {
  const options: Node.Options<Deposit, number> = { id: 'a', apply: ({ amount }, index) => amount + index };
  const node = new Node(options);
  const other: Node<string> = Node();
  node.join('b');
  await node.ready();
  const balance: number = await node.command({ amount: 3 }, { timeout: 100, signal: AbortSignal.timeout(5) });
  node.command({ amount: balance }, (error) => error?.code === 'ENOTLEADER' && error.leader?.length);
  const told = (error: Node.Failure | null | undefined, result?: number): void => console.log(error, result);
  node.command({ amount: balance }, { timeout: null }, told);
  // @ts-expect-error: a command of another type
  await node.command('three');
  // @ts-expect-error: a number is no id
  Node({ id: 7 });
  node.on('state', (state, { id }) => state === 'leader' && id.length);
  node.once('outgoing call', ({ id }, type) => id.length + type.length);
  node.on('RequestVote', ([args, reply]) => reply(null, args));
  node.on('disconnected', (peer, reason) => `${peer}: ${reason}`.length);
  node.on('an event of mine', (anything) => anything);
  // @ts-expect-error: an index is no text
  node.on('applied log', (index) => index.length);
  for await (const event of node.watch()) {
    if (event.type === 'applied log') console.log(event.index + 1);
  }
  const durable = new Node({ listen: '127.0.0.1:0', dataDir: 'data', peers: ['b'], snapshot: () => 1, restore: () => {} });
  const seen: number = await durable.read(() => 7);
  await other.command(String(seen));
  const failure: ApplyFailure = new ApplyFailure('busy', { cause: seen });
  const { cluster } = await restore('backup', { dataDir: 'data' });
  console.log((await Node.recover('data', { dryRun: true, skip: [3] })).summary);
  Node({ cluster, forbidBootstrap: true, encoding: 'v8', digest: () => failure.index });
  console.log((await durable.compare()).different.length, (await durable.backup('backup')).size, durable.peers[0].name);
  // @ts-expect-error: an unknown encoding
  Node({ encoding: 'xml' });
  const requiredVersion = ({ amount }: Deposit): number => (amount < 0 ? 2 : 0);
  Node({ ...options, version: 2, requiredVersion, compareStates: false, restore: (state, version) => version < 2 && state });
  new Node.Client({ peers: ['b'], requiredVersion });
  console.log((await durable.status()).members[0].version + 1, (await durable.compare()).subject === 'rejections');
  // @ts-expect-error: a version is a number
  Node({ version: '1.2.0' });
  // @ts-expect-error: the answer cannot wait
  Node({ version: 1, requiredVersion: async () => 1 });
  const secure = Node({ listen: '127.0.0.1:0', tls: 'certs/a' });
  await secure.reloadTls();
  await secure.replaceTls({ ca: ['old', Buffer.from('new')], cert: '', key: Buffer.from(''), mode: 'dial' });
  const { tls, voters } = await secure.status();
  console.log(tls?.links[0].certificate?.not_after.toFixed(), voters);
  // @ts-expect-error: the key is missing
  Node({ tls: { ca: '', cert: '' } });
  await other.stop();
  await using last = Node();
  await last.ready();
};

export = main;
