//! A cluster of the released program is upgraded node by node, under load.

#[path = "../common/findings.rs"]
mod findings;

use std::{env, ffi::OsStr, process::Command};

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    cluster::Cluster,
    common::{SKIFF, Server, eventually, free_address, output_text, print_line},
};

/// The log is short, so a restarted node needs a snapshot from the leader.
const REDB: &[&str] = &[
    "--engine=redb",
    "--snapshot-after=100",
    "--log-keep=10,1MiB",
    "--min-election-timeout-ms=2000",
    "--max-election-timeout-ms=3000",
];

#[test]
#[ignore = "needs the released program: `just upgrade-test`"]
fn rolling_upgrade_from_the_release_fails_no_request() {
    let released = env::var_os("SKIFF_RELEASED").expect("the path of the released program");
    let options = |node| if node == 1 { REDB } else { &REDB[1..] };
    let mut cluster = Cluster::bootstrapped_from(released.clone().into(), 3, options, None);
    let clients = cluster.clients_with_long_timeout();
    for node in 0..3 {
        cluster.program = SKIFF.into();
        restart_behind(&mut cluster, node);
        cluster.transfer(node);
        if node < 2 {
            // A released follower catches up from an upgraded leader, and then leads.
            cluster.program = released.clone().into();
            restart_behind(&mut cluster, 2);
            cluster.transfer(2);
            assert_doctor_names_older_node(&cluster);
        }
        // The released client compares the state machines of both versions.
        run(&released, &["compare", "--nodes", cluster.address(node)]);
    }
    findings::healthy(&["--nodes", cluster.address(0)]);
    cluster.history.wait_for_more(200);
    let failed = cluster.history.failed();
    cluster.verify(clients, "three nodes upgraded one by one");
    assert!(failed.is_empty(), "{} failed: {:?}", failed.len(), failed.last());
}

#[test]
#[ignore = "needs the released program: `just upgrade-test`"]
fn a_rolling_upgrade_of_an_etcd_cluster_keeps_its_nodes_equal() {
    let released = env::var_os("SKIFF_RELEASED").expect("the path of the released program");
    let help = output_text(&Command::new(&released).args(["serve", "--help"]).output().unwrap());
    if !help.contains("--etcd") {
        return print_line("this release has no etcd API");
    }
    let has_users = help.contains("--etcd-token-ttl");
    let mut cluster = Etcd {
        root: TempDir::new().unwrap(),
        peers: [(); 3].map(|()| free_address()),
        clients: [(); 3].map(|()| free_address()),
        servers: [None, None, None],
        revision: 1,
    };
    (0..3).for_each(|node| cluster.start(node, &released));
    cluster.write(3);
    // As above, the released `n2` catches up from each upgraded leader, and then leads.
    let current = OsStr::new(SKIFF);
    let mut programs = [&*released; 3];
    for (node, program) in
        [(0, current), (2, &released), (1, current), (2, &released), (2, current)]
    {
        let mut server = cluster.servers[node].take().unwrap();
        server.signal(Signal::TERM);
        assert!(server.ended().success());
        cluster.write(7);
        cluster.start(node, program);
        cluster.write(3);
        let peers = cluster.peers.join(",");
        run(&released, &["transfer", "--to", &format!("n{node}"), "--nodes", &peers]);
        cluster.write(3);
        // A leader compares digests only within its state machine version, and needs a majority.
        programs[node] = program;
        if programs.iter().filter(|other| **other == program).count() > 1 {
            run(&released, &["compare", "--nodes", &peers]);
        }
        let [first, others @ ..] = [0, 1, 2].map(|node| {
            cluster.call(node, "kv/range", json!({ "key": "keyA" }));
            cluster.call(node, "maintenance/hashkv", json!({}))["hash"].as_u64().unwrap()
        });
        assert_eq!(others, [first; 2]);
        let role = format!("role-{}", cluster.revision);
        let added = cluster.call(0, "auth/role/add", json!({ "name": role }));
        let all_have_users = has_users || programs == [current; 3];
        assert_eq!(added["code"].as_u64(), (!all_have_users).then_some(9), "{added}");
    }
}

struct Etcd {
    root: TempDir,
    peers: [String; 3],
    clients: [String; 3],
    servers: [Option<Server>; 3],
    /// The revision that the acknowledged writes lead to.
    revision: u64,
}

impl Etcd {
    fn start(&mut self, node: usize, program: &OsStr) {
        let mut serve = Command::new(program);
        let name = format!("n{node}");
        serve.args(["serve", "--id", &name, "--data-dir", &name, "--listen", &self.peers[node]]);
        serve.args(["--peers", &self.peers.join(","), "--etcd", &self.clients[node]]);
        serve.arg("--snapshot-after=20").args(&REDB[2..]).current_dir(&self.root);
        self.servers[node].insert(Server::spawn(serve)).wait_for_line("serving etcd clients");
    }

    /// Commits five commands in each round, through each running node in turn. None may fail.
    fn write(&mut self, rounds: usize) {
        let running: Vec<usize> = (0..3).filter(|node| self.servers[*node].is_some()).collect();
        for &node in running.iter().cycle().take(rounds) {
            // A read waits for a node that has just started.
            eventually(&format!("n{node} to serve"), || {
                self.call(node, "kv/range", json!({ "key": "keyA" })).get("header").is_some()
            });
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

    fn call(&self, node: usize, method: &str, request: Value) -> Value {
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

fn run(program: &OsStr, args: &[&str]) {
    let output = Command::new(program).args(args).args(["--timeout", "20s"]).output().unwrap();
    assert!(output.status.success(), "{args:?}: {}", output_text(&output));
}

/// `n0` is upgraded and `n2` is not. The doctor must report that, unless their versions are equal.
fn assert_doctor_names_older_node(cluster: &Cluster) {
    let [new, old] = [0, 2].map(|node| {
        let status = cluster.run(cluster.client_of(node).status(cluster.address(node))).unwrap();
        let own = status.members.iter().find(|member| member.node == status.node).unwrap();
        (own.machine_version, status.feature_level, status.version)
    });
    let flags = ["--nodes", cluster.address(2)];
    if new == old {
        return findings::healthy(&flags);
    }
    let finding = findings::only(&flags, "mixed-versions");
    assert_eq!(finding.problem.contains("an older release on "), old.2.is_none(), "{finding:?}");
    assert!(finding.remedy.contains("`n2`") && !finding.remedy.contains("`n0`"));
}

/// Stops a node until the others have compacted their logs, and waits for it to catch up.
fn restart_behind(cluster: &mut Cluster, node: usize) {
    cluster.history.wait_for_more(200);
    cluster.ask_no_more(node);
    cluster.stop(node);
    cluster.history.wait_for_more(600);
    cluster.start(node);
    cluster.server(node).wait_for_line("follows `");
    cluster.ask(node);
    cluster.history.wait_for_more(200);
}
