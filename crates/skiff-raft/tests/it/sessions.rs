//! Sessions on complete nodes and through clients.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    task::Poll,
    time::Duration,
};

use skiff::{Client, CommandError, Node, Outcome, transport::MemoryNetwork};

use crate::common::{self, Counter, all_ready, leader, soon, start, three};

/// Polls a future once, and asserts that it is still pending.
async fn begin<T>(mut it: Pin<&mut impl Future<Output = T>>) {
    let is_done = poll_fn(|context| Poll::Ready(it.as_mut().poll(context).is_ready())).await;
    assert!(!is_done);
}

#[tokio::test]
async fn session_executes_commands_and_resumes_through_another_node() {
    let mut nodes = three(&MemoryNetwork::new()).await;
    let first = soon("a leader", leader(&nodes)).await;
    let mut session = soon("a session", first.session()).await.unwrap();
    assert_eq!(session.command(2).await.unwrap(), 2);
    assert_eq!(session.command(3).await.unwrap(), 5);
    assert_eq!(session.retry().await.unwrap_err(), CommandError::Acknowledged);
    first.stop().await.unwrap();
    let error = session.command(10).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::NotApplied, "{error}");
    nodes.retain(|node| node.id() != first.id());
    let next = soon("another leader", leader(&nodes)).await;
    session.switch_to(&next);
    assert_eq!(soon("an answer", session.command(10)).await.unwrap(), 15);
    assert_eq!(first.command(1).await.unwrap_err().code(), "ESTOPPED");
    session.end().await.unwrap();
}

#[tokio::test]
async fn retry_after_unknown_outcome_executes_once() {
    let network = MemoryNetwork::new();
    let quick = Duration::from_millis(300);
    let nodes = start(&network, &["a", "b", "c"], |builder| builder.command_timeout(quick)).await;
    all_ready(&nodes).await;
    let first = soon("a leader", leader(&nodes)).await;
    let mut session = soon("a session", first.session()).await.unwrap();
    assert_eq!(session.command(1).await.unwrap(), 1);
    let others: Vec<&Node<Counter>> = nodes.iter().filter(|n| n.id() != first.id()).collect();
    for other in &others {
        network.cut(first.id(), other.id());
    }
    let error = session.command(10).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
    for other in &others {
        network.heal(first.id(), other.id());
    }
    let sum = loop {
        let next = soon("a leader", leader(&nodes)).await;
        session.switch_to(&next);
        match soon("an answer", session.retry()).await {
            Ok(sum) => break sum,
            Err(error) => assert_ne!(error.outcome(), Outcome::AppliedResponseLost, "{error}"),
        }
    };
    assert_eq!(sum, 11, "it is done, and once");
    assert_eq!(session.command(100).await.unwrap(), 111);
}

#[tokio::test]
async fn idle_session_expires_and_max_sessions_is_enforced() {
    let builder = Node::builder().state_machine(Counter::default());
    let brief = Duration::from_millis(1);
    let node = builder.session_timeout(brief).max_sessions(1).start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    let mut session = node.session().await.unwrap();
    // The log time advances only when entries are appended.
    let error = loop {
        match session.command(1).await {
            Ok(_) => tokio::time::sleep(2 * brief).await,
            Err(error) => break error,
        }
    };
    assert_eq!(error, CommandError::SessionExpired { outcome: Outcome::NotApplied });
    assert_eq!(error.code(), "ESESSIONEXPIRED");
    node.stop().await.unwrap();

    let builder = Node::builder().state_machine(Counter::default());
    let node = builder.max_sessions(1).start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    let first = node.session().await.unwrap();
    let error = node.session().await.unwrap_err();
    assert!(matches!(error, CommandError::SessionsFull { .. }), "{error}");
    assert_eq!(error.outcome(), Outcome::NotApplied);
    first.end().await.unwrap();
    node.session().await.unwrap();
}

/// A caller that cancels a command does not know its outcome, so a retry must not report that the
/// command had no effect.
#[tokio::test]
async fn cancelled_session_command_keeps_unknown_outcome() {
    let node = Node::builder().state_machine(Counter::default()).start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    let mut session = node.session().await.unwrap();
    let mut command = Box::pin(session.command(5));
    begin(command.as_mut()).await;
    assert_eq!(soon("the next", node.command(0)).await.unwrap(), 5, "it was executed before");
    drop(command);
    node.stop().await.unwrap();
    let error = session.retry().await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
}

#[tokio::test]
async fn client_sends_each_command_in_a_pooled_session() {
    let network = MemoryNetwork::new();
    let nodes = three(&network).await;
    let names = ["a", "b", "c"];
    let client: Client<Counter> = Client::with_transport(network.transport(), "skiff", names)
        .unwrap()
        .exactly_once(Duration::from_secs(60));
    let mut adding = tokio::task::JoinSet::new();
    for _ in 0..20 {
        let client = client.clone();
        adding.spawn(async move { client.command(1).await.unwrap() });
    }
    let mut sums = soon("the sums", adding.join_all()).await;
    sums.sort_unstable();
    assert_eq!(sums, (1..=20).collect::<Vec<_>>());
    assert_eq!(client.command(1).await.unwrap(), 21);
    soon("the end", client.end_sessions()).await;
    let first = soon("a leader", leader(&nodes)).await;
    first.stop().await.unwrap();
    assert_eq!(soon("an answer", client.command(1)).await.unwrap(), 22);
}

/// A cancelled command returns its session to the pool. Otherwise the session would stay unused
/// until it expired.
#[tokio::test]
async fn cancelled_commands_do_not_leak_sessions() {
    let network = MemoryNetwork::new();
    let _nodes = start(&network, &["a", "b", "c"], |builder| builder.max_sessions(1)).await;
    let client: Client<Counter> =
        Client::with_transport(network.transport(), "skiff", ["a", "b", "c"])
            .unwrap()
            .exactly_once(Duration::from_secs(60));
    soon("a sum", client.command(1)).await.unwrap();
    for _ in 0..10 {
        begin(pin!(client.command(1))).await;
    }
    soon("a sum", client.command(1)).await.unwrap();
}

#[tokio::test]
async fn command_once_appends_one_entry() {
    let network = MemoryNetwork::new();
    let nodes = three(&network).await;
    let client: Client<Counter> =
        Client::with_transport(network.transport(), "skiff", ["a", "b", "c"]).unwrap();
    let first = soon("a leader", leader(&nodes)).await;
    let before = first.status().await.last;
    for sum in 1..=3 {
        assert_eq!(soon("the sum", client.command_once(1)).await.unwrap(), sum);
    }
    assert_eq!(first.status().await.last, before + 3);
}

/// The partitioned leader appends the command, cannot commit it, and stops. The next leader applies
/// the retry.
#[tokio::test]
async fn command_once_retries_across_failover_and_applies_once() {
    let network = MemoryNetwork::new();
    let nodes = three(&network).await;
    let client: Client<Counter> =
        Client::with_transport(network.transport(), "skiff", ["a", "b", "c"]).unwrap();
    let client = client.with_timeout(common::TIMEOUT);
    let first = soon("a leader", leader(&nodes)).await;
    let others: Vec<&Node<Counter>> = nodes.iter().filter(|n| n.id() != first.id()).collect();
    assert_eq!(soon("the sum", client.command_once(1)).await.unwrap(), 1);
    let before = first.status().await.last;
    for other in &others {
        network.cut(first.id(), other.id());
    }
    let giver = client.clone();
    let given = tokio::spawn(async move { giver.command_once(10).await });
    common::until(&first, |status| status.last > before || status.state != "leader").await;
    soon("the stop", first.stop()).await.unwrap();
    assert_eq!(soon("the sum", given).await.unwrap().unwrap(), 11);
    assert_eq!(soon("the sum", client.command_once(100)).await.unwrap(), 111, "it was done once");
}
