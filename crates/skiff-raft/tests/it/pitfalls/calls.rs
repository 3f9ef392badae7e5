//! The errors and outcomes that callers receive.

use std::{collections::BTreeSet, time::Duration};

use skiff::{
    CommandError, Consistency, Node, Outcome, ReadError,
    transport::{Body, MemoryNetwork},
};

use crate::common::{Counter, all_ready, eventually, leader, soon, start, three, until};

/// The bug: one error covered a missing leader, overload and every other cause, so callers reacted
/// wrongly.
#[tokio::test]
async fn reason_with_the_refusal() {
    let network = MemoryNetwork::new();
    let nodes = start(&network, &["a", "b", "c"], |builder| {
        let span = Duration::from_secs;
        let builder = builder.min_election_timeout(span(1)).max_election_timeout(span(2));
        builder.max_queue_bytes(2_000).max_command_bytes(4)
    })
    .await;
    all_ready(&nodes).await;
    let old = soon("a leader", leader(&nodes)).await;
    let others: Vec<_> = nodes.iter().filter(|node| node.id() != old.id()).collect();
    let mut codes = BTreeSet::new();
    let mut assert_error = |error: &CommandError, code: &str, outcome: Outcome| {
        assert_eq!((error.code(), error.outcome()), (code, outcome), "{error}");
        codes.insert(code.to_owned());
    };

    let error = others[0].command(1).await.unwrap_err();
    assert_error(&error, "ENOTLEADER", Outcome::NotApplied);
    assert_eq!(error.leader().unwrap().name, old.id());
    let error = old.command(i64::MAX).await.unwrap_err();
    assert_error(&error, "ETOOLARGE", Outcome::NotApplied);

    others.iter().for_each(|node| network.cut(old.id(), node.id()));
    let calls: Vec<_> = (0..100)
        .map(|call| {
            let node = old.clone();
            let timeout = if call == 0 { 300 } else { 10_000 };
            let timeout = Duration::from_millis(timeout);
            tokio::spawn(async move { node.command_within(1, timeout).await.unwrap_err() })
        })
        .collect();
    let mut errors = Vec::new();
    for call in calls {
        errors.push(soon("an answer", call).await.unwrap());
    }
    assert_error(&errors[0], "ETIMEOUT", Outcome::Unknown);
    assert_error(&errors[1], "ELEADERSHIPLOST", Outcome::Unknown);
    assert!(errors[1].position().is_some(), "it says where it would be");
    assert_error(&errors[99], "EBUSY", Outcome::NotApplied);

    // The old leader knows of no leader, so its error names none, and in particular not itself.
    let error = old.command(1).await.unwrap_err();
    assert_error(&error, "ENOTLEADER", Outcome::NotApplied);
    assert_eq!(error.leader(), None);
    old.stop().await.unwrap();
    assert_error(&old.command(1).await.unwrap_err(), "ESTOPPED", Outcome::NotApplied);
    assert_eq!(codes.len(), 6);
}

/// The bug: reads during an election were dropped, and their callers waited until the deadline.
#[tokio::test]
async fn read_not_dropped_silently() {
    let value = |machine: &Counter| machine.value;
    let network = MemoryNetwork::new();
    let waiting = start(&network, &["x"], |builder| builder.peers(["x", "absent"])).await;
    let none = soon("an answer", waiting[0].read(Consistency::Linearizable, value)).await;
    assert!(matches!(none, Err(ReadError::NotLeader { leader: None })), "{none:?}");

    let nodes = three(&network).await;
    let old = soon("a leader", leader(&nodes)).await;
    for node in nodes.iter().filter(|node| node.id() != old.id()) {
        network.cut(old.id(), node.id());
    }
    let other = async || Some(leader(&nodes).await).filter(|new| new.id() != old.id());
    let asking = |node: Node<Counter>| async move {
        let mut answers = Vec::new();
        while answers.len() < 200 {
            answers.push(node.read(Consistency::Linearizable, value).await);
            tokio::task::yield_now().await;
        }
        answers
    };
    let reads: Vec<_> = nodes.iter().map(|node| tokio::spawn(asking(node.clone()))).collect();
    let new = eventually("another leader", other).await;
    for (node, read) in nodes.iter().zip(reads) {
        let answers = soon("all answers", read).await.unwrap();
        let late = answers.iter().any(|answer| matches!(answer, Err(ReadError::Timeout)));
        assert!(!late, "{} waited for its deadline", node.id());
        assert!(node.id() != old.id() || answers.iter().all(Result::is_err));
    }
    assert!(soon("a read", new.read(Consistency::Linearizable, value)).await.is_ok());
}

/// The bug: entries that were already appended got the error "leader changed". Callers took that
/// for a failure and retried, and both attempts took effect.
#[tokio::test]
async fn step_down_means_unknown() {
    let network = MemoryNetwork::new();
    let nodes = three(&network).await;
    let old = soon("a leader", leader(&nodes)).await;
    let others: Vec<_> = nodes.iter().filter(|node| node.id() != old.id()).collect();
    let [reached, cut_off] = others[..] else { panic!("there are two") };
    // The entry reaches one follower, whose acknowledgement is lost.
    network.cut(old.id(), cut_off.id());
    network.lose(reached.id(), old.id(), |envelope| matches!(envelope.body, Body::Raft { .. }));
    let error = soon("an answer", old.command(7)).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
    until(reached, |status| status.state == "leader").await;
    let value = soon("a read", reached.read(Consistency::Linearizable, |m| m.value)).await;
    assert_eq!(value.unwrap(), 7, "and so it did");
}
