//! Node failures in a cluster of three real processes.

use crate::common::{Cluster, Server, free_address, output_text, path, skiff};

#[test]
fn three_node_cluster_keeps_acknowledged_writes_through_kills() {
    let mut cluster = Cluster::bootstrapped();
    let put = |cluster: &Cluster, key: &str| {
        let output = cluster.run(&["put", key, "value"]);
        assert!(output.status.success(), "{}", output_text(&output));
    };
    put(&cluster, "with-three");
    cluster.kill(0);
    put(&cluster, "with-two");
    cluster.kill(1);
    let args = ["put", "with-one", "value", "--nodes", &cluster.nodes(), "--timeout", "1s"];
    let alone = skiff(&args);
    assert!(matches!(alone.status.code(), Some(1 | 4)), "{}", output_text(&alone));
    assert!(output_text(&alone).contains("skiff status --nodes"), "{}", output_text(&alone));
    // Without a quorum, a linearizable read fails, but a node still serves local reads.
    let survivor = &cluster.addresses[2];
    let read = ["get", "with-two", "--nodes", survivor, "--timeout", "1s"];
    let refused = skiff(&read);
    assert_eq!(refused.status.code(), Some(1), "{}", output_text(&refused));
    assert!(output_text(&refused).contains("--local"), "{}", output_text(&refused));
    assert_eq!(
        output_text(&skiff(&["get", "with-three", "--local", "--nodes", survivor])),
        "value\n"
    );
    cluster.start(0);
    cluster.start(1);
    put(&cluster, "with-three-again");
    let list = output_text(&cluster.run(&["list"]));
    for key in ["with-three", "with-two", "with-three-again"] {
        assert!(list.contains(key), "{key} is missing in {list}");
    }
    let deleted = cluster.run(&["delete", "with-two"]);
    assert!(deleted.status.success(), "{}", output_text(&deleted));
    assert_eq!(cluster.run(&["get", "with-two"]).status.code(), Some(3));
    let status = output_text(&cluster.run(&["status", "--json"]));
    assert_eq!(status.matches("\"voters\":3").count(), 3, "{status}");
}

/// The leader is killed repeatedly. Each put is retried until it succeeds, and is applied once.
#[test]
fn puts_are_retried_and_applied_once_while_leaders_are_killed() {
    let mut cluster = Cluster::bootstrapped();
    let nodes = cluster.nodes();
    let writer = std::thread::spawn(move || {
        let put = |number: u32| {
            let value = number.to_string();
            let args = ["put", "key", &value, "--json", "--nodes", &nodes, "--timeout", "20s"];
            let output = skiff(&args);
            assert_eq!(output.status.code(), Some(0), "{}", output_text(&output));
            let line: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
            let before = number.checked_sub(1).map(|before| before.to_string());
            assert_eq!(line["previous"].as_str(), before.as_deref(), "{line}");
        };
        (0..60).for_each(put);
    });
    while !writer.is_finished() {
        let status = output_text(&cluster.run(&["status"]));
        let leads = |line: &&str| line.contains(" leader ");
        let leader = status.lines().find(leads).and_then(|line| line.split(' ').next());
        let Some(node) = cluster.addresses.iter().position(|one| Some(&**one) == leader) else {
            continue;
        };
        cluster.kill(node);
        cluster.start(node);
        cluster.server(node).wait_for_line("in term");
    }
    writer.join().unwrap();
}

#[test]
fn bootstrapping_nodes_report_the_address_of_the_missing_peer() {
    let mut cluster = Cluster::new();
    cluster.start(0);
    cluster.start(1);
    let third = cluster.addresses[2].clone();
    for server in cluster.servers.iter_mut().flatten() {
        let line = server.wait_for_line(&format!("waiting: no response from {third}: "));
        assert!(line.contains("refused"), "{line}");
    }
    cluster.start(2);
    for server in cluster.servers.iter_mut().flatten() {
        server.wait_for_line("member of a cluster of 3");
    }
}

#[test]
fn peer_list_mismatch_is_reported_with_the_peer_name() {
    let one = free_address();
    let other = free_address();
    let directory = tempfile::tempdir().unwrap();
    let start = |id: &str, listen: &str, peers: &str| {
        let dir = directory.path().join(id);
        let args = ["--listen", listen, "--data-dir", path(&dir), "--peers", peers, "--id", id];
        Server::start(&args)
    };
    let pair = format!("{one},{other}");
    let mut first = start("first", &one, &pair);
    let stranger = free_address();
    let _second = start("second", &other, &format!("{one},{other},{stranger}"));
    let _third = start("third", &stranger, &format!("{one},{other},{stranger}"));
    let line = first.wait_for_line("has a different peer list");
    let whose = [format!("`second` at {other}"), format!("`third` at {stranger}")];
    assert!(whose.iter().any(|node| line.contains(node)), "{line}");
    assert!(line.contains(", with third: give both the same list"), "{line}");
}
