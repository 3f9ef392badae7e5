//! Callers that are dropped before their response arrives.

use std::time::Duration;

use skiff::{Builder, Consistency, transport::MemoryNetwork};

use crate::common::{all_ready, leader, soon, start, until};

/// A request without a caller is not executed once a leader is available again.
#[tokio::test]
async fn request_waiting_for_leader_is_cancelled_with_its_caller() {
    let network = MemoryNetwork::new();
    let names = ["a", "b", "c"];
    // No request in this test may time out.
    let long = Duration::from_secs(600);
    let forwarding = |builder: Builder<_>| builder.forward_commands(true).command_timeout(long);
    let nodes = start(&network, &names, forwarding).await;
    all_ready(&nodes).await;
    let leading = soon("a leader", leader(&nodes)).await;
    let away = nodes.iter().find(|node| node.id() != leading.id()).unwrap();
    let mut session = away.session().await.unwrap();
    assert_eq!(session.command(1).await.unwrap(), 1);

    let others = names.iter().filter(|name| **name != away.id());
    others.clone().for_each(|other| network.cut(away.id(), other));
    until(away, |status| status.leader.is_none()).await;
    let node = away.clone();
    let calls = [
        tokio::spawn(async move { drop(session.command(1000).await) }),
        tokio::spawn({
            let node = node.clone();
            async move { drop(node.command(100).await) }
        }),
        tokio::spawn(async move { drop(node.read(Consistency::Linearizable, |_| ()).await) }),
    ];
    until(away, |status| status.waiting_calls == calls.len()).await;
    for call in calls {
        call.abort();
        assert!(call.await.unwrap_err().is_cancelled());
    }
    others.for_each(|other| network.heal(away.id(), other));

    assert_eq!(soon("an answer", away.command(10)).await.unwrap(), 11);
    assert_eq!(away.status().await.waiting_calls, 0);
}
