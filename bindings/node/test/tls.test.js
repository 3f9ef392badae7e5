'use strict';

const assert = require('node:assert');
const path = require('node:path');
const { test } = require('node:test');
const { pathToFileURL } = require('node:url');
const { inspect } = require('node:util');

const Node = require('..');
const { Authority, save } = require('./support/certificates');
const { FAST, backup, directory, eventually, machine, ready, single, trio, warningsOf } = require('./support/native');
const { heard, start } = require('./support/nodes');

const IDS = ['a', 'b', 'c'];
const listen = '127.0.0.1:0';
const [first, second] = ['first', 'second'].map((name) => new Authority(name));
const [a, b, c] = IDS.map((id) => first.issue(id));

const counter = () => machine(0, (sum, by) => sum + by);
const tlsOf = async (node) => (await node.status()).tls;
const mapValues = (object, map) => Object.fromEntries(Object.entries(object).map(([key, value]) => [key, map(value)]));

const assertNoKey = (value) => {
  const text = inspect(value, { depth: null, showHidden: true, maxStringLength: null });
  for (const { key } of [a, b]) assert.ok(!text.includes(key.split('\n')[2]), text);
};

// Waits until every node has links to both others, all with certificates from `issuer`.
const linked = async (nodes, issuer) => {
  for (const node of nodes) {
    await eventually(async () => {
      const { links } = await tlsOf(node);
      const names = new Set(links.map(({ name }) => name));
      return names.size === nodes.length - 1 && links.every(({ certificate }) => certificate?.issuer.includes(issuer));
    });
  }
};

test('three nodes replicate over TLS, named by their certificates', async (t) => {
  const windows = (text) => Buffer.from(`\uFEFF${text.replaceAll('\n', '\r\n')}`);
  const options = [save(a), b, mapValues(c, windows)];
  const nodes = await trio(t, (at) => ({ id: null, tls: options[at], ...counter() }));
  assert.deepStrictEqual(nodes.map(({ id, cluster }) => `${cluster.id}/${id}`), ['orders/a', 'orders/b', 'orders/c']);
  for (const node of nodes) await node.command(1);
  for (const node of nodes) assert.strictEqual(await node.read(node.options.snapshot), 3);
  await linked(nodes, 'first');
  const { mode, certificate } = await tlsOf(nodes[1]);
  assert.deepStrictEqual([mode, certificate.subject], ['require', 'skiff://orders/peer/b']);
});

test('a node without TLS or from another CA is refused', async (t) => {
  const secure = await single(t, { tls: a });
  const foreign = { ...second.issue('b'), ca: [first.ca, second.ca] };
  for (const [tls, reason] of [[false, /plaintext/], [foreign, /\bCA\b|authority|issuer/]]) {
    const stranger = start(t, { id: 'b', cluster: 'orders', listen, peers: [secure.address], tls }).on('waiting', () => {});
    await eventually(async () => (await secure.status()).connection_errors.some((error) => reason.test(error.reason)));
    assert.strictEqual(stranger.leader, undefined);
    await stranger.stop();
  }
  assert.deepStrictEqual(secure.peers, []);
});

test('a running cluster rotates its CA without a failed command', async (t) => {
  const dir = save(a);
  const patient = { minElectionTimeout: 2000, maxElectionTimeout: 3000 };
  const nodes = await trio(t, (at) => ({ tls: [dir, b, c][at], ...patient, ...counter() }));
  const renewed = IDS.map((id) => second.issue(id));
  const both = first.ca + second.ca;
  let [count, isDone] = [0, false];
  const load = async () => {
    for (; !isDone; count++) await nodes[count % 3].command(1);
  };
  const rotate = async () => {
    for (const [sets, ca, issuer] of [[[a, b, c], both, 'first'], [renewed, both, 'second'], [renewed, second.ca, 'second']]) {
      save({ ...sets[0], ca }, dir);
      await nodes[0].reloadTls();
      for (const at of [1, 2]) await nodes[at].replaceTls({ ...sets[at], ca });
      for (const node of nodes) assert.strictEqual((await tlsOf(node)).authorities.length, ca === both ? 2 : 1);
      await linked(nodes, issuer);
    }
  };
  await Promise.all([load(), rotate()].map((running) => running.finally(() => (isDone = true))));
  for (const node of nodes) assert.strictEqual(await node.read(node.options.snapshot), count);
});

test('a revocation list disconnects a node', async (t) => {
  const founder = await ready(t, { tls: a, listen, bootstrap: true, admission: 'open' });
  await ready(t, { tls: b, listen, peers: [founder.address] });
  await eventually(async () => (await tlsOf(founder)).links.length > 0);
  const disconnected = heard(founder, 'disconnected');
  await founder.replaceTls({ ...a, crl: first.revoke(b.cert) });
  assert.strictEqual((await disconnected)[0], 'b');
  await eventually(async () => (await tlsOf(founder)).links.length === 0);
  assert.strictEqual((await tlsOf(founder)).revoked, 1);
});

test('the mode accept admits a plaintext node until it is replaced by require', async (t) => {
  const founder = await ready(t, { tls: { ...a, mode: 'accept' }, listen, bootstrap: true, admission: 'open' });
  await ready(t, { cluster: 'orders', listen, peers: [founder.address] });
  await eventually(async () => (await tlsOf(founder)).links.some(({ certificate }) => certificate === null));
  await founder.replaceTls(a);
  await eventually(async () => (await tlsOf(founder)).links.length === 0);
});

test('unusable credentials throw at once, without the key', () => {
  for (const [options, code, message] of [
    [{ tls: true }, 'EOPTIONS', /a directory or an object/],
    [{ tls: '' }, 'EOPTIONS', /empty/],
    [{ tls: a.key }, 'EOPTIONS', /must be a directory/],
    [{ tls: Buffer.from(a.key) }, 'EOPTIONS', /a directory or an object/],
    [{ tls: new URL('data:,') }, 'EOPTIONS', /file:/],
    [{ tls: { ...a, ca: undefined } }, 'EOPTIONS', /tls\.ca must be a string or a Buffer/],
    [{ tls: { ...a, key: 'certs/a/tls.key' } }, 'EOPTIONS', /tls\.key .*not its path/],
    [{ tls: { ...a, mode: a.key } }, 'EOPTIONS', /tls\.mode must be/],
    [{ tls: { ...a, passphrase: a.key } }, 'EOPTIONS', /passphrase is unknown/],
    [{ tls: a, id: 'x' }, 'EOPTIONS', /id is 'x', but the certificate is for 'a'/],
    [{ tls: a, cluster: 'x' }, 'EOPTIONS', /cluster is 'x', but the certificate is for 'orders'/],
    [{ tls: a, listen: null, dataDir: directory() }, 'EOPTIONS', /needs options\.listen/],
    [{ tls: a, insecure: true }, 'EOPTIONS', /insecure/],
    [{ tls: path.join(directory(), 'missing') }, 'ETLS', /missing/],
    [{ tls: { ...a, key: b.key } }, 'ETLS', /key/],
    [{ tls: { ...a, cert: a.key } }, 'ETLS', /certificate/],
    [{ tls: { ...a, key: a.key.replaceAll('\n', ' ') } }, 'ETLS', /key/],
    [{ tls: { ...a, key: a.key.replaceAll('\n', '\\n') } }, 'ETLS', /key/],
    [{ tls: { ...a, ca: second.ca } }, 'ETLS', /CA|authority|issuer/],
    [{ tls: first.issue('shop', 'write') }, 'ETLS', /role write/],
  ]) {
    assert.throws(() => Node({ listen, bootstrap: true, ...options }).stop(), (error) => {
      assertNoKey(error);
      assert.ok(!error.message.includes([...Buffer.from(a.key.split('\n')[2])].join(', ')));
      assert.match(`${error.code} ${error.message}`, new RegExp(`^${code} .*(${message.source})`));
      return true;
    });
  }
});

test('a rejected change keeps the previous credentials', async (t) => {
  const dir = save(a);
  const [onDisk, inMemory, plain] = await Promise.all([pathToFileURL(dir), a, null].map((tls) => single(t, { tls })));
  const { certificate } = await tlsOf(inMemory);
  for (const change of [{ key: b.key }, b]) {
    save(change, dir);
    await assert.rejects(onDisk.reloadTls(), { code: 'ETLS' });
    await assert.rejects(inMemory.replaceTls({ ...a, ...change }), { code: 'ETLS' });
    for (const node of [onDisk, inMemory]) assert.deepStrictEqual((await tlsOf(node)).certificate, certificate);
  }
  assert.strictEqual(typeof (await tlsOf(onDisk)).reload_error, 'string');
  await assert.rejects(inMemory.replaceTls(dir), { code: 'EOPTIONS' });
  await assert.rejects(inMemory.reloadTls(), { code: 'EUNSUPPORTED' });
  await assert.rejects(onDisk.replaceTls(a), { code: 'EUNSUPPORTED' });
  await assert.rejects(plain.reloadTls(), { code: 'EUNSUPPORTED' });
  assert.strictEqual(await tlsOf(plain), null);
  await onDisk.stop();
  await assert.rejects(onDisk.reloadTls(), { code: 'ESTOPPED' });
});

test('a node hides its key, and its options restart it with the latest credentials', async (t) => {
  const node = await single(t, { tls: a, listen, dataDir: directory() });
  for (const value of [node, await node.status(), JSON.stringify(node.options)]) assertNoKey(value);
  await node.replaceTls(second.issue('a'));
  await node.stop();
  assert.match((await tlsOf(await ready(t, { ...node.options }))).certificate.issuer, /second/);
});

test('a restored node takes its name from the certificate', async (t) => {
  const source = await single(t, { tls: a, ...counter() });
  await source.command(7);
  const options = { tls: b, listen, dataDir: directory(), ...counter() };
  assert.strictEqual((await Node.restore(await backup(source), options)).id, 'b');
  assert.strictEqual(await (await ready(t, options)).read(options.snapshot), 7);
});

test('with custom providers, tls is left to the program', async (t) => {
  const warnings = warningsOf(t, 'EOPTIONS');
  const node = await ready(t, { tls: a, ...FAST });
  assert.strictEqual(node.options.tls, a);
  assert.match(warnings().join(), /options\.tls is ignored/);
  assertNoKey(warnings());
});

test("a client uses its certificate's cluster, and is limited to its role", async (t) => {
  const node = await single(t, { tls: a, apply: (by) => by + 1 });
  const connect = (tls) => {
    const client = new Node.Client({ peers: [node.address], tls, commandTimeout: 60_000 });
    t.after(() => client.close());
    return client;
  };
  const client = connect(first.issue('app', 'write'));
  assertNoKey(connect(b));
  assert.strictEqual(await client.command(1), 2);
  await assert.rejects(client.remove('a'), { code: 'EDENIED' });
  await assert.rejects(connect(second.issue('app', 'write')).command(1), { code: 'ETLS' });
});

test('a client without TLS is told the option', async (t) => {
  const node = await single(t, { tls: a });
  const client = new Node.Client({ peers: [node.address], cluster: 'orders', commandTimeout: 100 });
  t.after(() => client.close());
  let message;
  await eventually(async () => /requires TLS/.test((message = (await client.command(1).catch((error) => error)).message)));
  assert.match(message, /the option tls/);
  assert.doesNotMatch(message, /--tls/);
});
