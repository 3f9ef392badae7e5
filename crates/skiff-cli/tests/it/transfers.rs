//! Admin requests: leadership transfer, state comparison, and the commit status of a position.

use crate::common::{Cluster, Server, free_address, output_text, skiff};

/// The status that the leader reports.
fn leaders_status(cluster: &Cluster) -> serde_json::Value {
    let status = output_text(&cluster.run(&["status", "--json"]));
    let mut lines = status.lines().filter_map(|line| serde_json::from_str(line).ok());
    let leads = lines.find(|one: &serde_json::Value| one["status"]["state"] == "leader");
    leads.unwrap_or_else(|| panic!("nobody leads: {status}"))["status"].clone()
}

/// The index of the leader.
fn leader(cluster: &Cluster) -> usize {
    let id = leaders_status(cluster)["id"].clone();
    (0..3).find(|node| id == format!("n{node}")).unwrap()
}

#[test]
fn leadership_is_transferred_on_request() {
    let cluster = Cluster::bootstrapped();
    assert!(cluster.run(&["put", "key", "value"]).status.success());
    for _ in 0..3 {
        let to = (leader(&cluster) + 1) % 3;
        let name = format!("n{to}");
        let output = cluster.run(&["transfer", "--to", &name]);
        assert!(output.status.success(), "{}", output_text(&output));
        assert_eq!(output_text(&output), format!("`{name}` leads\n"));
        assert_eq!(leader(&cluster), to);
    }
    let output = cluster.run(&["transfer", "--json"]);
    assert!(output.status.success(), "{}", output_text(&output));

    let refused = cluster.run(&["transfer", "--to", "nobody"]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(
        output_text(&refused).contains("the target is not a member"),
        "{}",
        output_text(&refused)
    );
}

#[test]
fn outcome_command_reports_the_commit_status_of_a_position() {
    let cluster = Cluster::bootstrapped();
    let put = cluster.run(&["put", "key", "value"]);
    assert!(put.status.success(), "{}", output_text(&put));
    // The newest committed entry of a leader is of its own term.
    let status = leaders_status(&cluster);
    let [term, committed, instance] =
        ["term", "committed", "instance"].map(|name| status[name].clone());
    let nodes = cluster.nodes();
    let ask = |index: &str, more: &[&str]| {
        let position = format!("{index}/t{term}");
        let output = skiff(&[&["outcome", &*position, "--nodes", &nodes][..], more].concat());
        (output.status.code(), output_text(&output))
    };
    let index = committed.to_string();
    let digits = &instance.as_str().unwrap()[..8];
    assert_eq!(ask(&index, &["--instance", digits]), (Some(0), "applied\n".to_owned()));
    let (code, reported) = ask(&index, &["--instance", "zz"]);
    assert!(code == Some(4) && reported.starts_with("other-instance\n"), "{reported}");
    let (code, reported) = ask("900000", &["--timeout", "500ms"]);
    assert!(code == Some(4) && reported.starts_with("undecided\n"), "{reported}");
    let position = ["outcome", "2/t900", "--nodes", &nodes];
    assert_eq!(output_text(&skiff(&position)), "never\n");
    assert_eq!(skiff(&["outcome", "3"]).status.code(), Some(2));
}

#[test]
fn compare_command_reports_equal_and_unresponsive_replicas() {
    let mut cluster = Cluster::bootstrapped();
    assert!(cluster.run(&["put", "key", "value"]).status.success());
    let all = cluster.run(&["compare"]);
    assert!(
        all.status.success() && output_text(&all).ends_with(": n0, n1, n2\n"),
        "{}",
        output_text(&all)
    );

    cluster.kill(1);
    let two = cluster.run(&["compare", "--json"]);
    let found: serde_json::Value = serde_json::from_slice(&two.stdout).unwrap();
    assert!(two.status.success(), "{}", output_text(&two));
    assert_eq!((&found["equal"], &found["silent"]), (&["n0", "n2"].into(), &["n1"].into()));
}

#[test]
fn nodes_compare_state_automatically_at_the_configured_interval() {
    let address = free_address();
    let mut server = Server::start(&["--dev", "--listen", &address, "--compare-after", "5"]);
    server.wait_for_line("listens on");
    let put = |number: u32| {
        let output = skiff(&["put", "key", &number.to_string(), "--nodes", &address]);
        assert!(output.status.success(), "{}", output_text(&output));
        let status = skiff(&["status", "--json", "--nodes", &address]);
        let status: serde_json::Value = serde_json::from_slice(&status.stdout).unwrap();
        status["status"]["equal"].is_u64()
    };
    assert!((0..20).any(put), "each put is an entry, and after five of them they are compared");
}
