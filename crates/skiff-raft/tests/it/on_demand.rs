//! Snapshots on demand, and large initial states.

mod engine;
mod recovery;
mod temporary_copy;

use std::{sync::atomic::Ordering, time::Duration};

use skiff::{
    Event, Node, OptionsError, Snapshots,
    core::Index,
    storage::{MemoryPersistence, OnLostData},
    transport::MemoryNetwork,
};

use self::engine::{Engine, Host, Volatile, add, holds};
use crate::common::{Counter, eventually, leader, soon, until};

/// Above the size of an initial state that is sent in one message.
const LARGE: usize = 6 << 20;

/// Three members, of which those in `on_demand` use the option. The first one leads.
async fn three(on_demand: [bool; 3]) -> ([Host; 3], Vec<Node<Engine>>) {
    let network = MemoryNetwork::new();
    let hosts = ["a", "b", "c"].map(|name| Host::new(name, &network));
    let mut nodes = Vec::new();
    for ((host, on_demand), priority) in hosts.iter().zip(on_demand).zip([1, 0, 0]) {
        let builder = host.builder().snapshots_on_demand(on_demand).priority(priority);
        nodes.push(builder.peers(["a", "b", "c"]).start().await.unwrap());
    }
    leader(&nodes[..1]).await;
    (hosts, nodes)
}

#[test]
fn a_state_machine_without_checkpoints_is_a_configuration_error() {
    let builder = Node::builder().state_machine(Counter::default()).snapshots_on_demand(true);
    assert!(matches!(builder.build(), Err(OptionsError::OnDemandWithoutCheckpoints)));
}

#[tokio::test(start_paused = true)]
async fn the_default_checkpoint_never_justifies_a_compaction() {
    let builder = Node::builder().state_machine(Volatile).snapshots_on_demand(true);
    let idle = builder.snapshot_after(Some(1), None).log_keep(0, 0).bootstrap().build().unwrap();
    let mut events = idle.events();
    let _node = idle.start().await.unwrap();
    loop {
        match soon("an event", events.next()).await.unwrap() {
            Event::LogCompacted { .. } => panic!("the only copy of the state is gone"),
            Event::SnapshotAborted { reason, .. } => break assert!(reason.contains("checkpoint")),
            _ => {}
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_log_is_compacted_without_a_copy_until_a_follower_returns() {
    let (hosts, nodes) = three([true; 3]).await;
    add(&nodes[0], 1).await;
    holds(&nodes[2], 1).await;
    nodes[2].stop().await.unwrap();
    let copies = || hosts.iter().map(|host| host.engine.copies()).sum::<usize>();
    let before = copies();
    add(&nodes[0], 49).await;
    until(&nodes[0], |status| status.first > 40).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(copies(), before);

    let returned = hosts[2].builder().start().await.unwrap();
    holds(&returned, 50).await;
    for host in &hosts {
        host.until_only_stubs().await;
    }
    assert_eq!(copies(), before + 1);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_needs_the_follower_for_its_quorum_can_send_a_snapshot() {
    let (hosts, nodes) = three([true; 3]).await;
    add(&nodes[0], 1).await;
    holds(&nodes[2], 1).await;
    nodes[2].stop().await.unwrap();
    add(&nodes[0], 29).await;
    until(&nodes[0], |status| status.first > 20).await;
    // Paused time passes only once the stub in progress is stored.
    tokio::time::sleep(Duration::from_millis(100)).await;
    // As after a crash, the state machine is ahead of its checkpoint.
    let crashed = hosts[0].engine.data().clone();
    nodes[1].stop().await.unwrap();
    nodes[0].stop().await.unwrap();
    *hosts[0].engine.data() = crashed;
    let _leader = hosts[0].builder().start().await.unwrap();
    holds(&hosts[2].builder().start().await.unwrap(), 30).await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_or_outdated_state_machine_is_fetched_from_any_kind_of_member() {
    for (peers_on_demand, is_lost) in [(true, true), (false, true), (true, false)] {
        let (hosts, nodes) = three([peers_on_demand, peers_on_demand, true]).await;
        add(&nodes[0], 1).await;
        holds(&nodes[2], 1).await;
        let outdated = hosts[2].engine.data().clone();
        add(&nodes[0], 29).await;
        holds(&nodes[2], 30).await;
        // This stub is newer than the other members' snapshots.
        nodes[2].snapshot().await.unwrap();
        hosts[2].until_only_stubs().await;
        let id = nodes[2].status().await.node;
        nodes[2].stop().await.unwrap();
        *hosts[2].engine.data() = if is_lost { Default::default() } else { outdated };

        let refused = hosts[2].builder().on_lost_data(OnLostData::Refuse).start().await;
        assert!(refused.unwrap_err().to_string().contains("missing or older"));
        let repaired = hosts[2].builder().start().await.unwrap();
        holds(&repaired, 30).await;
        assert_eq!(repaired.status().await.node, id);
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_voter_starts_only_with_its_state() {
    let host = Host::new("a", &MemoryNetwork::new());
    let store = MemoryPersistence::new();
    let store = std::sync::Arc::new(store);
    let builder = || host.without_storage().persistence(store.clone()).bootstrap();
    let node = builder().start().await.unwrap();
    add(&node, 30).await;
    until(&node, |status| status.first > 20).await;
    node.stop().await.unwrap();
    let data = std::mem::take(&mut *host.engine.data());
    for on_demand in [true, false] {
        let error = builder().snapshots_on_demand(on_demand).start().await.unwrap_err();
        assert!(error.to_string().contains("missing or older"), "{error}");
    }
    *host.engine.data() = data;
    holds(&builder().start().await.unwrap(), 30).await;
}

#[tokio::test(start_paused = true)]
async fn the_option_can_be_switched_on_and_off() {
    let host = Host::new("a", &MemoryNetwork::new());
    let off = || host.builder().snapshots_on_demand(false).bootstrap().start();
    let node = off().await.unwrap();
    add(&node, 30).await;
    node.snapshot().await.unwrap();
    node.stop().await.unwrap();

    let node = host.builder().start().await.unwrap();
    host.until_only_stubs().await;
    // Every release refuses a snapshot whose codec is not its state machine's.
    assert_ne!(host.snapshots().pop().unwrap().codec, Engine::CODEC);
    node.stop().await.unwrap();

    let node = off().await.unwrap();
    eventually("a full snapshot", async || !host.snapshots().pop().unwrap().is_stub()).await;
    node.stop().await.unwrap();
    *host.engine.data() = Default::default();
    holds(&off().await.unwrap(), 30).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_member_needs_one_snapshot_however_long_it_takes() {
    // A new node joins with a small initial state, but with a snapshot in place of a large one.
    for initial in [0, LARGE] {
        let network = MemoryNetwork::new();
        let [a, b] = ["a", "b"].map(|name| Host::new(name, &network));
        a.engine.data().padding = initial;
        let first = a.builder().snapshot_rate(300 << 10).bootstrap().start().await.unwrap();
        add(&first, 30).await;
        until(&first, |status| status.first > 20).await;
        a.engine.data().padding = LARGE;
        let before = a.engine.copies();
        let second = b.builder().learner().peers(["a"]).start().await.unwrap();
        first.join("b");
        for _ in 0..25 {
            add(&first, 1).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        holds(&second, 55).await;
        assert_eq!(a.engine.copies(), before + 1);
        a.until_only_stubs().await;
        b.until_only_stubs().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_log_is_kept_while_a_new_member_loads_its_snapshot() {
    let network = MemoryNetwork::new();
    let [a, b] = ["a", "b"].map(|name| Host::new(name, &network));
    a.engine.data().padding = LARGE;
    let first = a.builder().bootstrap().start().await.unwrap();
    add(&first, 1).await;
    a.until_only_stubs().await;
    let before = a.engine.copies();
    let gate = b.engine.gate.lock().await;
    let mut events = first.events();
    let second = b.builder().learner().peers(["a"]).start().await.unwrap();
    first.join("b");
    while !matches!(soon("an event", events.next()).await.unwrap(), Event::SnapshotSent { .. }) {}
    for _ in 0..100 {
        add(&first, 1).await;
        tokio::time::advance(Duration::from_millis(200)).await;
    }
    drop(gate);
    holds(&second, 101).await;
    assert_eq!(a.engine.copies(), before + 1);
}

#[tokio::test(start_paused = true)]
async fn a_large_adopted_state_is_streamed_and_later_deleted() {
    for on_demand in [false, true] {
        let network = MemoryNetwork::new();
        let [a, b] = ["a", "b"].map(|name| Host::new(name, &network));
        a.engine.data().padding = LARGE;
        a.builder().snapshots_on_demand(on_demand).adopt_state().init().await.unwrap();
        assert!(a.engine.was_streamed.load(Ordering::Relaxed));

        a.engine.data().padding = 0;
        let builder = a.builder().snapshots_on_demand(on_demand);
        let first = builder.admission(skiff::Admission::Open).start().await.unwrap();
        add(&first, 1).await;
        if !on_demand {
            first.snapshot().await.unwrap();
        }
        eventually("the deletion", async || a.snapshots()[0].position.index > Index(1)).await;
        holds(&b.builder().learner().peers(["a"]).start().await.unwrap(), 1).await;
    }
}
