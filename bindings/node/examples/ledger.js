'use strict';

// A replicated ledger whose state is in SQLite, over HTTP. It needs the package `libsql`; `better-sqlite3` has the same
// methods. Start it three times:
//
//   node examples/ledger.js 127.0.0.1:7001 8001 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
//   node examples/ledger.js 127.0.0.1:7002 8002 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
//   node examples/ledger.js 127.0.0.1:7003 8003 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
//
//   curl -d 5 http://127.0.0.1:8001/ann
//   curl http://127.0.0.1:8002/ann

const http = require('node:http');
const { text } = require('node:stream/consumers');

const Database = require('libsql');
const Node = require('skiff-raft');

const [listen, port, peers] = process.argv.slice(2);
const name = listen.replace(':', '-');

// SQLite would create files that all users can read.
process.umask(0o077);
const db = new Database(`ledger-${name}.db`);
db.exec(`PRAGMA journal_mode = WAL;
  CREATE TABLE IF NOT EXISTS accounts (name TEXT PRIMARY KEY, balance INTEGER NOT NULL);
  CREATE TABLE IF NOT EXISTS progress AS SELECT 0 AS applied`);
const add = db.prepare('INSERT INTO accounts VALUES (?, ?) ON CONFLICT DO UPDATE SET balance = balance + excluded.balance');

/** @param {string} account */
const balanceOf = (account) => Object(db.prepare('SELECT balance FROM accounts WHERE name = ?').get(account)).balance ?? 0;

/**
 * Commits a change together with its index, so that no crash can separate them.
 * @param {number} index
 * @param {() => void} change
 */
const commit = (index, change) =>
  db.transaction(() => {
    change();
    db.prepare('UPDATE progress SET applied = ?').run(index);
  })();

const node = new Node({
  listen,
  peers: peers.split(','),
  dataDir: `data-${name}`,
  forwardCommands: true,
  logger: console,
  lastAppliedCommitIndex: () => Object(db.prepare('SELECT applied FROM progress').get()).applied,
  apply({ account, amount }, index) {
    // A rejection depends only on the command, so it is the same on every member.
    if (!Number.isInteger(amount) || Math.abs(amount) > 1e9) throw new RangeError('the amount must be a whole number of at most a billion');
    try {
      commit(index, () => add.run(account, amount));
      return balanceOf(account);
    } catch (cause) {
      // A full disk concerns only this member, which retries the command unless it was committed.
      throw new Node.ApplyFailure('cannot write to the database', { cause });
    }
  },
  snapshot: () => db.prepare('SELECT name, balance FROM accounts ORDER BY name').raw().all(),
  restore: (accounts, _version, index) =>
    commit(index, () => {
      db.exec('DELETE FROM accounts');
      for (const account of accounts) add.run(account);
    }),
});

/** @param {http.IncomingMessage} request */
const answer = async (request) => {
  const account = String(request.url).slice(1);
  if (request.method === 'GET') return node.read(() => balanceOf(account));
  return node.command({ account, amount: Number(await text(request)) });
};

/** @param {Error & { outcome?: string }} error */
const statusOf = ({ name, outcome = 'not applied' }) => {
  if (['RangeError', 'TypeError'].includes(name)) return 400;
  // A client may repeat a request after 503, so a payment that may have been applied gets 504.
  return outcome === 'not applied' ? 503 : 504;
};

const server = http.createServer((request, response) => {
  answer(request).then(
    (balance) => response.end(`${balance}\n`),
    (error) => response.writeHead(statusOf(error)).end(`${error.message}\n`),
  );
});

node.replayed().then(() => server.listen(Number(port), '127.0.0.1', () => console.log('ready')));
process.once('SIGTERM', () => node.stop());
// A failure of the node rejects this promise, which ends the process with an error.
node.stopped().then(() => process.exit());
