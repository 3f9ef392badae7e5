// A shop that takes each order once, and tells a warehouse about it. Every member serves HTTP.
//
// Without any variable, it runs one node, with its data in `shop-data`. `compose.yaml` runs three.
//
//   node examples/shop/shop.mjs
//   curl -H 'Idempotency-Key: 1' --json '{"product": "tea"}' 127.0.0.1:8080/orders
//   curl 127.0.0.1:8080/orders

import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';

import Node from 'skiff-raft';

// The state machine

/** @type {string[]} The product of each order. */
let orders = [];

const shop = {
  emits: /** @type {const} */ (true),
  /** @type {(order: { product: string }, index: number, context: { emit(item: unknown): void }) => number} */
  apply({ product }, _, { emit }) {
    orders.push(product);
    emit({ order: orders.length, product });
    return orders.length;
  },
  snapshot: () => orders,
  restore: (/** @type {string[]} */ saved) => (orders = saved),
};

// The routes

/**
 * @param {import('node:http').IncomingMessage} request
 * @returns {Promise<[status: number, body: unknown]>}
 */
const route = async (request) => {
  const { method, url, headers } = request;
  if (url === '/livez') return [200, 'ok'];
  if (url === '/readyz') return [200, await node.readiness({ timeout: 1000 })];
  if (url !== '/orders') return [404, 'not found'];
  if (method !== 'POST') return [200, await node.read(() => [...orders])];

  const key = headers['idempotency-key'];
  if (!key || typeof key !== 'string') return [400, 'the header Idempotency-Key is missing'];
  const order = /** @type {{ product?: unknown } | null} */ (await json(request).catch(() => null));
  if (typeof order?.product !== 'string') return [400, 'expected JSON with a product'];
  return [200, await node.command({ product: order.product }, { key })];
};

/** @type {import('node:http').RequestListener} */
const respond = async (request, response) => {
  // With its key, the client can safely repeat a request after 503, on any member.
  const failed = (/** @type {any} */ error) => [error.code === 'EKEYREUSED' ? 422 : 503, error.message];
  const [status, body] = await route(request).catch(failed);
  response.writeHead(status, { 'Content-Type': 'application/json' }).end(JSON.stringify(body));
};

// The rest of the service

const { SHOP_HTTP = '127.0.0.1:8080', SHOP_WAREHOUSE = 'http://127.0.0.1:9000' } = process.env;

/** @type {(key: string, shipment: unknown) => Promise<void>} */
const ship = async (key, shipment) => {
  const response = await fetch(SHOP_WAREHOUSE, {
    method: 'POST',
    headers: { 'Idempotency-Key': key },
    body: JSON.stringify(shipment),
    signal: AbortSignal.timeout(5000),
  });
  await response.body?.cancel();
  if (!response.ok) throw new Error(`the warehouse has answered ${response.status}`);
};

const node = new Node({ ...Node.env('SHOP'), ...shop, logger: console });
const { hostname, port } = new URL(`http://${SHOP_HTTP}`);
const server = createServer(respond).listen(Number(port), hostname);
await Promise.all([node.run(), node.relay('warehouse', ship)]);
server.close();
