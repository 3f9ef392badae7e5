//! Commands that a member sends exactly once, with and without the caller's key.

use std::time::Duration;

use futures_util::future::join_all;
use skiff::{
    Client, CommandError, Consistency, Node, Outcome,
    transport::{Body, Envelope, MemoryNetwork},
};
use tempfile::tempdir;
use tokio::time::sleep;

use crate::common::{Counter, NAMES, leader, node_on, start, three};

const CALLERS: i64 = 20;

/// Runs concurrent calls on a follower, and fails the leader while they are in flight.
async fn survives(fail: impl Fn(&MemoryNetwork, &str, &str), has_keys: bool) {
    let network = MemoryNetwork::new();
    let nodes = three(&network).await;
    let first = leader(&nodes).await;
    let others: Vec<_> = nodes.iter().filter(|node| node.id() != first.id()).collect();
    let follower = others[0];
    let call = async |number: i64| {
        if has_keys {
            follower.command_with_key(1, number.to_string()).await
        } else {
            follower.command_once(1).await
        }
    };
    let mut totals = join_all((0..CALLERS).map(call)).await;
    // The leader executes the next commands, but none of its responses arrives.
    let is_response = |envelope: &Envelope| matches!(envelope.body, Body::Answer(_));
    network.lose(first.id(), follower.id(), is_response);
    let failure = async {
        sleep(Duration::from_millis(100)).await;
        let total = first.read(Consistency::Local, |counter| counter.value).await;
        assert_eq!(total, Ok(2 * CALLERS));
        others.iter().for_each(|other| fail(&network, first.id(), other.id()));
    };
    totals.extend(tokio::join!(join_all((CALLERS..2 * CALLERS).map(call)), failure).0);

    let mut totals: Vec<i64> = totals.into_iter().map(Result::unwrap).collect();
    totals.sort_unstable();
    assert_eq!(totals, Vec::from_iter(1..=2 * CALLERS));
    let total = follower.read(Consistency::Linearizable, |counter| counter.value).await;
    assert_eq!(total, Ok(2 * CALLERS));
    assert_ne!(follower.leader().unwrap().name, first.id());
}

#[tokio::test(start_paused = true)]
async fn concurrent_calls_on_a_follower_survive_a_closed_connection_to_the_leader() {
    for has_keys in [false, true] {
        survives(|network, leader, other| network.cut(leader, other), has_keys).await;
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_calls_on_a_follower_survive_a_leader_that_falls_silent() {
    for has_keys in [false, true] {
        survives(|network, leader, other| network.lose(leader, other, |_| true), has_keys).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_gives_its_first_response_through_any_member_and_refuses_another_command() {
    let network = MemoryNetwork::new();
    let nodes = three(&network).await;
    for node in &nodes {
        assert_eq!(node.command_with_key(5, "order").await, Ok(5));
        assert_eq!(node.command_with_key(6, "order").await, Err(CommandError::KeyReused));
    }
    let client = Client::<Counter>::with_transport(network.transport(), "skiff", NAMES).unwrap();
    assert_eq!(client.command_with_key(5, "order").await, Ok(5));
    assert_eq!(client.command_with_key(6, "order").await, Err(CommandError::KeyReused));
    assert_eq!(client.command_with_key(5, "another").await, Ok(10));

    let error = nodes[0].command_with_key(1, "").await.unwrap_err();
    assert_eq!((error.code(), error.outcome()), ("EUNDECODABLE", Outcome::NotApplied));
}

#[tokio::test(start_paused = true)]
async fn a_key_lasts_for_the_session_timeout_from_its_first_use() {
    const MINUTE: Duration = Duration::from_secs(60);
    let nodes = start(&MemoryNetwork::new(), &NAMES, |it| it.session_timeout(MINUTE)).await;
    let node = leader(&nodes).await;
    assert_eq!(node.command_with_key(5, "order").await, Ok(5));
    sleep(MINUTE - Duration::from_secs(1)).await;
    assert_eq!(node.command_with_key(5, "order").await, Ok(5));
    sleep(Duration::from_secs(2)).await;
    assert_eq!(node.command_with_key(6, "order").await, Ok(11));
}

#[tokio::test]
async fn a_key_outlasts_a_restart_from_the_log_and_from_a_snapshot() {
    let dir = tempdir().unwrap();
    for run in 0..3 {
        let builder = node_on(&MemoryNetwork::new(), "a", Counter::default());
        let node = builder.data_dir(dir.path()).bootstrap().start().await.unwrap();
        node.replayed().await.unwrap();
        assert_eq!(node.command_with_key(5, "order").await, Ok(5));
        assert_eq!(node.command_once(1).await, Ok(6 + run));
        if run == 1 {
            node.snapshot().await.unwrap();
        }
        node.stop().await.unwrap();
    }
}

#[tokio::test]
async fn at_the_session_limit_a_new_key_is_refused_and_an_old_one_is_answered() {
    let node = Node::builder().state_machine(Counter::default()).max_sessions(1).start().await;
    let node = node.unwrap();
    assert_eq!(node.command_with_key(5, "first").await, Ok(5));
    let error = node.command_with_key(5, "second").await.unwrap_err();
    assert_eq!((error.code(), error.outcome()), ("ESESSIONSFULL", Outcome::NotApplied));
    assert_eq!(node.command_with_key(5, "first").await, Ok(5));
}
