//! The directory and the backup of an etcd node. Keys and values are written as the gateway's
//! base64 text.

use std::{collections::BTreeMap, path::Path, time::Instant};

use serde_json::{Value, json};
use skiff::{core::NodeId, internal::Lineage, storage::SnapshotSource};
use skiff_wal::{
    LogId, Options,
    backup::{Backup, Restore, restore},
    disk::files::FileDisk,
};

use super::{later_releases, run, scenario::http_as, unpack, write::output};
use crate::common::{PATIENCE, Server, free_address, path};

/// Each change: its revision, key, value (`None` for a deletion) and lease.
const CHANGES: [(u64, &str, Option<&str>, u64); 9] = [
    (2, "keyA", Some("val1"), 0),
    (3, "keyB", Some("val2"), 0),
    (4, "keyA", Some("val3"), 0),
    (5, "keyC", Some("val4"), 1),
    (6, "keyB", None, 0),
    (7, "keyD", Some("val5"), 2),
    (7, "keyE", Some("val6"), 1),
    (8, "keyF", Some("val7"), 3),
    (9, "keyF", None, 0),
];
/// The range of all keys is from the byte 0 to the byte 0.
const ZERO: &str = "AA==";
const TTL: &str = "3600";

#[test]
fn an_etcd_directory_keeps_its_history_and_leases() {
    for release in later_releases() {
        let root = unpack(release, "etcd");
        let node = Etcd::start(&root.path().join("a"), &free_address(), &[]);
        node.assert_whole_history();
        node.ok("lease/revoke", json!({ "ID": 1 }));
        let left = node.ok("kv/range", json!({ "key": ZERO, "range_end": ZERO }));
        assert_eq!([&left["header"]["revision"], &left["count"]], ["10", "2"], "{left}");
    }
}

#[test]
fn an_etcd_backup_keeps_its_history_and_leases() {
    for release in later_releases() {
        let root = unpack(release, "etcd");
        let address = free_address();
        restore_without_jump(root.path(), &address);
        let node = Etcd::start(&root.path().join("r"), &address, &[]);
        node.assert_early_history();
    }
}

/// Restores `backup` as the node `r` in the way of 0.1.3, which kept the term. A node must keep the
/// history of such a directory, whereas a restore by this release compacts it.
pub(super) fn restore_without_jump(root: &Path, address: &str) {
    let file = Backup::open(&root.join("backup")).unwrap();
    let meta = &file.info().meta;
    let member = Restore {
        cluster: file.cluster().unwrap().to_owned(),
        name: "r".to_owned(),
        address: address.to_owned(),
        node: NodeId(1),
        instance: Lineage::of(meta.instance).restored(u128::MAX / 7),
        term: meta.position.term,
        options: Options { segment_size: Options::SEGMENT_SIZE, fresh_log: LogId(1) },
    };
    restore(FileDisk::new(root.join("r")), &file, &member).unwrap();
}

#[test]
#[ignore = "run by compat/write-fixtures"]
fn write_fixture() {
    let root = output("etcd");
    let address = free_address();
    let mut node = Etcd::start(&root.join("a"), &address, &["--bootstrap", "--id", "a"]);
    node.write_history(|| {
        run(&["backup", path(&root.join("backup")), "--nodes", &address]);
        run(&["snapshot", "take", "--nodes", &address]);
    });
    node.server.kill();
}

pub(super) struct Etcd {
    pub(super) server: Server,
    address: String,
    /// The token of the user who makes the calls.
    pub(super) token: Option<String>,
}

impl Etcd {
    /// Starts a node, and waits until its port is open.
    pub(super) fn spawn(dir: &Path, listen: &str, options: &[&str]) -> Self {
        let address = free_address();
        let args = ["--data-dir", path(dir), "--listen", listen, "--etcd", &address];
        let server = Server::start(&[&args, options].concat());
        Self::attach(server, address)
    }

    /// Waits until the server has opened its etcd port at `address`.
    pub(super) fn attach(server: Server, address: String) -> Self {
        Self::attach_after("serving etcd clients", server, address)
    }

    /// Like [`Self::attach`], for a program that announces its port with another line.
    pub(super) fn attach_after(line: &str, mut server: Server, address: String) -> Self {
        server.hear(line);
        Self { server, address, token: None }
    }

    /// Starts a node without authentication, and waits until it serves.
    pub(super) fn start(dir: &Path, listen: &str, options: &[&str]) -> Self {
        let node = Self::spawn(dir, listen, options);
        node.wait_until_serving();
        node
    }

    pub(super) fn wait_until_serving(&self) {
        let end = Instant::now() + PATIENCE;
        // Each attempt waits for the node to catch up.
        while self.call("kv/range", json!({ "key": ZERO })).get("header").is_none() {
            assert!(Instant::now() < end, "the node does not serve");
        }
    }

    /// Commits all changes, leases and compactions, with a snapshot after revision 6.
    pub(super) fn write_history(&self, take_snapshot: impl FnOnce()) {
        self.write_early_history();
        take_snapshot();
        self.write_late_history();
    }

    /// Commits the history up to revision 6.
    pub(super) fn write_early_history(&self) {
        self.ok("lease/grant", json!({ "ID": 1, "TTL": TTL }));
        self.ok("lease/grant", json!({ "ID": 3, "TTL": TTL }));
        (2..=6).for_each(|revision| self.commit(revision));
        self.ok("kv/compaction", json!({ "revision": 3 }));
    }

    /// Commits the history after revision 6.
    pub(super) fn write_late_history(&self) {
        self.ok("lease/grant", json!({ "ID": 2, "TTL": TTL }));
        (7..=8).for_each(|revision| self.commit(revision));
        self.ok("lease/revoke", json!({ "ID": 3 }));
        self.ok("kv/compaction", json!({ "revision": 4 }));
    }

    fn commit(&self, revision: u64) {
        let changes = CHANGES.iter().filter(|change| change.0 == revision);
        let operations = changes.map(|(_, key, value, lease)| match value {
            Some(value) => json!({ "request_put": { "key": key, "value": value, "lease": lease } }),
            None => json!({ "request_delete_range": { "key": key } }),
        });
        self.ok("kv/txn", json!({ "success": operations.collect::<Vec<_>>() }));
    }

    /// Asserts that the node has exactly what `write_early_history` has committed.
    pub(super) fn assert_early_history(&self) {
        self.assert_history(3, 6);
        self.assert_leases(&[("1", &["keyC"]), ("3", &[])]);
    }

    /// Asserts that the node has exactly what `write_history` has committed.
    pub(super) fn assert_whole_history(&self) {
        self.assert_history(4, 9);
        self.assert_leases(&[("1", &["keyC", "keyE"]), ("2", &["keyD"])]);
    }

    /// Asserts that exactly the revisions from `compacted` to `last` can be read and watched.
    fn assert_history(&self, compacted: u64, last: u64) {
        let (mut keys, mut events) = (BTreeMap::<_, Value>::new(), Vec::new());
        for revision in 2..=last + 1 {
            let number = revision.to_string();
            for &(_, key, value, lease) in CHANGES.iter().filter(|change| change.0 == revision) {
                let mut kv = json!({ "key": key, "mod_revision": number });
                let previous = keys.remove(key);
                let event = if let Some(value) = value {
                    kv["value"] = value.into();
                    // No key is put more than twice.
                    kv["version"] = if previous.is_some() { "2" } else { "1" }.into();
                    kv["create_revision"] =
                        previous.as_ref().unwrap_or(&kv)["mod_revision"].clone();
                    if lease != 0 {
                        kv["lease"] = lease.to_string().into();
                    }
                    keys.insert(key, kv.clone());
                    json!({ "kv": kv })
                } else {
                    json!({ "type": "DELETE", "kv": kv })
                };
                events.extend((compacted..=last).contains(&revision).then_some(event));
            }
            let range = json!({ "key": ZERO, "range_end": ZERO, "revision": revision });
            let found = self.call("kv/range", range);
            if (compacted..=last).contains(&revision) {
                assert_eq!(
                    found["kvs"],
                    keys.values().cloned().collect::<Value>(),
                    "at {revision}"
                );
            } else {
                let error = if revision > last { "future revision" } else { "has been compacted" };
                assert!(found.to_string().contains(error), "at {revision}: {found}");
            }
        }

        // The first response only confirms the watch.
        let watch = |from: u64| {
            let create = json!({ "key": ZERO, "range_end": ZERO, "start_revision": from });
            self.stream("watch", json!({ "create_request": create })).skip(1)
        };
        let watched =
            watch(compacted).flat_map(|it| it["result"]["events"].as_array().unwrap().clone());
        assert_eq!(watched.take(events.len()).collect::<Vec<_>>(), events);
        let cancelled = watch(compacted - 1).next().unwrap();
        assert_eq!(cancelled["result"]["compact_revision"], compacted.to_string());
    }

    fn assert_leases(&self, leases: &[(&str, &[&str])]) {
        let ids: Value = leases.iter().map(|(id, _)| json!({ "ID": id })).collect();
        assert_eq!(self.ok("lease/leases", json!({}))["leases"], ids);
        for (id, keys) in leases {
            let lease = self.ok("lease/timetolive", json!({ "ID": id, "keys": true }));
            assert_eq!(lease["grantedTTL"], TTL);
            assert_eq!(lease["keys"].as_array().cloned().unwrap_or_default(), *keys);
            // The time since the fixture was written does not count.
            assert!(lease["TTL"].as_str().unwrap().parse::<u64>().unwrap() > 3000, "{lease}");
        }
    }

    pub(super) fn ok(&self, method: &str, request: Value) -> Value {
        let response = self.call(method, request);
        assert!(response.get("header").is_some(), "{method}: {response}");
        response
    }

    pub(super) fn call(&self, method: &str, request: Value) -> Value {
        self.stream(method, request).next().unwrap()
    }

    fn stream(&self, method: &str, request: Value) -> impl Iterator<Item = Value> + use<> {
        let head = format!("POST /v3/{method}");
        let body = http_as(self.token.as_deref(), &self.address, &head, &request.to_string());
        serde_json::Deserializer::from_reader(body.unwrap()).into_iter().map(Result::unwrap)
    }
}
