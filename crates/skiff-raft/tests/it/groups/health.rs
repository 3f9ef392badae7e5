//! What a host reports about groups that lack a replica, or have met another instance.

use std::fs;

use futures_util::future::join_all;
use skiff::{Host, Node};
use skiff_test_support::Wait;

use super::{Site, fast_counter, fastest_counter, settled};
use crate::common::{Counter, TIMEOUT, eventually};

/// Waits until every group of the host lacks exactly these replicas.
async fn await_missing(host: &Host, names: &[&str]) {
    let matches = async || host.status().groups.iter().all(|it| it.missing_replicas == names);
    eventually("the missing replicas", matches).await;
}

async fn has_condition(node: &Node<Counter>) -> bool {
    node.status().await.conditions.iter().any(|it| it.code == "replica-missing")
}

/// Restarts the host `c` on an empty directory.
async fn wipe(site: &Site, host: &Host) -> Host {
    host.stop().await.unwrap();
    fs::remove_dir_all(site.dir.path().join("c")).unwrap();
    site.builder(2).start().await.unwrap()
}

#[tokio::test]
async fn a_wiped_host_is_missing_from_its_groups_until_it_is_replaced() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let handle = recorder.handle();
    let _recorder = metrics::set_default_local_recorder(&recorder);
    let await_gauge = async |name: &str, count: usize| {
        let series = format!(r#"skiff_host_groups_underreplicated{{node="{name}"}} {count}"#);
        eventually(&series, async || handle.render().contains(&series)).await;
    };
    let site = Site::new();
    let hosts = site.three(2).await;
    let (survivor, nodes) = &hosts[0];
    await_missing(survivor, &[]).await;

    let wiped = wipe(&site, &hosts[2].0).await;
    settled(survivor).await;
    await_missing(survivor, &["c"]).await;
    await_gauge("a", 2).await;

    // An empty replica has the member's name and address, but not its data.
    let start = async |group| fast_counter(&wiped, group).forbid_bootstrap().start().await.unwrap();
    let empty = join_all([1, 2].map(start)).await;
    eventually("a connection", async || nodes[0].status().await.peers.len() == 3).await;
    assert!(has_condition(&nodes[0]).await);
    assert!(has_condition(&empty[0]).await);
    await_gauge("c", 2).await;

    for group in [1, 2] {
        site.client().group(group).replace("c", wiped.address()).await.unwrap();
    }
    for host in [survivor, &hosts[1].0, &wiped] {
        await_missing(host, &[]).await;
        await_gauge(host.id(), 0).await;
    }
    assert!(!has_condition(&nodes[0]).await);
}

#[tokio::test]
async fn a_sleeping_replica_becomes_ready_once_an_old_instance_is_deleted() {
    let site = Site::new();
    // This host has no directory, so stopping a replica deletes it.
    let host =
        Host::builder().id("a").listen(&site.addresses[0]).in_memory().start().await.unwrap();
    let partner = site.builder(1).start().await.unwrap();
    let stale = site.builder(2).start().await.unwrap();
    // The host's check of a group's files refreshes its status too. With this many groups, one round
    // of those checks outlasts the test.
    let idle = async |group| host.group(group).forbid_bootstrap().start().await.unwrap();
    let _idle = join_all((2..1_000).map(idle)).await;
    let create = async |other: &Host| {
        let peers = [host.address(), other.address()];
        let start = async |on| fastest_counter(on, 1).peers(peers).start().await.unwrap();
        let nodes = join_all([&host, other].map(start)).await;
        settled(other).await;
        nodes
    };
    for node in create(&stale).await {
        node.stop().await.unwrap();
    }
    let _nodes = create(&partner).await;
    // This asks only the host, because `Node::status` would refresh the status itself.
    let is_ready = async || host.status().groups[0].ready;
    eventually("readiness", is_ready).await;

    let old = fastest_counter(&stale, 1).forbid_bootstrap().start().await.unwrap();
    eventually("the conflict", async || !is_ready().await).await;
    old.stop().await.unwrap();
    stale.force_delete(1).await.unwrap();
    Wait::within(3 * TIMEOUT).eventually_async("the conflict to expire", is_ready).await;
}
