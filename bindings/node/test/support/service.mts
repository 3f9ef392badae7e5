// A service with a durable database, for `service.test.js`. Its parent controls it through messages.

import { setTimeout as sleep } from 'node:timers/promises';

import Database from 'libsql';
import { ApplyFailure, type Failure, Node } from 'skiff-raft';

interface Settings {
  listen: string;
  peers: string[];
  tls: string;
  directory: string;
  isFounder: boolean;
  /** The milliseconds that each command takes. */
  delay: number;
}

const settings: Settings = JSON.parse(process.argv[2]);
const db = new Database(`${settings.directory}/service.db`);
// Without a unique key, a command that is applied twice leaves two rows.
db.exec('PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS rows (id); CREATE TABLE IF NOT EXISTS progress AS SELECT 0 AS applied');

const column = <T,>(query: string) => (db.prepare(query).raw().all() as [T][]).map(([value]) => value);
const rows = () => column<string>('SELECT id FROM rows ORDER BY rowid');
const insert = (ids: string[], index: number) => {
  for (const id of ids) db.prepare('INSERT INTO rows VALUES (?)').run(id);
  db.prepare('UPDATE progress SET applied = ?').run(index);
};

const node = new Node<string, void>({
  listen: settings.listen,
  peers: settings.peers,
  tls: settings.tls,
  dataDir: `${settings.directory}/data`,
  forbidBootstrap: !settings.isFounder,
  admission: 'invitation',
  forwardCommands: true,
  logger: console,
  metrics: true,
  lastAppliedCommitIndex: () => column<number>('SELECT applied FROM progress')[0],
  async apply(id, index) {
    if (settings.delay > 0) await sleep(settings.delay);
    try {
      db.transaction(() => insert([id], index))();
    } catch (cause) {
      throw new ApplyFailure('the database has failed', { cause });
    }
  },
  snapshot: rows,
  restore: (ids: string[], _version: number, index: number) =>
    db.transaction(() => {
      db.exec('DELETE FROM rows');
      insert(ids, index);
    })(),
});

const conditions: string[] = [];
node.on('condition', ({ code }) => conditions.push(code));

const calls: Record<string, (...args: any[]) => unknown> = {
  command: (id: string) => node.command(id),
  conditions: () => conditions,
  metrics: () => node.metrics(),
  replace: (name: string, address: string) => node.replace(name, address),
  replayed: () => node.replayed(),
  rows: () => node.read(rows),
  setDelay: (delay: number) => (settings.delay = delay),
  snapshot: () => node.snapshot(),
  status: () => node.status(),
  stop: () => node.stop(),
};

process.on('message', async ({ token, name, args }: { token: number; name: string; args: unknown[] }) => {
  try {
    process.send?.({ token, result: await calls[name](...args) });
  } catch (error) {
    const { message, code, outcome } = error as Failure;
    process.send?.({ token, error: { message, code, outcome } });
  }
});
process.once('disconnect', () => process.exit());
process.send?.({ token: 0 });
