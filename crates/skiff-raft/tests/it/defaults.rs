//! On default options, an ordinary mistake neither splits, merges nor forgets a cluster.

use std::{path::Path, time::Duration};

use skiff::{
    Builder, CommandError, Consistency, Host, MemberRole, Node, OptionsError, StartError,
    backup::{self, Restore},
    transport::MemoryNetwork,
};
use skiff_test_support::free_address;
use tempfile::tempdir;
use tokio::time::timeout;

use crate::common::{Counter, NAMES, all_ready, node_on, soon, until};

/// The options of the README's program, apart from its directory.
fn readme(address: &str, peers: &[String]) -> Builder<Counter> {
    let builder = Node::builder().state_machine(Counter::default()).forward_commands(true);
    builder.listen(address).peers(peers)
}

async fn start_three(dir: &Path, addresses: &[String]) -> Vec<Node<Counter>> {
    let mut nodes = Vec::new();
    for (name, address) in NAMES.into_iter().zip(addresses) {
        let builder = readme(address, addresses).id(name).data_dir(dir.join(name));
        nodes.push(builder.start().await.unwrap());
    }
    nodes
}

/// Adds 1 until the counter is at least `value`, and returns the counter.
async fn count_to(node: &Node<Counter>, value: i64) -> i64 {
    loop {
        match node.command(1_i64).await {
            Ok(count) if count >= value => return count,
            _ => tokio::task::yield_now().await,
        }
    }
}

async fn local_count(node: &Node<Counter>) -> i64 {
    node.read(Consistency::Local, |counter| counter.value).await.unwrap()
}

#[tokio::test]
async fn a_node_that_listens_needs_a_directory_or_asks_for_memory() {
    let builder = || Node::builder().listen("127.0.0.1:0");
    for builder in [builder(), builder().bootstrap(), builder().peers([free_address()])] {
        let error = builder.build().unwrap_err();
        assert_eq!(error, OptionsError::ListenWithoutStorage);
        assert!(error.to_string().contains("`.data_dir(path)`, or `.in_memory()`"), "{error}");
    }
    let both = builder().in_memory().data_dir("unused").build().unwrap_err();
    assert_eq!(both, OptionsError::Both("in_memory", "data_dir"));

    let node = builder().in_memory().bootstrap().start().await.unwrap();
    node.command("kept in memory").await.unwrap();
}

#[tokio::test]
async fn a_group_needs_a_directory_of_its_own_or_of_its_host() {
    let host = Host::builder().listen("127.0.0.1:0").start().await.unwrap();
    let refused = host.group(1).bootstrap().start().await.unwrap_err();
    assert!(matches!(refused, StartError::Options(OptionsError::ListenWithoutStorage)));

    let dir = tempdir().unwrap();
    let node = host.group(1).data_dir(dir.path()).bootstrap().start().await.unwrap();
    node.command("durable").await.unwrap();
    host.stop().await.unwrap();
}

#[tokio::test]
async fn init_refuses_a_list_of_other_peers() {
    let dir = tempdir().unwrap();
    let addresses = [free_address(), free_address()];
    let init = |peers| readme(&addresses[0], peers).data_dir(dir.path()).init();
    let refused = init(&addresses).await.unwrap_err();
    assert!(
        matches!(&refused, StartError::Options(OptionsError::InitWithPeers(peer)) if *peer == addresses[1]),
        "{refused}"
    );
    init(&addresses[..1]).await.unwrap();
}

#[tokio::test]
async fn a_wrong_address_does_not_merge_staging_into_production() {
    let dir = tempdir().unwrap();
    let addresses = [(); 3].map(|()| free_address());
    let production = start_three(dir.path(), &addresses).await;
    all_ready(&production).await;

    let peers = [free_address(), free_address(), addresses[2].clone()];
    for address in &peers[..2] {
        let builder = readme(address, &peers).data_dir(dir.path().join(address.replace(':', "-")));
        let staging = builder.start().await.unwrap();
        let remedy = format!("skiff member add {address}");
        until(&staging, |it| it.waiting_for.iter().any(|reason| reason.contains(&remedy))).await;
        let refused = staging.command(100_i64).await;
        assert!(matches!(refused, Err(CommandError::NotLeader { .. })), "{refused:?}");
    }
    assert_eq!(production[2].status().await.members.len(), 3);
}

#[tokio::test]
async fn a_node_grows_into_the_cluster_that_it_lists_after_a_restart() {
    let dir = tempdir().unwrap();
    let addresses = [(); 3].map(|()| free_address());
    let builder = |at: usize, peers| {
        let builder = readme(&addresses[at], peers).bootstrap();
        builder.id(NAMES[at]).data_dir(dir.path().join(NAMES[at]))
    };
    let alone = builder(0, &addresses[..1]).start().await.unwrap();
    let count = soon("the commands", count_to(&alone, 400)).await;
    alone.stop().await.unwrap();

    let mut nodes = Vec::new();
    for at in [2, 1, 0] {
        nodes.push(builder(at, &addresses).start().await.unwrap());
    }
    for node in &nodes {
        soon("the replay", node.replayed()).await.unwrap();
        assert_eq!(local_count(node).await, count);
    }
    until(&nodes[0], |status| {
        status.members.iter().filter(|member| member.role() == MemberRole::Voter).count() == 3
    })
    .await;
}

#[tokio::test]
async fn replayed_covers_the_commands_that_a_member_missed() {
    let dir = tempdir().unwrap();
    let network = MemoryNetwork::new();
    let start = async |name: &str| {
        let builder = node_on(&network, name, Counter::default()).forward_commands(true);
        builder.peers(NAMES).data_dir(dir.path().join(name)).start().await.unwrap()
    };
    let nodes = [start("a").await, start("b").await, start("c").await];
    all_ready(&nodes).await;
    nodes[2].stop().await.unwrap();
    let count = soon("the commands", count_to(&nodes[0], 50)).await;

    let restarted = start("c").await;
    soon("the replay", restarted.replayed()).await.unwrap();
    assert!(local_count(&restarted).await >= count);
}

#[tokio::test]
async fn nodes_that_were_each_restored_refuse_requests_but_give_backups() {
    let dir = tempdir().unwrap();
    let file = dir.path().join("backup");
    let addresses = [(); 3].map(|()| free_address());
    let old = start_three(dir.path(), &addresses).await;
    let count = soon("a command", count_to(&old[0], 1)).await;
    old[0].backup(&file).await.unwrap();
    for node in old {
        node.stop().await.unwrap();
    }

    let restored = dir.path().join("restored");
    for (name, address) in NAMES.into_iter().zip(&addresses) {
        let options = Restore { name: name.into(), address: address.clone(), cluster: None };
        backup::restore::<Counter>(&file, &restored.join(name), &options).unwrap();
    }
    let nodes = start_three(&restored, &addresses).await;
    for node in &nodes {
        until(node, |status| status.unready.is_some() && status.leader.is_some()).await;
        assert_eq!(node.command(1_i64).await.unwrap_err().code(), "EOTHERINSTANCE");
        let stale = Consistency::BoundedStale(60_000);
        for consistency in [Consistency::Linearizable, stale, Consistency::Local] {
            let refused = node.read(consistency, |counter| counter.value).await.unwrap_err();
            assert_eq!(refused.code(), "EOTHERINSTANCE");
        }
        let task = timeout(Duration::from_millis(50), node.while_leader(async |_| ())).await;
        assert!(task.is_err(), "a leader task has run");
        node.backup(&dir.path().join(format!("backup-{}", node.id()))).await.unwrap();
    }

    for node in &nodes[1..] {
        node.stop().await.unwrap();
    }
    soon("the end of the conflict", nodes[0].while_leader(async |_| ())).await.unwrap();
    assert_eq!(nodes[0].command(1_i64).await.unwrap(), count + 1);
}
