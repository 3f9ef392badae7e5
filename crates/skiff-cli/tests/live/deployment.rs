//! Runs the commands of `docs/deployment.md` on hosts in separate network namespaces, under a
//! checked load: setup with host names and TLS, a CA rotation, a partition and a node replacement.
//! The same hosts then run the restore of `docs/backups.md`.

use std::sync::{Arc, Mutex};

use skiff::{Client, Status, Tls};
use skiff_kv::Kv;

use crate::{
    clients::{Clients, UNHURRIED, get},
    common::{SHORT_TIMEOUT_MS, eventually, output_text},
    history::{End, History},
    lab::{Lab, NODES, addresses, block, restore_step, rotate_ca},
    store::{Action, Op},
};

#[test]
fn the_guide_survives_a_rotation_a_partition_and_a_replacement() {
    Lab::isolate(scenario);
}

/// With the default timeouts, the doctor alone would take 14 s to confirm the partition.
fn install(lab: &Lab, host: &str) {
    lab.install(host);
    let option = format!("max-election-timeout-ms = {SHORT_TIMEOUT_MS}");
    lab.on(host, &format!("echo '{option}' >>/etc/skiff/skiff.toml"));
}

fn scenario(lab: &Lab) {
    lab.run("create_network a b c d");
    lab.run(&block("1. Create certificates", 0));
    NODES.into_iter().for_each(|host| install(lab, host));
    lab.on("a", &block("3. Create the cluster", 0));
    NODES.into_iter().for_each(|host| lab.on(host, &block("4. Start the nodes", 0)));
    lab.run(&(block("5. Add the other nodes", 0) + &block("5. Add the other nodes", 1)));

    let admin = lab.admin();
    let term = lab.until(&admin, "a", Status::is_ready).term;
    let history = Arc::new(History::new());
    let asked = Arc::new(Mutex::new(addresses(NODES)));
    let shop = Some(Tls::from_dir(lab.dir.join("certs/shop")).unwrap());
    let clients = Clients::start(lab.runtime.handle(), &history, &asked, (4, UNHURRIED), shop);
    history.wait_for_more(100);

    rotate_ca(lab, &admin);
    history.wait_for_more(100);
    // With short timeouts, a busy test host can cause an election, which fails commands.
    let has_elected = lab.until(&admin, "a", Status::is_ready).term != term;
    assert!(has_elected || history.failed().is_empty(), "{:?}", history.failed());

    let leader = lab.until(&admin, "a", Status::is_ready).leader.unwrap();
    let others: Vec<&str> = NODES.into_iter().filter(|name| *name != leader).collect();
    lab.run(&format!("blackhole add {leader} {}", others.join(" ")));
    lab.until(&admin, others[0], |status| status.leader.as_ref().is_some_and(|new| *new != leader));
    assert!(!lab.shell("skiff doctor").status.success(), "the doctor missed the partition");
    history.wait_for_more(100);
    lab.run(&format!("blackhole del {leader} {}", others.join(" ")));
    lab.until(&admin, &leader, Status::is_ready);

    lab.run(&block("Replace a node", 0));
    lab.run(&block("1. Create certificates", 0).replace("skiff cert", "#").replace("a b c", "d"));
    install(lab, "d");
    lab.on("d", &block("4. Start the nodes", 0));
    lab.run(&block("Replace a node", 1));
    *asked.lock().unwrap() = addresses(["a", "b", "d"]);
    lab.run(&block("Replace a node", 2));
    lab.until_tls(&admin, &["a", "b", "d"], |tls| tls.revoked > 0);
    history.wait_for_more(100);

    for (command, reason) in [
        (
            "env -u SKIFF_TLS skiff get greeting --cluster orders --nodes d.example.com:7001",
            "requires TLS",
        ),
        ("skiff get greeting --tls c/etc/skiff/tls --nodes d.example.com:7001", "revoked"),
    ] {
        let output = lab.shell(command);
        assert!(
            output.status.code() == Some(1) && output_text(&output).contains(reason),
            "{output:?}"
        );
    }

    clients.stop();
    lab.run("skiff compare --nodes a.example.com:7001,b.example.com:7001,d.example.com:7001");
    read_all_keys(lab, &admin, &history);

    restore(lab);
    // A client stays bound to the first instance that it reached.
    read_all_keys(lab, &lab.admin(), &history);
    history.verify("the deployment guide in network namespaces");
}

/// Adds a read of each key from `d` to the history.
fn read_all_keys(lab: &Lab, admin: &Client<Kv>, history: &History) {
    for key in history.keys() {
        let invoked = history.now();
        let end = lab.runtime.block_on(get(admin, Some("d.example.com:7001"), &key));
        assert!(matches!(end, End::Answered(_)), "{key} cannot be read");
        history.note(Op { key, action: Action::Get }, invoked, end);
    }
}

/// Backs up the cluster and restores it, with `d` in the place of the guide's `c`.
fn restore(lab: &Lab) {
    let hosts = ["a", "b", "d"];
    lab.on("c", "stop_node TERM");
    lab.run("skiff backup orders.backup --force --nodes a.example.com:7001 --timeout 30s");
    lab.run("scp orders.backup a.example.com:");
    lab.on("a", &restore_step("1. Verify the backup"));
    for host in hosts {
        lab.on(host, &restore_step("2. Stop all nodes"));
    }
    lab.on("a", &restore_step("3. Restore on one node"));
    for host in hosts {
        lab.on(host, &restore_step("4. Start all nodes"));
        // Unlike systemd, its stand-in does not wait until the node listens.
        let probe = format!("skiff status --json --nodes {host}.example.com:7001");
        eventually("the node's start", || lab.shell(&probe).status.success());
    }
    lab.run(&restore_step("5. Add the other nodes").replace("c.example.com", "d.example.com"));
}
