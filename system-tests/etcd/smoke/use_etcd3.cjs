/** @file Smoke test of the npm package etcd3. Usage: node use_etcd3.cjs HOST PORT */

const assert = require("node:assert/strict");
const { on, once } = require("node:events");
const { Etcd3, EtcdLockFailedError } = require("etcd3");

/**
 * Checks reads, writes and watches.
 * @param {Etcd3} client
 * @returns {Promise<void>}
 */
async function checkKeys(client) {
  const watcher = await client.watch().key("k/a").create();
  const responses = on(watcher, "data");

  await client.put("k/a").value("1");
  await client.put("k/b").value("2");
  for (const expected of [true, false]) {
    const swap = client.if("k/a", "Value", "==", "1").then(client.put("k/a").value("3"));
    assert.equal((await swap.commit()).succeeded, expected);
  }
  assert.deepEqual(await client.getAll().prefix("k/").strings(), { "k/a": "3", "k/b": "2" });
  assert.equal((await client.delete().prefix("k/")).deleted, "2");
  assert.equal(await client.get("k/a"), null);
  console.log("put, range, transaction and delete");

  const events = [];
  for await (const [response] of responses) {
    for (const { type, kv } of response.events) events.push(`${type} ${kv.value}`);
    if (events.length >= 3) break;
  }
  assert.deepEqual(events, ["Put 1", "Put 3", "Delete "]);
  await watcher.cancel();
  console.log("watch");
}

/**
 * Checks leases, and the locks and elections built on them.
 * @param {Etcd3} client
 * @returns {Promise<void>}
 */
async function checkLeases(client) {
  const lease = client.lease(60, { autoKeepAlive: false });
  await lease.put("leased").value("1");
  assert.equal((await lease.keepaliveOnce()).TTL, "60");
  assert.equal(await client.get("leased"), "1");
  await lease.revoke();
  assert.equal(await client.get("leased"), null);
  console.log("lease grant, keep-alive and revoke");

  const holder = await client.lock("lock").acquire();
  await assert.rejects(client.lock("lock").acquire(), EtcdLockFailedError);
  await holder.release();
  await (await client.lock("lock").acquire()).release();
  console.log("lock");

  const election = client.election("election");
  const first = election.campaign("first");
  await once(first, "elected");
  const second = election.campaign("second");
  const elected = once(second, "elected");
  assert.equal(await election.leader(), "first");
  await first.resign();
  await elected;
  assert.equal(await election.leader(), "second");
  await second.resign();
  console.log("election");
}

/**
 * Runs all checks. The exit status is 0 only if they complete.
 * @returns {Promise<void>}
 */
async function main() {
  process.exitCode = 1;
  const client = new Etcd3({ hosts: `http://${process.argv[2]}:${process.argv[3]}` });
  await checkKeys(client);
  await checkLeases(client);
  client.close();
  // If a renewal is answered after its lease was revoked, etcd3 leaves a timer of the lease's TTL
  // running, also with etcd. The process would stay for that long.
  process.stdout.write("", () => process.exit(0));
}

main();
