//! What a service needs around its state machine: its end, its errors, and reads without a quorum.

use std::{error::Error, fs, future::pending, path::Path, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use skiff::{
    At, Client, CommandError, Consistency, Node, NodeError, Outcome, ReadError, StateMachine,
    transport::MemoryNetwork,
};
use skiff_test_support::free_address;
use tempfile::tempdir;

use crate::common::{Counter, NAMES, leader, node_on, soon, three};

async fn start_in(network: &MemoryNetwork, dir: &Path, name: &str) -> Node<Counter> {
    let builder = node_on(network, name, Counter::default()).peers(NAMES);
    builder.data_dir(dir.join(name)).start().await.unwrap()
}

async fn local_value(node: &Node<Counter>, timeout: Duration) -> Result<i64, ReadError> {
    node.read_within(Consistency::Local, timeout, |counter| counter.value).await
}

#[tokio::test]
async fn a_member_serves_local_reads_after_a_graceful_restart_without_a_quorum() {
    const LONG: Duration = Duration::from_secs(60);
    let dir = tempdir().unwrap();
    let network = MemoryNetwork::new();
    let mut nodes = Vec::new();
    for name in NAMES {
        nodes.push(start_in(&network, dir.path(), name).await);
    }
    for node in &nodes {
        soon("the replay", node.replayed()).await.unwrap();
    }
    while nodes[0].command_with_key(7, "key").await.is_err() {}
    for node in &nodes {
        soon("the replay", node.replayed()).await.unwrap();
    }
    for node in nodes {
        node.stop().await.unwrap();
    }

    for name in [NAMES, NAMES].concat() {
        let alone = start_in(&network, dir.path(), name).await;
        assert_eq!(local_value(&alone, LONG).await, Ok(7), "{name}");
        assert!(alone.status().await.replaying, "only a leader ends the replay");
        alone.stop().await.unwrap();
    }

    // A run that ends in a crash may have served more than the record of the run before it.
    let record = dir.path().join("a/STOPPED");
    let outdated = fs::read(&record).unwrap();
    start_in(&network, dir.path(), "a").await.stop().await.unwrap();
    fs::write(&record, outdated).unwrap();
    let alone = start_in(&network, dir.path(), "a").await;
    assert_eq!(local_value(&alone, Duration::from_millis(300)).await, Err(ReadError::NotReplayed));
}

#[tokio::test(start_paused = true)]
async fn run_fails_with_the_remedy_once_its_node_is_removed() {
    let nodes = three(&MemoryNetwork::new()).await;
    let leader = leader(&nodes).await;
    let follower = nodes.iter().find(|node| node.id() != leader.id()).unwrap();
    let run = follower.run(async { Ok::<_, Box<dyn Error>>(()) });
    let (ended, removed) = tokio::join!(run, leader.remove(follower.id()));
    removed.unwrap();
    // This is what `main` prints.
    let printed = format!("{:?}", ended.unwrap_err());
    assert_eq!(printed, "this node was removed from the cluster: stop it, and use another member");
    assert_eq!(follower.command(1).await.unwrap_err().code(), "ESTOPPED");
}

#[tokio::test]
async fn run_ends_with_a_stop_and_stops_its_node_when_the_service_fails() {
    let node = Node::builder().start().await.unwrap();
    let (ended, _) = tokio::join!(node.run(pending::<Result<(), NodeError>>()), node.stop());
    ended.unwrap();

    let node = Node::builder().start().await.unwrap();
    let ended = node.run(async { Err::<(), Box<dyn Error>>("no port".into()) }).await;
    assert_eq!(ended.unwrap_err().to_string(), "no port");
    soon("the stop", node.stopped()).await.unwrap();
}

#[test]
fn no_public_error_derives_debug() {
    fn check(path: &Path) {
        if path.is_dir() {
            return path.read_dir().unwrap().for_each(|entry| check(&entry.unwrap().path()));
        }
        let source = fs::read_to_string(path).unwrap_or_default();
        for item in source.split("#[derive(").skip(1) {
            let (derived, rest) = item.split_once(')').unwrap();
            let declaration = rest.lines().skip(1).find(|line| !line.starts_with('#'));
            let declaration = declaration.unwrap_or_default();
            let is_public = declaration.starts_with("pub ") && !declaration.contains("ApplyError");
            let hides_message = derived.contains("Error") && derived.contains("Debug");
            assert!(!(is_public && hides_message), "{}: {declaration}", path.display());
        }
    }
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    for name in
        ["etcd", "kv", "raft", "redb", "replica", "sim", "sqlite", "storage", "tcp", "transport"]
    {
        check(&crates.join(format!("skiff-{name}/src")));
    }
}

#[tokio::test]
async fn a_client_names_the_address_that_refuses_its_connections() {
    let address = free_address();
    let client = Client::<Counter>::new("skiff", [&address]).unwrap();
    let client = client.with_timeout(Duration::from_millis(500));
    for error in [client.command(1).await, client.command_once(1).await].map(Result::unwrap_err) {
        assert!(matches!(error, CommandError::Unreachable { .. }), "{error}");
        assert_eq!((error.code(), error.outcome()), ("ETIMEOUT", Outcome::NotApplied));
        assert!(error.to_string().contains(&address), "{error}");
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Shared(Arc<Vec<u64>>);

impl StateMachine for Shared {
    type Command = u64;
    type Response = usize;

    fn apply(&mut self, number: u64, _: At) -> usize {
        Arc::make_mut(&mut self.0).push(number);
        self.0.len()
    }
}

#[tokio::test]
async fn calls_take_the_arguments_that_people_write() {
    let node = Node::builder().state_machine(Shared::default()).start().await.unwrap();
    assert_eq!(node.command(1).await, Ok(1));
    assert_eq!(node.command(u64::MAX).await, Ok(2));
    assert_eq!(node.command(-1).await.map_err(|error| error.code()), Err("EUNDECODABLE"));
    let dir = tempdir().unwrap();
    node.backup(dir.path().join("backup").to_str().unwrap()).await.unwrap();
}
