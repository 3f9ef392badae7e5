//! State machines that are slow, fail, or belong to another cluster instance.

use std::{
    io::Read,
    sync::{Arc, Mutex, MutexGuard},
};

use skiff::{
    At, Checkpoint, InstanceId, MachineError, Node, Opened, SnapshotWriter, Snapshots,
    StateMachine,
    core::{Membership, NodeId, Position},
    storage::MemoryPersistence,
    transport::MemoryNetwork,
};

use crate::common::{NAMES, eventually, node_on, soon, until};

/// Records the index of each command, and blocks while its gate is locked.
#[derive(Clone, Default)]
pub(super) struct Recorder {
    gate: Arc<Mutex<()>>,
    seen: Arc<Mutex<Vec<u64>>>,
    checkpoint: Option<Checkpoint>,
}

impl Recorder {
    pub(super) fn shut(&self) -> MutexGuard<'_, ()> {
        self.gate.lock().unwrap()
    }

    fn seen(&self) -> Vec<u64> {
        self.seen.lock().unwrap().clone()
    }
}

impl StateMachine for Recorder {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, command: u64, at: At) -> u64 {
        let _gate = self.gate.lock().unwrap();
        self.seen.lock().unwrap().push(at.index.0);
        command
    }
}

impl Snapshots for Recorder {
    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        Ok(Box::new(|_| Ok(())))
    }

    fn restore(&mut self, _: &mut dyn Read, _: u32, _: Checkpoint) -> Result<(), MachineError> {
        Ok(())
    }

    fn opened_at(&self) -> Opened {
        let checkpoint = self.checkpoint.clone();
        checkpoint.map_or(Opened::Empty, |checkpoint| Opened::At {
            stored: Vec::new(),
            mark: Box::new(checkpoint),
        })
    }
}

/// Three nodes with their state machines. The leader comes first.
async fn three(network: &MemoryNetwork) -> Vec<(Node<Recorder>, Recorder)> {
    let mut nodes = Vec::new();
    for name in NAMES {
        let machine = Recorder::default();
        let builder = node_on(network, name, machine.clone()).peers(NAMES);
        nodes.push((builder.start().await.unwrap(), machine));
    }
    for (node, _) in &nodes {
        soon("ready", node.ready()).await.unwrap();
    }
    let leader = nodes[0].0.leader().unwrap().name;
    nodes.sort_by_key(|(node, _)| node.id() != leader);
    nodes
}

/// Retries a command until a leader accepts it.
async fn command(nodes: &[(Node<Recorder>, Recorder)], command: u64) {
    let is_taken = async || {
        for (node, _) in nodes {
            if node.command(command).await.is_ok() {
                return true;
            }
        }
        false
    };
    eventually("a leader to take the command", is_taken).await;
}

/// The bug: the code that responded to callers failed before the applied index advanced, so the
/// batch was applied again. That code also deadlocked with a step-down. Here a caller is dropped,
/// an event consumer panics, and the leader steps down, all while a batch is being applied.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
#[allow(clippy::await_holding_lock, reason = "the machine waits for it, not this task")]
async fn answer_code_cannot_reapply() {
    let network = MemoryNetwork::new();
    let nodes = three(&network).await;
    let (leading, machine) = &nodes[0];
    let mut events = leading.events();
    let consumer = tokio::spawn(async move {
        events.next().await;
        panic!("the consumer's own fault");
    });
    let before = leading.status().await.committed;
    let shut = machine.shut();
    let calls: Vec<_> = (0..2_u64)
        .map(|call| {
            let node = leading.clone();
            tokio::spawn(async move { node.command(call).await })
        })
        .collect();
    until(leading, |status| status.committed >= before + 2).await;
    calls[0].abort();
    for (other, _) in &nodes[1..] {
        network.cut(leading.id(), other.id());
    }
    until(leading, |status| status.state != "leader").await;
    assert!(soon("its end", consumer).await.unwrap_err().is_panic());
    drop(shut);
    for (other, _) in &nodes[1..] {
        network.heal(leading.id(), other.id());
    }
    command(&nodes, 7).await;
    let last = nodes[1].1.seen().len().max(nodes[2].1.seen().len());
    assert_eq!(last, 3);
    for (node, machine) in &nodes {
        until(node, |status| status.applied == status.last && machine.seen().len() >= 3).await;
        assert_eq!(machine.seen(), nodes[1].1.seen(), "each once, at {}", node.id());
    }
    for call in calls {
        let _done = soon("an answer", call).await;
    }
}

/// The bug: a follower with a slow state machine accepted more entries than it could hold. Here the
/// follower stores the entries in its log, applies them later, and delays no other node.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
#[allow(clippy::await_holding_lock, reason = "the machine waits for it, not this task")]
async fn apply_lag_bounded() {
    let network = MemoryNetwork::new();
    let nodes = three(&network).await;
    let (leading, _) = &nodes[0];
    let (slow, machine) = &nodes[1];
    let shut = machine.shut();
    for call in 0..2_000_u64 {
        assert_eq!(soon("an answer", leading.command(call)).await.unwrap(), call);
    }
    let last = leading.status().await.last;
    let status = until(slow, |status| status.durable == last && status.committed == last).await;
    assert!(status.applied + 2_000 <= last, "{status:?}");
    assert!(machine.seen().is_empty());
    drop(shut);
    until(slow, |status| status.applied == last).await;
    assert_eq!(machine.seen().len(), 2_000);
}

/// A durable state machine belongs to one cluster instance. With a new directory, or that of
/// another instance, it would mix two histories.
#[tokio::test]
async fn old_engine_new_directory() {
    let instance = InstanceId(0xabcd_ef01 << 96);
    let checkpoint =
        Checkpoint::new(instance, NodeId(1), Position::new(1, 7), Membership::of([NodeId(1)]));
    let old = || Recorder { checkpoint: Some(checkpoint.clone()), ..Recorder::default() };
    let error = Node::builder().state_machine(old()).bootstrap().start().await.unwrap_err();
    let error = error.to_string();
    assert!(error.contains(&instance.to_string()) && error.contains("is new"), "{error}");

    let store = Arc::new(MemoryPersistence::new());
    let node = Node::builder().state_machine(Recorder::default()).id("a").bootstrap();
    let node = node.persistence(Arc::clone(&store)).start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    let other = node.status().await.instance.unwrap();
    node.stop().await.unwrap();
    let again = Node::builder().state_machine(old()).id("a").persistence(store);
    let error = again.start().await.unwrap_err().to_string();
    assert!(error.contains(&instance.to_string()) && error.contains(&other[..8]), "{error}");
}
