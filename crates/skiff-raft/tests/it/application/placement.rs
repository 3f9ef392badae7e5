//! Leader priority, last resorts, availability and demotion.

use skiff::{ChangeError, ChangeRejection, Client, Event, Role};
use tokio::time::sleep;

use super::{Clockwork, Cluster, NAMES, Op, eventually, ms};
use crate::common::soon;

#[tokio::test(start_paused = true)]
async fn the_healthy_voter_with_the_highest_priority_leads() {
    let mut cluster = Cluster::start(|at, builder| builder.priority([0, 5, 9][at])).await;
    let leads = async |cluster: &Cluster, at: usize| {
        eventually("the transfer", async || cluster.nodes[at].role() == Role::Leader).await;
        let term = cluster.nodes[at].term();
        sleep(ms(10_000)).await;
        assert_eq!((cluster.nodes[at].role(), cluster.nodes[at].term()), (Role::Leader, term));
    };
    leads(&cluster, 2).await;
    cluster.nodes[2].stop().await.unwrap();
    leads(&cluster, 1).await;
    cluster.restart(&[2]).await;
    leads(&cluster, 2).await;
    cluster.nodes[0].demote("c").await.unwrap();
    leads(&cluster, 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_demoted_voter_counts_towards_no_quorum_until_it_is_promoted() {
    let mut cluster = Cluster::start(|_, builder| builder).await;
    let [leader, demoted, other] = cluster.roles().await;
    let mut events = cluster.nodes[other].events();
    for _repeat in 0..2 {
        cluster.nodes[other].demote(NAMES[demoted]).await.unwrap();
    }
    while !matches!(soon("the event", events.next()).await, Some(Event::MemberDemoted { .. })) {}
    cluster.restart(&[demoted]).await;
    let [leader, demoted, other] = [leader, demoted, other].map(|at| &cluster.nodes[at]);
    let (_, index) = demoted.command_indexed(Op::Add(1)).await.unwrap();
    eventually("replication", async || demoted.applied() >= index).await;
    assert_eq!((demoted.role(), leader.status().await.voters), (Role::Learner, 2));
    cluster.isolate(other);
    leader.command(Op::Add(1)).await.unwrap_err();
    cluster.heal(other);
    leader.promote(demoted.id()).await.unwrap();
    cluster.isolate(other);
    sleep(ms(1_000)).await;
    demoted.command(Op::Add(1)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_impossible_demotion_is_refused() {
    let cluster = Cluster::start(|_, builder| builder).await;
    let [leader, down, up] = cluster.by_role().await;
    let client =
        Client::<Clockwork>::with_transport(cluster.network.transport(), "skiff", NAMES).unwrap();
    let why = async |name: &str| match client.demote(name).await {
        Err(ChangeError::Refused { why, .. }) => Some(why),
        other => other.map(|()| None).unwrap(),
    };
    assert_eq!(why("nobody").await, Some(ChangeRejection::UnknownMember));
    sleep(ms(1_000)).await;
    down.stop().await.unwrap();
    sleep(ms(1_000)).await;
    assert_eq!(why(up.id()).await, Some(ChangeRejection::Unready));
    assert_eq!((why(down.id()).await, why(leader.id()).await), (None, None));
    assert_eq!(why(up.id()).await, Some(ChangeRejection::LastVoter));
    assert_eq!((leader.role(), up.role()), (Role::Learner, Role::Leader));
}

#[tokio::test(start_paused = true)]
async fn a_preferred_voter_that_keeps_stepping_down_is_tried_ever_less_often() {
    let cluster = Cluster::start(|at, builder| builder.priority([0, 0, 1][at])).await;
    let preferred = &cluster.nodes[2];
    let mut waits = Vec::new();
    eventually("the transfer", async || preferred.role() == Role::Leader).await;
    for _ in 0..4 {
        sleep(ms(700)).await;
        preferred.transfer_leadership(Some("a")).await.unwrap();
        let left_at = tokio::time::Instant::now();
        eventually("the transfer", async || preferred.role() == Role::Leader).await;
        waits.push(left_at.elapsed());
    }
    assert!(waits[3] > 4 * waits[0], "{waits:?}");
}

async fn until_leader(cluster: &Cluster, at: usize) {
    eventually("the transfer", async || cluster.nodes[at].role() == Role::Leader).await;
}

#[tokio::test(start_paused = true)]
async fn priorities_change_at_run_time_and_decide_the_successor() {
    for second in [1, 2] {
        let cluster = Cluster::start(|_, builder| builder).await;
        cluster.nodes[0].set_priority(9);
        assert_eq!(cluster.nodes[0].status().await.priority, 9);
        until_leader(&cluster, 0).await;
        cluster.nodes[second].set_priority(5);
        cluster.nodes[0].stop().await.unwrap();
        assert_eq!(cluster.nodes[second].role(), Role::Leader);
    }
}

#[tokio::test(start_paused = true)]
async fn a_last_resort_with_long_timeouts_leads_only_while_it_must() {
    let cluster = Cluster::start(|at, builder| match at {
        2 => builder
            .last_resort(true)
            .min_election_timeout(ms(3_000))
            .max_election_timeout(ms(6_000)),
        _ => builder,
    })
    .await;
    let last = &cluster.nodes[2];
    assert!(last.status().await.last_resort);
    for _repeat in 0..3 {
        cluster.by_role().await[0].transfer_leadership(Some("c")).await.unwrap();
        sleep(ms(50)).await;
        assert_eq!(last.role(), Role::Follower);
    }
    cluster.nodes[..2].iter().for_each(|node| node.set_available(false));
    sleep(ms(10_000)).await;
    assert_eq!(last.role(), Role::Leader);
    cluster.nodes[1].set_available(true);
    sleep(ms(150)).await;
    assert_eq!(cluster.nodes[1].role(), Role::Leader);
    last.set_last_resort(false);
    cluster.nodes[1].set_last_resort(true);
    until_leader(&cluster, 2).await;
}

#[tokio::test(start_paused = true)]
async fn an_unavailable_node_leads_only_if_all_are_unavailable() {
    let cluster = Cluster::start(|at, builder| builder.priority([9, 5, 0][at])).await;
    until_leader(&cluster, 0).await;
    let term = cluster.nodes[0].term();
    cluster.nodes.iter().for_each(|node| node.set_available(false));
    cluster.nodes[0].transfer_leadership(None).await.unwrap_err();
    sleep(ms(5_000)).await;
    assert!(cluster.nodes[0].status().await.unavailable);
    assert_eq!(cluster.nodes[0].term(), term);
    cluster.nodes[2].set_available(true);
    sleep(ms(5_000)).await;
    assert_eq!((cluster.nodes[2].role(), cluster.nodes[2].term()), (Role::Leader, term + 1));
    cluster.nodes[0].set_available(true);
    until_leader(&cluster, 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_priority_returns_ever_later_after_a_leader_task_panics() {
    let cluster = Cluster::start(|at, builder| builder.priority([9, 5, 0][at])).await;
    for penalty in [30_000, 60_000] {
        let node = cluster.nodes[0].clone();
        let task = async move { node.while_leader(|_| async { panic!("a bug") }).await.is_ok() };
        assert!(tokio::spawn(task).await.unwrap_err().is_panic());
        for wait in [0, penalty] {
            sleep(ms(wait)).await;
            assert_eq!(cluster.nodes[1].role(), Role::Leader);
        }
        until_leader(&cluster, 0).await;
    }
}
