//! A cluster that serves the etcd API, with a choice of program for each node.

use std::{ffi::OsStr, process::Command};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{REDB, shut_down};
use crate::common::{Server, eventually, free_address};

pub(super) struct Etcd {
    root: TempDir,
    pub(super) peers: [String; 3],
    clients: [String; 3],
    servers: [Option<Server>; 3],
    /// The revision that the acknowledged writes lead to.
    revision: u64,
}

impl Etcd {
    /// Creates a cluster of three nodes with this program.
    pub(super) fn bootstrapped(program: &OsStr) -> Self {
        let mut cluster = Self {
            root: TempDir::new().unwrap(),
            peers: [(); 3].map(|()| free_address()),
            clients: [(); 3].map(|()| free_address()),
            servers: [None, None, None],
            revision: 1,
        };
        (0..3).for_each(|node| cluster.start(node, program));
        cluster
    }

    pub(super) fn start(&mut self, node: usize, program: &OsStr) {
        let mut serve = Command::new(program);
        let name = format!("n{node}");
        serve.args(["serve", "--id", &name, "--data-dir", &name, "--listen", &self.peers[node]]);
        serve.args(["--peers", &self.peers.join(","), "--etcd", &self.clients[node]]);
        serve.arg("--snapshot-after=20").args(&REDB[2..]).current_dir(&self.root);
        self.servers[node].insert(Server::spawn(serve)).wait_for_line("serving etcd clients");
    }

    pub(super) fn stop(&mut self, node: usize) {
        shut_down(self.servers[node].take().unwrap());
    }

    /// Commits five commands in each round, through each running node in turn. None may fail.
    pub(super) fn write(&mut self, rounds: usize) {
        let running: Vec<usize> = (0..3).filter(|node| self.servers[*node].is_some()).collect();
        for &node in running.iter().cycle().take(rounds) {
            self.wait_until_serving(node);
            let id = self.revision;
            let unchanged = json!({ "key": "keyA", "target": "MOD", "mod_revision": id + 1 });
            let leased = json!({ "request_put": { "key": "keyB", "lease": id } });
            for (method, request, revisions) in [
                ("kv/put", json!({ "key": "keyA", "value": "val1" }), 1),
                ("lease/grant", json!({ "ID": id, "TTL": 3600 }), 0),
                ("kv/txn", json!({ "compare": [unchanged], "success": [leased] }), 1),
                ("kv/compaction", json!({ "revision": id + 1 }), 0),
                ("lease/revoke", json!({ "ID": id }), 1),
            ] {
                self.revision += revisions;
                let response = self.call(node, method, request);
                assert_eq!(response["header"]["revision"], self.revision.to_string(), "{response}");
            }
        }
    }

    /// The hash of the keys and their history, which must be equal on all nodes.
    pub(super) fn common_hash(&self) -> u64 {
        let [first, others @ ..] = [0, 1, 2].map(|node| {
            self.wait_until_serving(node);
            self.call(node, "maintenance/hashkv", json!({}))["hash"].as_u64().unwrap()
        });
        assert_eq!(others, [first; 2]);
        first
    }

    /// Waits until the node has applied all acknowledged writes.
    fn wait_until_serving(&self, node: usize) {
        eventually(&format!("n{node} to serve"), || {
            self.call(node, "kv/range", json!({ "key": "keyA" })).get("header").is_some()
        });
    }

    pub(super) fn call(&self, node: usize, method: &str, request: Value) -> Value {
        let url = format!("http://{}/v3/{method}", self.clients[node]);
        let curl = [
            "--silent",
            "--noproxy",
            "*",
            "--max-time",
            "30",
            "--data",
            &request.to_string(),
            &url,
        ];
        serde_json::from_slice(&Command::new("curl").args(curl).output().unwrap().stdout).unwrap()
    }
}
