//! Snapshots on complete nodes: taken by policy, sent to a lagging follower, and installed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skiff::{At, Consistency, Event, Events, Node, StateMachine, transport::MemoryNetwork};

use crate::common::{NAMES, node_on, soon, start_with_events, until};

/// Stores numbered blocks of bytes, so that its state grows quickly.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Blocks {
    blocks: BTreeMap<u64, Vec<u8>>,
}

/// The size of a block, in bytes.
const BLOCK: usize = 4 << 10;

impl StateMachine for Blocks {
    type Command = (u64, u8);
    type Response = usize;

    fn apply(&mut self, (number, byte): (u64, u8), _: At) -> usize {
        self.blocks.insert(number, vec![byte; BLOCK]);
        self.blocks.len()
    }
}

async fn start(
    network: &MemoryNetwork,
    directory: &std::path::Path,
    name: &str,
) -> (Node<Blocks>, Events) {
    let builder = node_on(network, name, Blocks::default())
        .data_dir(directory.join(name))
        .peers(NAMES)
        .forward_commands(true)
        .snapshot_after(Some(100), None)
        .log_keep(20, usize::MAX);
    start_with_events(builder).await
}

async fn fill(node: &Node<Blocks>, numbers: std::ops::Range<u64>) {
    for number in numbers {
        let byte = number.to_le_bytes()[0];
        soon("a response", node.command((number, byte))).await.unwrap();
    }
}

/// Returns the first `Some` that `wanted` gives for an event.
async fn event<T>(events: &mut Events, what: &str, wanted: impl Fn(&Event) -> Option<T>) -> T {
    loop {
        let next = soon(what, events.next()).await.expect("the node tells more");
        if let Some(answer) = wanted(&next) {
            return answer;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_behind_compacted_log_receives_snapshot() {
    let network = MemoryNetwork::new();
    let directory = tempfile::tempdir().unwrap();
    let (a, _) = start(&network, directory.path(), "a").await;
    let (b, _) = start(&network, directory.path(), "b").await;
    let (c, _) = start(&network, directory.path(), "c").await;
    for node in [&a, &b, &c] {
        soon("ready", node.ready()).await.unwrap();
    }
    fill(&a, 0..10).await;
    c.stop().await.unwrap();
    // Far more entries than the log retains.
    fill(&a, 10..400).await;
    let leader = if a.status().await.state == "leader" { &a } else { &b };
    let compacted = until(leader, |status| status.first > 200).await;
    assert!(compacted.snapshot + 1 >= compacted.first && compacted.last - compacted.first < 250);

    let (c, mut events) = start(&network, directory.path(), "c").await;
    let installed = event(&mut events, "a snapshot", |next| match next {
        Event::SnapshotInstalled { position } => Some(position.index),
        _ => None,
    });
    let installed = installed.await;
    assert!(installed.0 > 200, "{installed}");
    fill(&a, 400..420).await;
    until(&c, |status| status.applied >= status.last && status.last > 420).await;
    let there = leader.read(Consistency::Linearizable, Blocks::clone).await.unwrap();
    let here = c.read(Consistency::Linearizable, Blocks::clone).await.unwrap();
    assert_eq!(here.blocks.len(), 420);
    assert_eq!(here, there);

    // The installed snapshot survives a restart, and is not sent again.
    c.stop().await.unwrap();
    let (c, mut events) = start(&network, directory.path(), "c").await;
    fill(&a, 420..430).await;
    let read = soon("a read", c.read(Consistency::Linearizable, Blocks::clone)).await.unwrap();
    assert_eq!(read.blocks.len(), 430);
    for node in [&a, &b, &c] {
        node.stop().await.unwrap();
    }
    while let Some(next) = soon("an event", events.next()).await {
        assert!(!matches!(next, Event::SnapshotReceiving { .. }), "{next:?}");
    }
}

/// Sums the lengths of its commands, so its log grows while its state stays small.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Length(usize);

const MIB: usize = 1 << 20;

impl StateMachine for Length {
    type Command = String;
    type Response = usize;

    fn apply(&mut self, text: String, _: At) -> usize {
        self.0 += text.len();
        self.0
    }
}

/// A single node that takes a snapshot after `bytes` bytes of log.
async fn alone(bytes: Option<u64>) -> (Node<Length>, Events) {
    let machine = Length::default();
    let builder = Node::builder().state_machine(machine).snapshot_after(None, bytes);
    start_with_events(builder.log_keep(5, usize::MAX)).await
}

async fn write(node: &Node<Length>, mebibytes: usize) {
    for _ in 0..mebibytes {
        soon("a response", node.command("x".repeat(MIB))).await.unwrap();
    }
}

/// Waits for the next snapshot to start, and returns its index.
async fn begun(events: &mut Events) -> u64 {
    let begun = event(events, "a snapshot", |next| match next {
        Event::SnapshotStarted { position } => Some(position.index.0),
        _ => None,
    });
    begun.await
}

#[tokio::test]
async fn snapshots_are_taken_at_the_byte_threshold() {
    let (node, mut events) = alone(Some(10 * MIB as u64)).await;
    write(&node, 12).await;
    let first = begun(&mut events).await;
    // No snapshot starts while the previous one is being written.
    until(&node, |status| status.snapshot == first).await;
    write(&node, 13).await;
    let second = begun(&mut events).await;
    assert!((10..13).contains(&first), "{first}");
    assert!((first + 10..first + 13).contains(&second), "{first}, then {second}");
}

/// Writes far more than the default snapshot threshold.
#[tokio::test]
async fn snapshots_are_taken_on_request_alone() {
    let (node, mut events) = alone(None).await;
    write(&node, 80).await;
    let taken = soon("a snapshot", node.snapshot()).await.unwrap();
    assert_eq!(begun(&mut events).await, taken.index.0, "none was taken before");
    let done = event(&mut events, "its end", |next| match next {
        Event::SnapshotTaken { position, .. } => Some(position.index),
        _ => None,
    });
    assert_eq!(done.await, taken.index);
    let base = event(&mut events, "a shorter log", |next| match next {
        Event::LogCompacted { base } => Some(base.index.0),
        _ => None,
    });
    assert_eq!(base.await, taken.index.0 - 5);
}
