//! Members come and go while their cluster serves, in one process.

use std::time::Duration;

use skiff::{ChangeError, ChangeRejection, Client, Event, Node, transport::MemoryNetwork};

use crate::common::{Counter, leader, soon, start, three};

async fn roles<M: skiff::Snapshots>(node: &Node<M>) -> Vec<String> {
    let members = node.status().await.members;
    members.iter().map(|member| format!("{} {}", member.name, member.role)).collect()
}

#[tokio::test]
async fn members_are_added_and_removed_through_any_node() {
    let network = MemoryNetwork::new();
    let founder = start(&network, &["a"], |builder| builder.bootstrap()).await.remove(0);
    soon("ready", founder.ready()).await.unwrap();
    founder.command(5).await.unwrap();
    let mut others =
        start(&network, &["b", "c"], |builder| builder.peers(Vec::<String>::new())).await;
    let mut events = founder.events();
    soon("added", founder.add_voter("b")).await.unwrap();
    soon("added", others[0].add_learner("c")).await.unwrap();
    assert_eq!(roles(&founder).await, ["a voter", "b voter", "c learner"]);
    soon("added", founder.add_voter("c")).await.unwrap();
    assert_eq!(roles(&founder).await, ["a voter", "b voter", "c voter"]);
    for node in &others {
        soon("ready", node.ready()).await.unwrap();
        let value = node.read(skiff::Consistency::Linearizable, |machine| machine.value);
        assert_eq!(soon("a value", value).await.unwrap(), 5);
    }
    let error = soon("refused", founder.remove("x")).await.unwrap_err();
    assert_eq!(error.code(), ChangeRejection::UnknownMember.code(), "{error}");
    soon("left", others[1].leave()).await.unwrap();
    let left = others.remove(1);
    let mut status = left.watch();
    soon("removed", status.wait_for(|status| status.standing == "removed")).await.unwrap();
    let mut emitted = Vec::new();
    while emitted.last() != Some(&"left") {
        match soon("an event", events.next()).await.unwrap() {
            Event::MemberJoined { .. } => emitted.push("joined"),
            Event::MemberPromoted { .. } => emitted.push("promoted"),
            Event::MemberLeft { .. } => emitted.push("left"),
            _ => {}
        }
    }
    assert_eq!(emitted, ["joined", "promoted", "joined", "promoted", "left"]);
}

#[tokio::test]
async fn new_node_replaces_a_member() {
    let network = MemoryNetwork::new();
    let nodes = three(&network).await;
    let leads = soon("a leader", leader(&nodes)).await;
    leads.command(5).await.unwrap();
    let mut others = nodes.iter().filter(|node| node.id() != leads.id());
    let asked = others.next().unwrap();
    let gone = others.next().unwrap();
    let fresh = start(&network, &["d"], |builder| builder.peers(Vec::<String>::new())).await;
    soon("replaced", asked.replace(gone.id(), "d")).await.unwrap();
    let mut voters = [leads.id(), asked.id(), "d"].map(|name| format!("{name} voter"));
    voters.sort();
    assert_eq!(roles(&leads).await, voters);
    let value = fresh[0].read(skiff::Consistency::Linearizable, |machine| machine.value);
    assert_eq!(soon("a value", value).await.unwrap(), 5);
    let mut status = gone.watch();
    soon("removed", status.wait_for(|status| status.standing == "removed")).await.unwrap();
}

#[tokio::test]
async fn new_leader_is_elected_after_leader_removes_itself() {
    let nodes = three(&MemoryNetwork::new()).await;
    let old = soon("a leader", leader(&nodes)).await;
    old.command(1).await.unwrap();
    soon("left", old.leave()).await.unwrap();
    let rest: Vec<_> = nodes.iter().filter(|node| node.id() != old.id()).cloned().collect();
    let new = soon("another leader", leader(&rest)).await;
    assert_eq!(soon("done", new.command(1)).await.unwrap(), 2);
    let mut status = old.watch();
    soon("removed", status.wait_for(|status| status.standing == "removed")).await.unwrap();
}

#[tokio::test]
async fn a_learner_is_promoted_by_name_through_any_node() {
    let network = MemoryNetwork::new();
    let founder = start(&network, &["a"], |builder| builder.bootstrap()).await.remove(0);
    soon("ready", founder.ready()).await.unwrap();
    let others =
        start(&network, &["b", "c", "d"], |builder| builder.peers(Vec::<String>::new())).await;
    soon("added", founder.add_learner("b")).await.unwrap();
    // The learner itself may not know yet that it is a member.
    soon("promoted", others[0].promote("b")).await.unwrap();
    soon("repeated", founder.promote("b")).await.unwrap();
    soon("the leader", founder.promote("a")).await.unwrap();
    soon("added", founder.add_learner("c")).await.unwrap();
    soon("added", founder.add_learner("d")).await.unwrap();
    let client = Client::<Counter>::with_transport(network.transport(), "skiff", ["b"]).unwrap();
    soon("promoted", client.with_timeout(Duration::MAX).promote("c")).await.unwrap();
    let mut status = others[1].watch();
    soon("a voter", status.wait_for(|status| status.voter)).await.unwrap();
    assert_eq!(roles(&others[1]).await, ["a voter", "b voter", "c voter", "d learner"]);

    let error = soon("refused", founder.promote("x")).await.unwrap_err();
    assert_eq!(error.code(), ChangeRejection::UnknownMember.code(), "{error}");
    others[2].stop().await.unwrap();
    assert_eq!(others[2].promote("d").await, Err(ChangeError::Stopped));
}
