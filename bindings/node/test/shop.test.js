'use strict';

// The example services. With SKIFF_PROGRAM, the path of `skiff`, both are also built outside the checkout.

const assert = require('node:assert');
const { execFile } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');
const { promisify } = require('node:util');

const Node = require('..');
const { directory } = require('./support/native');
const Shop = require('./support/shop');

const { SKIFF_PROGRAM } = process.env;
const PACKAGE = path.join(__dirname, '..');
const CRATE = path.join(PACKAGE, '../../crates/skiff-raft');
const NODE_SHOP = path.join(PACKAGE, 'examples/shop/shop.mjs');
const RUST_SHOP = path.join(CRATE, 'examples/shop/main.rs');

const run = async (program, args, options) => (await promisify(execFile)(program, args, options)).stdout;

const installNode = async () => {
  const cwd = directory();
  const packed = await run('npm', ['pack', '--silent', '--pack-destination', cwd], { cwd: PACKAGE });
  await run('npm', ['install', '--offline', '--no-audit', '--no-fund', `./${packed.trim().split('\n').at(-1)}`], { cwd });
  fs.copyFileSync(NODE_SHOP, path.join(cwd, 'shop.mjs'));
  return [process.execPath, path.join(cwd, 'shop.mjs')];
};

const buildRust = async () => {
  const cwd = directory();
  const manifest = fs.readFileSync(path.join(RUST_SHOP, '../Cargo.toml'), 'utf8');
  fs.writeFileSync(path.join(cwd, 'Cargo.toml'), manifest.replace('"../.."', JSON.stringify(CRATE)));
  fs.copyFileSync(RUST_SHOP, path.join(cwd, 'main.rs'));
  fs.copyFileSync(path.join(CRATE, '../../Cargo.lock'), path.join(cwd, 'Cargo.lock'));
  await run('cargo', ['build', '--quiet', '--target-dir', 'target', '--config', 'profile.dev.debug=false'], { cwd });
  return [path.join(cwd, 'target/debug/shop')];
};

const growAndKill = async (shop) => {
  shop.start(0, '');
  await shop.ready(0);
  shop.startClients();
  await shop.moreOrders();
  assert.strictEqual((await shop.order(0, 'key-0', 'another product')).status, 422);
  assert.strictEqual((await shop.order(0, '', 'tea')).status, 400);
  assert.strictEqual((await shop.request(0, '/livez')).status, 200);

  await shop.stop(0);
  for (const at of [0, 1, 2]) shop.start(at);
  const client = new Node.Client({ peers: shop.peers });
  const voters = async () => (await client.status(shop.peers[0]).catch(() => undefined))?.members.filter(({ role }) => role === 'voter');
  await shop.until('three voters', async () => (await voters())?.length === 3).finally(() => client.close());
  for (const at of [0, 1, 2]) {
    await shop.exitCode(at, 'SIGKILL');
    await shop.moreOrders();
    shop.start(at);
    await shop.ready(at);
  }
};

const replaceAndRestore = async (shop) => {
  const skiff = (...args) => run(SKIFF_PROGRAM, args, { cwd: shop.root, env: { ...process.env, SKIFF_NODES: shop.peers.join() } });
  await shop.exitCode(0, 'SIGKILL');
  fs.rmSync(shop.dataDir(0), { recursive: true });
  shop.start(0);
  await shop.ready(0);
  await shop.moreOrders();
  await shop.stopClients();
  await shop.verify();

  // The relay records its progress a moment after each delivery.
  const isDrained = async () => {
    const client = new Node.Client({ peers: shop.peers });
    const { applied, feed_holds: [hold] } = await client.status(shop.peers[1]).finally(() => client.close());
    return applied - hold.index <= 1;
  };
  await shop.until('the hold to advance', isDrained);
  await skiff('backup', 'backup');
  for (const at of [0, 1, 2]) {
    await shop.exitCode(at, 'SIGKILL');
    fs.rmSync(shop.dataDir(at), { recursive: true });
  }
  shop.startClients();
  await skiff('restore', 'backup', '--data-dir', shop.dataDir(0), '--id', 'n0', '--listen', shop.peers[0]);
  for (const at of [0, 1, 2]) shop.start(at);
  await shop.ready(0, 1, 2);
  await shop.moreOrders();
  assert.deepStrictEqual(await shop.order(2, 'key-0'), { status: 200, text: String(shop.acknowledged.get('key-0')) });
  await shop.stopClients();
  await shop.verify();

  await skiff('member', 'remove', 'n2', '--timeout', '30s');
  assert.strictEqual(await shop.exitCode(2), 1);
  assert.match(shop.log(2), /Error: .* was removed from the cluster: stop it, and use another member/);
};

test('the shop takes every key once while it grows and its members are killed', async (t) => {
  const shop = await Shop.create(t, [process.execPath, NODE_SHOP]);
  await growAndKill(shop);
  await shop.stopClients();
  await shop.verify();
  for (const at of [0, 1, 2]) await shop.stop(at);
});

for (const [language, build] of [['Node.js', installNode], ['Rust', buildRust]]) {
  test(`the shop in ${language} is built outside the checkout, grown, killed, replaced and restored`, { skip: !SKIFF_PROGRAM }, async (t) => {
    const shop = await Shop.create(t, await build());
    await growAndKill(shop);
    await replaceAndRestore(shop);
    for (const at of [0, 1]) await shop.stop(at);
  });
}

for (const file of [NODE_SHOP, RUST_SHOP]) {
  test(`${path.basename(file)} has at most thirty lines beside its state machine and routes`, () => {
    const [, rest] = fs.readFileSync(file, 'utf8').split('// The rest of the service\n');
    assert(rest.trim().split('\n').length <= 30);
  });

  test(`the Compose file of ${path.basename(file)} has the variables of a member`, (t) => {
    const compose = fs.readFileSync(path.join(file, '../compose.yaml'), 'utf8');
    for (const [, name, value] of compose.matchAll(/(SHOP_\w+): "?([^"\s]*[^"\s,])/g)) {
      process.env[name] = value;
      t.after(() => delete process.env[name]);
    }
    const peers = ['a:7001', 'b:7001', 'c:7001'];
    assert.deepStrictEqual(Node.env('SHOP'), { id: 'c', listen: '[::]:7001', advertise: 'c:7001', peers, dataDir: '/data', insecure: true });
  });
}
