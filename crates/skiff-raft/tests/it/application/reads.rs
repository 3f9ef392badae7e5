//! Lease reads, bounded staleness and read-your-writes.

use skiff::{
    Client, Consistency, Index, Node, OptionsError, ReadError, Role, core::Message, transport::Body,
};
use tokio::time::{Instant, sleep, timeout};

use super::{Clockwork, Cluster, NAMES, Op, eventually, ms};

async fn total(node: &Node<Clockwork>, consistency: Consistency) -> Result<u64, ReadError> {
    node.read_within(consistency, ms(20), |state| state.total).await
}

async fn leased() -> (Cluster, [Node<Clockwork>; 3]) {
    let cluster = Cluster::start(|_, builder| builder.lease_reads(0.1)).await;
    let nodes = cluster.by_role().await;
    nodes[0].command(Op::Add(1)).await.unwrap();
    sleep(ms(100)).await;
    (cluster, nodes)
}

#[tokio::test(start_paused = true)]
async fn a_lease_needs_no_quorum_and_ends_before_the_next_election() {
    let (cluster, [leader, one, other]) = leased().await;
    assert_eq!(total(&one, Consistency::Lease).await, Ok(1), "a follower asks the leader");
    assert!(leader.status().await.lease_ms.is_some_and(|left| left <= 136));
    cluster.isolate(&leader);
    assert_eq!(total(&leader, Consistency::Lease).await, Ok(1));
    let cut_at = Instant::now();
    while total(&leader, Consistency::Lease).await.is_ok() {
        assert!(one.term() == leader.term() && other.term() == leader.term());
        sleep(ms(1)).await;
    }
    assert!(cut_at.elapsed() > ms(80));
    eventually("an election", async || one.role() == Role::Leader || other.role() == Role::Leader)
        .await;
    one.command(Op::Add(1)).await.unwrap();
    assert!(total(&leader, Consistency::Lease).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_failed_transfer_ends_the_lease_but_not_the_reads() {
    let (cluster, [leader, target, _]) = leased().await;
    cluster.network.lose(leader.id(), target.id(), |envelope| {
        matches!(envelope.body, Body::Raft { message: Message::TimeoutNow, .. })
    });
    leader.transfer_leadership(Some(target.id())).await.unwrap_err();
    sleep(ms(500)).await;
    assert_eq!(leader.status().await.lease_ms, None);
    assert_eq!(total(&leader, Consistency::Lease).await, Ok(1));
    cluster.isolate(&leader);
    assert!(total(&leader, Consistency::Lease).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn only_voters_with_leases_enabled_count() {
    let cluster = Cluster::start(|at, builder| match at {
        0 => builder.lease_reads(0.1).priority(1),
        _ => builder,
    })
    .await;
    let leader = &cluster.nodes[0];
    eventually("the transfer", async || leader.role() == Role::Leader).await;
    sleep(ms(1_000)).await;
    assert_eq!(total(leader, Consistency::Lease).await, Ok(0));
    let error = total(&cluster.nodes[1], Consistency::Lease).await.unwrap_err();
    assert!(
        matches!(&error, ReadError::Unsupported { what } if what.contains("lease_reads")),
        "{error}"
    );
    cluster.isolate(leader);
    assert!(total(leader, Consistency::Lease).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_stopped_node_has_no_lease() {
    let node =
        Node::builder().state_machine(Clockwork::default()).lease_reads(0.0).start().await.unwrap();
    node.command(Op::Add(1)).await.unwrap();
    assert_eq!(total(&node, Consistency::Lease).await, Ok(1));
    node.stop().await.unwrap();
    assert_eq!(total(&node, Consistency::Lease).await, Err(ReadError::Stopped));
}

#[test]
fn a_node_whose_runtime_is_gone_has_no_lease() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let node = runtime().block_on(async {
        let builder = Node::builder().state_machine(Clockwork::default()).lease_reads(0.0);
        let node = builder.start().await.unwrap();
        node.command(Op::Add(1)).await.unwrap();
        assert_eq!(node.read(Consistency::Lease, |state| state.total).await, Ok(1));
        node
    });
    assert_eq!(runtime().block_on(total(&node, Consistency::Lease)), Err(ReadError::Stopped));
}

#[test]
fn the_drift_bound_is_a_fraction() {
    for drift in [-0.1, 1.5, 10.0, f64::NAN, f64::INFINITY] {
        let error = Node::builder().lease_reads(drift).build().unwrap_err();
        assert_eq!(error, OptionsError::ClockDrift(drift.to_string()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_partitioned_node_serves_only_within_the_bound() {
    for role in [0, 1] {
        let cluster = Cluster::start(|_, builder| builder).await;
        let nodes = cluster.by_role().await;
        let node = &nodes[role];
        let other = &nodes[2];
        other.command(Op::Add(1)).await.unwrap();
        assert_eq!(total(node, Consistency::BoundedStale(0)).await, Ok(1));
        sleep(ms(10_000)).await;
        cluster.isolate(node);
        sleep(ms(1_000)).await;
        other.command(Op::Add(1)).await.unwrap();
        assert_eq!(total(node, Consistency::max_age(ms(1_500))).await, Ok(1));
        assert!(total(node, Consistency::BoundedStale(1_000)).await.is_err());
        assert_eq!(total(node, Consistency::BoundedStale(u64::MAX)).await, Ok(1));
        cluster.heal(node);
        sleep(ms(1_000)).await;
        assert_eq!(total(node, Consistency::BoundedStale(500)).await, Ok(2));
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_returns_its_index_and_any_node_waits_for_it() {
    let cluster = Cluster::start(|_, builder| builder).await;
    for count in 1..=30 {
        let writer = &cluster.nodes[count % 3];
        let reader = &cluster.nodes[count / 3 % 3];
        let ((applied_at, _), index) = writer.command_indexed(Op::Add(1)).await.unwrap();
        assert_eq!(index, Index(applied_at));
        assert_eq!(total(reader, Consistency::AtLeast(index)).await, Ok(count as u64));
    }
    let [leader, follower, _] = cluster.by_role().await;
    sleep(ms(100)).await;
    cluster.isolate(&follower);
    let (_, index) = leader.command_indexed(Op::Add(1)).await.unwrap();
    assert_eq!(total(&follower, Consistency::AtLeast(index)).await, Err(ReadError::Timeout));
    assert_eq!(total(&follower, Consistency::AtLeast(index.prev())).await, Ok(30));
}

#[tokio::test(start_paused = true)]
async fn a_read_that_waits_for_an_entry_needs_no_timer() {
    let cluster = Cluster::start(|_, builder| builder).await;
    let [leader, follower, _] = cluster.by_role().await;
    let began = Instant::now();
    for count in 1..=10 {
        leader.command(Op::Add(1)).await.unwrap();
        assert_eq!(total(&follower, Consistency::Linearizable).await, Ok(count));
    }
    assert_eq!(began.elapsed(), ms(0));
}

#[tokio::test(start_paused = true)]
async fn a_client_can_use_every_consistency() {
    let (cluster, [leader, follower, _]) = leased().await;
    let client =
        Client::<Clockwork>::with_transport(cluster.network.transport(), "skiff", NAMES).unwrap();
    let (_, index) = leader.command_indexed(Op::Add(1)).await.unwrap();
    for consistency in
        [Consistency::AtLeast(index), Consistency::Lease, Consistency::BoundedStale(0)]
    {
        for node in [&follower, &leader] {
            assert_eq!(client.query_at(Some(node.id()), consistency, ()).await, Ok(2));
        }
    }
    let never = client.query(Consistency::AtLeast(Index(u64::MAX)), ()).await;
    assert_eq!(never, Err(ReadError::Timeout));
    sleep(ms(100)).await;
    assert_eq!(leader.status().await.waiting_calls, 0);
}

#[tokio::test(start_paused = true)]
async fn replayed_waits_for_the_state() {
    let mut cluster = Cluster::start(|_, builder| builder).await;
    let (_, index) = cluster.nodes[0].command_indexed(Op::Add(1)).await.unwrap();
    sleep(ms(100)).await;
    cluster.restart(&[0, 1, 2]).await;
    for node in &cluster.nodes {
        node.replayed().await.unwrap();
        assert!(node.applied() >= index);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_cannot_commit_has_not_replayed_and_runs_no_task() {
    let mut cluster = Cluster::start(|_, builder| builder).await;
    cluster.nodes[0].command(Op::Add(1)).await.unwrap();
    let links = || NAMES.into_iter().flat_map(|from| NAMES.map(|to| (from, to)));
    for (from, to) in links() {
        cluster.network.lose(from, to, |envelope| {
            matches!(envelope.body, Body::Raft { message: Message::AppendReply(_), .. })
        });
    }
    cluster.restart(&[0, 1, 2]).await;
    let [leader, ..] = cluster.by_role().await;
    assert!(timeout(ms(20), leader.replayed()).await.is_err());
    assert!(timeout(ms(20), leader.while_leader(|_| async {})).await.is_err());
    assert_eq!(leader.role(), Role::Leader);

    links().for_each(|(from, to)| cluster.network.lose_nothing(from, to));
    leader.replayed().await.unwrap();
    assert_eq!(total(&leader, Consistency::Local).await, Ok(1));
}
