'use strict';

// A replicated, durable key-value store over HTTP. Start it three times:
//
//   node examples/kv.js 127.0.0.1:7001 8001 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
//   node examples/kv.js 127.0.0.1:7002 8002 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
//   node examples/kv.js 127.0.0.1:7003 8003 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
//
//   curl -X PUT -d hello http://127.0.0.1:8001/greeting
//   curl http://127.0.0.1:8002/greeting

const http = require('node:http');

const Node = require('skiff-raft');

const [listen, port, peers] = process.argv.slice(2);
let store = new Map();

const node = new Node({
  listen,
  peers: peers.split(','),
  dataDir: `data-${listen.replace(':', '-')}`,
  forwardCommands: true,
  apply: ({ key, value }) => void store.set(key, value),
  snapshot: () => [...store],
  restore: (entries) => (store = new Map(entries)),
});

const answer = async (request) => {
  const key = request.url.slice(1);
  if (request.method === 'GET') return (await node.read(() => store.get(key))) ?? null;
  let value = '';
  for await (const piece of request) value += piece;
  await node.command({ key, value });
  return value;
};

// A client may repeat a request after 503, so a command that may have been applied gets 504.
const statusOf = ({ outcome = 'not applied' }) => (outcome === 'not applied' ? 503 : 504);

const server = http.createServer((request, response) => {
  answer(request).then(
    (value) => response.writeHead(value === null ? 404 : 200).end(value),
    (error) => response.writeHead(statusOf(error)).end(`${error.code}: ${error.message}`),
  );
});

node.replayed().then(() => server.listen(port, '127.0.0.1', () => console.log('ready')));
process.once('SIGTERM', () => node.stop());
// A failure of the node rejects this promise, which ends the process with an error.
node.stopped().then(() => process.exit());
