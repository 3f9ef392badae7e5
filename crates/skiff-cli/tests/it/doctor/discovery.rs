//! `skiff status` finds all members from any one.

use std::net::SocketAddr;

use serde_json::Value;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    runtime::Runtime,
};

use super::{findings::only, follower, run};
use crate::common::{Cluster, eventually, free_address, such_that};

/// Gives `target` a second address, as a load balancer does.
pub(super) fn relay(runtime: &Runtime, address: &str, target: &str) {
    let listener = runtime.block_on(TcpListener::bind(address)).unwrap();
    let target: SocketAddr = target.parse().unwrap();
    runtime.spawn(async move {
        while let Ok((mut from, _)) = listener.accept().await {
            tokio::spawn(async move {
                copy_bidirectional(&mut from, &mut TcpStream::connect(target).await?).await
            });
        }
    });
}

/// Waits until `skiff status` prints a text that satisfies `is_expected`.
#[track_caller]
pub(super) fn status_until(flags: &[&str], is_expected: impl Fn(&str) -> bool) -> String {
    let status = || run(&[&["status"], flags].concat());
    eventually("the status", || such_that(status(), |text| is_expected(text)))
}

/// The cells of the main table's rows.
fn rows(text: &str) -> Vec<Vec<&str>> {
    let rows = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.filter(|cells| cells.first().is_some_and(|at| at.parse::<SocketAddr>().is_ok())).collect()
}

#[test]
fn a_follower_leads_to_every_member_once() {
    let cluster = Cluster::bootstrapped();
    let runtime = Runtime::new().unwrap();
    let alias = free_address();
    let address = &cluster.addresses[follower(&cluster)];
    relay(&runtime, &alias, address);
    for nodes in [address.clone(), alias.clone(), format!("{alias},{}", cluster.nodes())] {
        let text = status_until(&["--nodes", &nodes], |text| {
            text.contains("tolerates 1 more failure") && !text.contains("no response")
        });
        let rows = rows(&text);
        assert_eq!(rows[0][0], nodes.split(',').next().unwrap(), "{text}");
        let mut names: Vec<_> = rows.iter().map(|row| row[1]).collect();
        names.sort_unstable();
        assert_eq!(names, ["n0", "n1", "n2"], "{text}");
        assert!(text.lines().next().unwrap().ends_with("CONNECTED  VERSION  DATA"), "{text}");
        assert!(rows.iter().all(|row| row.contains(&env!("CARGO_PKG_VERSION"))), "{text}");
    }

    let lines = |flags: &[&str]| -> Vec<Value> {
        let text = run(&[&["status", "--json", "--timeout", "30s"], flags].concat());
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    assert_eq!(lines(&["--nodes", address]).len(), 1);
    assert_eq!(lines(&["--nodes", &format!("{address},{alias}")]).len(), 2);
    let all = lines(&["--nodes", address, "--all"]);
    assert_eq!(all.iter().map(|line| &line["discovered"]).collect::<Vec<_>>(), [false, true, true]);

    let size = |text: &str| {
        serde_json::from_str::<Value>(text).unwrap()["status"]["data_bytes"].as_u64().unwrap_or(0)
    };
    let flags = ["--json", "--nodes", address];
    let before = size(&status_until(&flags, |text| (1..1 << 20).contains(&size(text))));
    assert!(cluster.run(&["put", "k", &"v".repeat(30_000)]).status.success());
    status_until(&flags, |text| size(text) >= before + 30_000);
}

/// The timeout exceeds the time that a test allows a command.
#[test]
fn a_dead_member_is_listed_without_waiting_for_the_timeout() {
    let mut cluster = Cluster::bootstrapped();
    cluster.kill(1);
    only(&["--nodes", &cluster.addresses[0]], "no-fault-tolerance");
    for nodes in [cluster.addresses[0].clone(), cluster.nodes()] {
        let text = status_until(&["--nodes", &nodes, "--timeout", "1h"], |text| {
            text.contains("tolerates 0 more failures")
        });
        let rows = rows(&text);
        assert_eq!(rows.len(), 3, "{text}");
        assert_eq!(rows[1], [&cluster.addresses[1], "n1", "no", "response"], "{text}");
    }
}
