//! Unreachable addresses and partitions.

#[path = "../../live/proxy.rs"]
mod proxy;

use tokio::runtime::Runtime;

use super::{
    discovery::status_until,
    findings::{healthy, induced, only},
    run,
};
use crate::common::{Cluster, Server, free_address, path};

#[test]
fn an_unreachable_advertised_address_is_named_and_is_no_outage() {
    let mut cluster = Cluster::new();
    let wrong = free_address();
    cluster.start(0);
    cluster.start(1);
    cluster.start_with(2, &["--advertise", &wrong]);
    // The nodes are connected through their peer lists, and would stay so until one moves.
    for nodes in [cluster.addresses[0].clone(), cluster.nodes()] {
        let finding = only(&["--nodes", &nodes], "address-unreachable");
        assert_eq!(finding.node.as_deref(), Some("n2"));
        assert!(finding.problem.contains(&wrong), "{finding:?}");
        assert!(finding.command.starts_with("skiff serve"), "{finding:?}");
    }
    let flags = ["--nodes", &cluster.nodes(), "--timeout", "30s"];
    let _is_retried = (0..10).any(|_| cluster.run(&["transfer", "--to", "n2"]).status.success());
    run(&[&["put", "k", "v"], &flags[..]].concat());
    let text = status_until(&["--nodes", &cluster.addresses[0], "--timeout", "1h"], |text| {
        text.contains("`n2` leads according to `n") && text.contains("`n2` is connected")
    });
    assert!(!text.contains("unavailable"), "{text}");
    cluster.kill(2);
    cluster.start(2);
    healthy(&["--nodes", &cluster.addresses[0]]);
}

#[test]
fn packets_that_are_dropped_one_way_are_a_partition() {
    let runtime = Runtime::new().unwrap();
    let cluster = Cluster::new();
    let network = proxy::Network::new(runtime.handle());
    let start = |node: usize| {
        let public = &cluster.addresses[node];
        let listen = free_address();
        let dir = cluster.dir(node);
        network.stand_before(node, &listen, public);
        let server = Server::start(&[
            &format!("--listen={listen}"),
            &format!("--advertise={public}"),
            &format!("--data-dir={}", path(&dir)),
            &format!("--peers={}", cluster.nodes()),
            &format!("--id=n{node}"),
        ]);
        network.set_pid(node, Some(server.pid()));
        server
    };
    let _servers = [0, 1, 2].map(start);
    let flags = ["--nodes", &cluster.addresses[0]];
    healthy(&flags);
    network.cut([(1, 2)]);
    // The direction shows only until the connections time out.
    let found = induced(&flags, |found| matches!(found, [one] if one.code.ends_with("partition")));
    let problem = &found[0].problem;
    assert!(["`n1`", "`n2`"].iter().all(|name| problem.contains(name)), "{problem}");
    assert!(!problem.contains("`n0`"), "{problem}");
    network.heal();
    healthy(&flags);
}
