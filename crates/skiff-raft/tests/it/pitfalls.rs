//! Tests for bugs that other implementations had in their event loop, request handling and events.

mod calls;
mod loops;
mod machines;

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use skiff::{
    At, CommandError, Consistency, Event, Node, Outcome, ReadError, StateMachine, Status,
    storage::MemoryPersistence, transport::MemoryNetwork,
};

use self::machines::Recorder;
use crate::common::{Counter, all_ready, eventually, leader, soon, start, three, until};

/// The bug: after aborted operations, responses were sent twice, never, or to the next caller. Here
/// leadership changes a hundred times, mostly by transfer and sometimes by a partition.
#[tokio::test]
async fn each_call_answered_once() {
    let network = MemoryNetwork::new();
    let nodes = start(&network, &["a", "b", "c"], |builder| builder.forward_commands(true)).await;
    all_ready(&nodes).await;
    let mut calls = Vec::new();
    for call in 0..10_000 {
        let node = nodes[call % 3].clone();
        calls.push(tokio::spawn(async move { node.command(1).await }));
        if call % 100 != 50 {
            continue;
        }
        if call % 3_000 == 2_050 {
            depose(&network, &nodes).await;
        } else {
            hand_over(&nodes).await;
        }
    }
    let mut values = Vec::new();
    let mut unknown = 0;
    for call in calls {
        match soon("an answer", call).await.unwrap() {
            Ok(value) => values.push(value),
            Err(error) if error.outcome() == Outcome::Unknown => unknown += 1,
            Err(error) => assert_eq!(error.outcome(), Outcome::NotApplied, "{error}"),
        }
    }
    let answered = values.len();
    values.sort_unstable();
    values.dedup();
    assert_eq!(values.len(), answered, "two callers got the response of one command");
    let total = read(&nodes).await;
    let least = i64::try_from(answered).unwrap();
    assert!(total >= least && total <= least + unknown, "{total} of {answered} and {unknown}");
}

/// Partitions the leader until another is elected.
async fn depose(network: &MemoryNetwork, nodes: &[Node<Counter>]) {
    let old = soon("a leader", leader(nodes)).await;
    let others: Vec<_> = nodes.iter().filter(|node| node.id() != old.id()).collect();
    others.iter().for_each(|node| network.cut(old.id(), node.id()));
    let is_other = |name: &String| name != old.id();
    until(others[0], |status| status.leader.as_ref().is_some_and(is_other)).await;
    others.iter().for_each(|node| network.heal(old.id(), node.id()));
}

/// Transfers leadership to another node.
async fn hand_over(nodes: &[Node<Counter>]) {
    eventually("a transfer", async || leader(nodes).await.transfer_leadership(None).await).await;
}

/// A linearizable read that is retried until a leader serves it.
async fn read(nodes: &[Node<Counter>]) -> i64 {
    let read = async || match nodes[0].read(Consistency::Linearizable, |it| it.value).await {
        outcome @ (Ok(_) | Err(ReadError::NotLeader { .. } | ReadError::Timeout)) => outcome,
        Err(error) => panic!("{error}"),
    };
    eventually("a read", read).await
}

/// The bug: the event loop and a listener waited for each other. Here one listener never reads, and
/// another submits a command at each change of leader.
#[tokio::test]
async fn slow_listener_harmless() {
    let network = MemoryNetwork::new();
    let nodes = three(&network).await;
    let mut never_read = nodes[0].events();
    let mut read = nodes[1].events();
    let calls = tokio::spawn({
        let node = nodes[1].clone();
        async move {
            let mut leaders = 0;
            while let Some(event) = read.next().await {
                if matches!(event, Event::LeaderChanged { leader: Some(_), .. }) {
                    leaders += 1;
                    drop(node.command(1).await);
                }
            }
            leaders
        }
    });
    for _ in 0..50 {
        hand_over(&nodes).await;
    }
    for node in &nodes {
        soon("the end", node.stop()).await.unwrap();
    }
    drop(nodes);
    let leaders = soon("the last event", calls).await.unwrap();
    assert!(leaders >= 50, "{leaders}");
    assert!(soon("an event", never_read.next()).await.is_some());
}

#[tokio::test]
async fn lagging_listener_receives_lagged_event() {
    let idle = Node::builder().state_machine(Counter::default()).build().unwrap();
    let mut never_read = idle.events();
    let node = idle.start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    for _ in 0..10_000 {
        node.command(1).await.unwrap();
    }
    assert!(matches!(never_read.next().await, Some(Event::Lagged(missed)) if missed > 0));
}

/// The bug: two readers of one channel consumed each other's events.
#[tokio::test]
async fn two_watchers_see_all() {
    let idle = Node::builder().state_machine(Counter::default()).build().unwrap();
    let mut one = idle.events();
    let mut other = idle.events();
    let node = idle.start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    let mut watches = [node.watch(), node.watch()];
    node.command(1).await.unwrap();
    for watch in &mut watches {
        let applied = |status: &Status| status.state == "leader" && status.applied == status.last;
        soon("the command", watch.wait_for(applied)).await.unwrap();
    }
    node.stop().await.unwrap();
    drop(node);
    let mut first = Vec::new();
    let mut second = Vec::new();
    while let Some(event) = soon("an event", one.next()).await {
        first.push(event);
    }
    while let Some(event) = soon("an event", other.next()).await {
        second.push(event);
    }
    assert!(!first.is_empty());
    assert_eq!(first, second);
}

/// The bug: the node became leader before the subscription, and the subscriber waited for ever.
#[tokio::test]
async fn early_event_not_lost() {
    let node = Node::builder().bootstrap().start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    let mut watch = node.watch();
    let status = soon("the present state", watch.wait_for(|status| status.state == "leader")).await;
    let status = status.unwrap();
    // The status is safe to keep. A borrow from a watch channel would be a lock that blocks the
    // node's task for ever.
    soon("a command", node.command("x")).await.unwrap();
    assert_eq!(status.id, node.id());
}

/// The bug: abandoned requests stayed in the pending table until the leader stepped down.
#[tokio::test]
async fn abandoned_call_freed() {
    let network = MemoryNetwork::new();
    let nodes = three(&network).await;
    let old = soon("a leader", leader(&nodes)).await;
    for node in nodes.iter().filter(|node| node.id() != old.id()) {
        network.cut(old.id(), node.id());
    }
    let calls: Vec<_> = (0..100_000)
        .map(|_| {
            let node = old.clone();
            tokio::spawn(async move { node.command_within(1, Duration::from_millis(1)).await })
        })
        .collect();
    for call in calls {
        assert!(soon("an answer", call).await.unwrap().is_err());
    }
    assert_eq!(old.status().await.waiting_calls, 0);
}

/// A command whose deadline passes before the node handles it must never enter the log.
#[tokio::test]
async fn dropped_caller_after_deadline_is_not_applied() {
    let node = Node::builder().state_machine(Counter::default()).start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    let error = node.command_within(1, Duration::ZERO).await.unwrap_err();
    assert!(matches!(error, CommandError::Timeout { outcome: Outcome::NotApplied, .. }), "{error}");
    assert_eq!(node.read(Consistency::Linearizable, |machine| machine.value).await.unwrap(), 0);
}

/// The bug: a request whose command was in a slow state machine outlived its deadline, and a slow
/// state machine delayed heartbeats.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[allow(clippy::await_holding_lock, reason = "the machine waits for it, not this task")]
async fn full_machine_keeps_deadlines_and_heartbeats() {
    let machine = Recorder::default();
    let node = Node::builder().state_machine(machine.clone()).bootstrap().start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    let term = node.status().await.term;
    let shut = machine.shut();
    let calling = node.command_within(1_u64, Duration::from_millis(400));
    let error = soon("an answer", calling).await.unwrap_err();
    drop(shut);
    let lost = Outcome::AppliedResponseLost;
    assert!(matches!(error, CommandError::Timeout { outcome, .. } if outcome == lost), "{error}");
    assert_eq!(soon("a response", node.command(2_u64)).await.unwrap(), 2);
    let status = node.status().await;
    assert_eq!((status.term, status.state.as_str()), (term, "leader"));
}

/// A state machine that panics on the command 3.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Fragile(u64);

impl StateMachine for Fragile {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, command: u64, _: At) -> u64 {
        assert!(command != 3, "three is too much");
        self.0 += 1;
        self.0
    }
}

/// The bug: a failure in `apply` was only logged, and the applied index advanced.
#[tokio::test]
async fn apply_failure_does_not_advance() {
    let idle = Node::builder().state_machine(Fragile::default()).build().unwrap();
    let mut events = idle.events();
    let node = idle.start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    node.command(1_u64).await.unwrap();
    let applied = node.status().await.applied;
    let error = soon("an answer", node.command(3_u64)).await.unwrap_err();
    assert!(matches!(error, CommandError::Stopped { .. }), "{error}");
    let why = soon("the end", node.stopped()).await.unwrap_err().to_string();
    assert!(why.contains("three is too much") && why.contains("index"), "{why}");
    assert_eq!(node.status().await.applied, applied);
    let mut emitted = false;
    while let Some(event) = events.next().await {
        emitted |= matches!(event, Event::Error(_));
        if emitted {
            break;
        }
    }
    assert!(emitted);
}

/// The bug: a restarted single node stayed a candidate, or led without having replayed its log.
#[tokio::test]
async fn lone_node_replays() {
    let store = Arc::new(MemoryPersistence::new());
    for round in 0_i64..3 {
        let node = Node::builder()
            .state_machine(Counter::default())
            .id("lone")
            .persistence(Arc::clone(&store))
            .bootstrap()
            .start()
            .await
            .unwrap();
        soon("ready", node.ready()).await.unwrap();
        let value = node.read(Consistency::Linearizable, |machine| machine.value).await.unwrap();
        assert_eq!(value, 10 * round);
        for _ in 0..10 {
            node.command(1).await.unwrap();
        }
        node.stop().await.unwrap();
        drop(node);
    }
}

/// A response that panics if it is dropped undelivered.
#[derive(Serialize, Deserialize)]
struct Fused(bool);

impl Drop for Fused {
    fn drop(&mut self) {
        assert!(!self.0 || std::thread::panicking(), "nobody took it");
    }
}

/// Returns a [`Fused`] response once its gate is unlocked.
struct Touchy(Arc<std::sync::Mutex<()>>);

impl StateMachine for Touchy {
    type Command = u64;
    type Response = Fused;

    fn apply(&mut self, _: u64, _: At) -> Fused {
        let _gate = self.0.lock().unwrap();
        Fused(true)
    }
}

impl skiff::Snapshots for Touchy {
    fn snapshot(&self) -> Result<skiff::SnapshotWriter, skiff::MachineError> {
        Ok(Box::new(|_| Ok(())))
    }

    fn restore(
        &mut self,
        _: &mut dyn std::io::Read,
        _: u32,
        _: skiff::Checkpoint,
    ) -> Result<(), skiff::MachineError> {
        Ok(())
    }
}

/// The bug: user code panicked unnoticed outside `apply`, and the node kept running but applied no
/// more entries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[allow(clippy::await_holding_lock, reason = "the machine waits for it, not this task")]
async fn panic_outside_apply_stops_the_node() {
    let gate = Arc::new(std::sync::Mutex::new(()));
    let machine = Touchy(Arc::clone(&gate));
    let node = Node::builder().state_machine(machine).bootstrap().start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    let before = node.status().await.committed;
    let shut = gate.lock().unwrap();
    let calling = tokio::spawn({
        let node = node.clone();
        async move { node.command(1_u64).await.map(std::mem::forget) }
    });
    let mut watch = node.watch();
    soon("the commit", watch.wait_for(|status| status.committed > before)).await.unwrap();
    calling.abort();
    assert!(calling.await.is_err_and(|error| error.is_cancelled()));
    drop(shut);
    let why = soon("the end", node.stopped()).await.unwrap_err().to_string();
    assert!(why.contains("panicked"), "{why}");
}
