'use strict';

// Runs the example service as processes, with clients that retry and a warehouse that sometimes fails.
// Both languages have the same variables and routes.

const assert = require('node:assert');
const { spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const http = require('node:http');
const path = require('node:path');
const { json } = require('node:stream/consumers');
const { setTimeout: sleep } = require('node:timers/promises');

const { directory } = require('./native');
const addresses = require('./ports');

const CLIENTS = 6;

class Shop {
  root = directory();
  /** The number that each key's order has got. */
  acknowledged = new Map();
  /** The shipments by their key. */
  shipments = new Map();
  #members = [];
  #clients = [];
  #isOrdering = false;
  #keys = 0;

  static async create(t, command) {
    const shop = new Shop();
    const all = await addresses(6);
    let calls = 0;
    const warehouse = http.createServer(async (request, response) => {
      const shipment = await json(request).catch(() => undefined);
      if (shipment) shop.shipments.set(request.headers['idempotency-key'], shipment);
      // The shipment is stored, but its confirmation is lost.
      response.writeHead(++calls % 97 === 0 ? 500 : 200).end();
    });
    await once(warehouse.listen(0, '127.0.0.1'), 'listening');
    Object.assign(shop, { command, peers: all.slice(0, 3), fronts: all.slice(3), warehouse: warehouse.address().port });
    t.after(() => {
      shop.#isOrdering = false;
      for (const member of shop.#members) member?.child.kill('SIGKILL');
      warehouse.close().closeAllConnections();
    });
    return shop;
  }

  dataDir(at) {
    return path.join(this.root, `data-${at}`);
  }

  start(at, peers = this.peers.join()) {
    const env = {
      ...process.env,
      SHOP_ID: `n${at}`,
      SHOP_LISTEN: this.peers[at],
      SHOP_PEERS: peers,
      SHOP_DATA_DIR: this.dataDir(at),
      SHOP_HTTP: this.fronts[at],
      SHOP_WAREHOUSE: `http://127.0.0.1:${this.warehouse}/`,
    };
    const log = fs.openSync(path.join(this.root, `log-${at}`), 'a');
    const child = spawn(this.command[0], this.command.slice(1), { cwd: this.root, env, stdio: ['ignore', log, log] });
    fs.closeSync(log);
    this.#members[at] = { child, exit: once(child, 'exit') };
  }

  log(at) {
    return fs.readFileSync(path.join(this.root, `log-${at}`), 'utf8');
  }

  async exitCode(at, signal) {
    if (signal) this.#members[at].child.kill(signal);
    return (await this.#members[at].exit)[0];
  }

  async stop(at) {
    assert.strictEqual(await this.exitCode(at, 'SIGTERM'), 0, this.log(at));
  }

  async request(at, route, options) {
    try {
      const response = await fetch(`http://${this.fronts[at]}${route}`, { ...options, signal: AbortSignal.timeout(10_000) });
      return { status: response.status, text: await response.text() };
    } catch {
      return { status: 0 };
    }
  }

  order(at, key, product = key) {
    const headers = { 'Content-Type': 'application/json', ...(key && { 'Idempotency-Key': key }) };
    return this.request(at, '/orders', { method: 'POST', headers, body: JSON.stringify({ product }) });
  }

  async until(what, holds) {
    for (const deadline = Date.now() + 90_000; Date.now() < deadline; await sleep(50)) {
      const result = await holds();
      if (result) return result;
    }
    const logs = [...this.#members.keys()].map((at) => this.log(at).slice(-3000));
    throw new Error(`timed out waiting for ${what}\n${logs.join('\n---\n')}`);
  }

  async ready(...members) {
    for (const at of members) await this.until(`n${at} to be ready`, async () => (await this.request(at, '/readyz')).status === 200);
  }

  /** Each client repeats an order on the next member until it has two answers, which must be equal. */
  startClients() {
    this.#isOrdering = true;
    const client = async (at) => {
      while (this.#isOrdering) {
        const key = `key-${this.#keys++}`;
        for (let answers = 0; answers < 2; answers++) {
          const place = async () => {
            const { status, text } = await this.order(at++ % 3, key);
            assert([0, 200, 503].includes(status), `${status}: ${text}`);
            return status === 200 && text;
          };
          const number = Number(await this.until(`the order ${key}`, place));
          assert.strictEqual(number, this.acknowledged.get(key) ?? number, key);
          this.acknowledged.set(key, number);
        }
        await sleep(20);
      }
    };
    this.#clients = Array.from({ length: CLIENTS }, (_, at) => client(at));
  }

  async stopClients() {
    this.#isOrdering = false;
    await Promise.all(this.#clients);
  }

  async moreOrders() {
    const count = this.acknowledged.size + 20;
    await this.until('further orders', () => this.acknowledged.size >= count);
  }

  /** Every key has one order on every member, and one shipment under one key. */
  async verify() {
    const expected = [...this.acknowledged].sort((one, other) => one[1] - other[1]).map(([key]) => key);
    for (const at of [0, 1, 2]) {
      const list = async () => {
        const { status, text } = await this.request(at, '/orders');
        return status === 200 && JSON.parse(text);
      };
      assert.deepStrictEqual(await this.until('the orders', list), expected);
    }
    await this.until('all shipments', () => this.shipments.size >= expected.length);
    assert.deepStrictEqual([...this.shipments.values()], expected.map((product, at) => ({ order: at + 1, product })));
  }
}

module.exports = Shop;
