//! Timers, and the log time across changes of leader.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use skiff::{At, Consistency, Event, LogTime, Node, StateMachine, storage::MemoryPersistence};
use tokio::time::{Instant, sleep, timeout};

use super::{Clockwork, Cluster, Op, ms};
use crate::common::{eventually, soon};

/// Waits for the alarm, which must have rung once and not early.
async fn rung(node: &Node<Clockwork>) {
    let mut changes = node.changes();
    loop {
        soon("a change", changes.next()).await.unwrap();
        let rings = node.read(Consistency::Local, |state| state.rings.clone()).await.unwrap();
        match rings[..] {
            [] => {}
            [(Some(due), at)] if due <= at => return,
            _ => panic!("{rings:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_timer_fires_once_on_time_and_then_the_log_is_quiet() {
    // A comparison would add an entry of its own.
    let cluster =
        Cluster::start(|_, builder| builder.forward_commands(false).compare_after(None)).await;
    let [leader, ..] = cluster.by_role().await;
    let set_at = Instant::now();
    leader.command(Op::Alarm(60_000)).await.unwrap();
    leader.command(Op::Alarm(1_234)).await.unwrap();
    for node in &cluster.nodes {
        rung(node).await;
    }
    assert!((ms(1_234)..ms(1_250)).contains(&set_at.elapsed()), "{:?}", set_at.elapsed());
    let applied = leader.applied();
    sleep(ms(5_000)).await;
    assert_eq!(leader.applied(), applied);
}

#[tokio::test(start_paused = true)]
async fn a_timer_survives_a_snapshot_and_a_restart_of_all_nodes() {
    let mut cluster = Cluster::start(|_, builder| builder.log_keep(0, 0)).await;
    let [leader, ..] = cluster.by_role().await;
    let set_at = Instant::now();
    leader.command(Op::Alarm(10_000)).await.unwrap();
    sleep(ms(8_000)).await;
    for node in &cluster.nodes {
        node.snapshot().await.unwrap();
    }
    let stopped_at = Instant::now();
    cluster.restart(&[0, 1, 2]).await;
    let [leader, ..] = cluster.by_role().await;
    let outage = stopped_at.elapsed();
    rung(&leader).await;
    assert!(
        (ms(10_000)..ms(11_000) + outage).contains(&set_at.elapsed()),
        "{:?}",
        set_at.elapsed()
    );
}

#[tokio::test(start_paused = true)]
async fn log_time_keeps_the_idle_time_across_changes_of_leader() {
    let cluster = Cluster::start(|_, builder| builder).await;
    let [first, ..] = cluster.by_role().await;
    let began = Instant::now();
    let (_, before) = first.command(Op::Add(1)).await.unwrap();
    sleep(ms(4_000)).await;
    first.transfer_leadership(None).await.unwrap();
    sleep(ms(4_000)).await;
    cluster.by_role().await[0].stop().await.unwrap();
    let (_, after) = cluster.by_role().await[0].command(Op::Add(1)).await.unwrap();
    let passed = Duration::from_nanos(after - before);
    assert!((ms(7_900)..=began.elapsed()).contains(&passed), "{passed:?}");
}

#[tokio::test(start_paused = true)]
async fn idle_time_that_one_leader_has_lost_does_not_return_with_the_next() {
    let mut cluster = Cluster::start(|_, builder| builder).await;
    let [first, restarted, third] = cluster.roles().await;
    sleep(ms(60_000)).await;
    cluster.restart(&[restarted]).await;
    sleep(ms(1_000)).await;
    let [first, restarted, third] = [first, restarted, third].map(|at| &cluster.nodes[at]);
    let (_, response) = tokio::join!(
        first.transfer_leadership(Some(restarted.id())),
        restarted.command(Op::Add(1))
    );
    let began = Instant::now();
    restarted.transfer_leadership(Some(third.id())).await.unwrap();
    let (_, after) = third.command(Op::Add(1)).await.unwrap();
    assert!(Duration::from_nanos(after - response.unwrap().1) <= began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn log_time_stands_still_without_a_leader() {
    let cluster = Cluster::start(|_, builder| builder).await;
    let (_, before) = cluster.nodes[0].command(Op::Add(1)).await.unwrap();
    cluster.nodes.iter().for_each(|node| cluster.isolate(node));
    sleep(ms(30_000)).await;
    cluster.nodes.iter().for_each(|node| cluster.heal(node));
    let (_, after) = cluster.by_role().await[0].command(Op::Add(1)).await.unwrap();
    assert!(Duration::from_nanos(after - before) < ms(1_000));
}

async fn timer_failure(mut events: skiff::Events) -> String {
    loop {
        if let Some(Event::TimerFailed { reason, .. }) = soon("an event", events.next()).await {
            return reason;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_timer_that_is_never_cleared_is_reported_and_slowed_down() {
    let node = Node::builder().state_machine(Clockwork::default()).start().await.unwrap();
    let events = node.events();
    node.command(Op::Jam).await.unwrap();
    node.command(Op::Alarm(0)).await.unwrap();
    assert!(timer_failure(events).await.contains("still set"));
    // The pauses are 50, 100 and 150 ms.
    for (wait, bursts) in [(25, 1), (50, 2), (100, 3), (150, 4)] {
        sleep(ms(wait)).await;
        assert_eq!(node.applied().0 / 1_000, bursts);
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Faulty(usize);

impl StateMachine for Faulty {
    type Command = String;
    type Response = ();

    fn apply(&mut self, command: String, _: At) {
        self.0 = command.len();
    }

    fn timer(&self) -> Option<(LogTime, String)> {
        assert_ne!(self.0, 1, "a bug");
        (self.0 == 2).then(|| (LogTime::ZERO, "x".repeat(1_000)))
    }
}

#[tokio::test(start_paused = true)]
async fn a_faulty_timer_is_reported_once_and_the_node_continues() {
    let builder = Node::builder().state_machine(Faulty::default()).max_command_bytes(100);
    let node = builder.start().await.unwrap();
    for (command, reason) in [("1", "a bug"), ("22", "too large")] {
        let events = node.events();
        node.command(command).await.unwrap();
        assert!(timer_failure(events).await.contains(reason));
        assert!(timeout(ms(5_000), timer_failure(node.events())).await.is_err());
    }
    node.command("333").await.unwrap();
}

const MONTH: u64 = 30 * 24 * 3_600_000;

/// The log time that has passed on this node's leader since `before`.
async fn passed(node: &Node<Clockwork>, before: u64) -> Duration {
    Duration::from_nanos(node.command(Op::Add(1)).await.unwrap().1 - before)
}

#[tokio::test(start_paused = true)]
async fn log_time_counts_an_idle_leader_but_not_a_frozen_one() {
    let node = Node::builder().state_machine(Clockwork::default()).start().await.unwrap();
    let (_, before) = node.command(Op::Add(1)).await.unwrap();
    sleep(ms(60_000)).await;
    assert_eq!(passed(&node, before).await, ms(60_000));
    tokio::time::advance(ms(6_000)).await;
    assert_eq!(passed(&node, before).await, ms(60_300));
}

#[tokio::test(start_paused = true)]
async fn a_member_with_long_timeouts_adds_no_outage_to_the_log_time() {
    let cluster = Cluster::start(|node, builder| match node {
        2 => builder
            .min_election_timeout(ms(6_000))
            .max_election_timeout(ms(12_000))
            .last_resort(true),
        _ => builder,
    })
    .await;
    sleep(ms(10_000)).await;
    let [leader, ..] = cluster.by_role().await;
    let (_, before) = leader.command(Op::Alarm(MONTH)).await.unwrap();
    sleep(ms(100)).await;
    cluster.nodes.iter().for_each(|node| cluster.isolate(node));
    sleep(ms(5_000)).await;
    // The slow member's vote is needed, and carries its count.
    cluster.heal(&cluster.nodes[2]);
    cluster.isolate(&cluster.nodes[1]);
    let first = &cluster.nodes[0];
    eventually("a leader", async || first.command(Op::Add(1)).await.ok()).await;
    assert!(passed(first, before).await < ms(2_000));
}

#[tokio::test(start_paused = true)]
async fn a_distant_timer_costs_three_entries_a_minute() {
    let cluster = Cluster::start(|_, builder| builder.compare_after(None)).await;
    let [leader, ..] = cluster.by_role().await;
    sleep(ms(10_000)).await;
    let (index, _) = leader.command(Op::Alarm(MONTH)).await.unwrap();
    sleep(ms(61_000)).await;
    assert_eq!(leader.applied().0 - index, 3);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_had_restarted_or_was_cut_off_keeps_the_time_of_a_distant_timer() {
    for restarts in [true, false] {
        let mut cluster = Cluster::start(|_, builder| builder).await;
        let [first, next, _] = cluster.roles().await;
        sleep(ms(10_000)).await;
        let (_, before) = cluster.nodes[first].command(Op::Alarm(MONTH)).await.unwrap();
        sleep(ms(1_000)).await;
        cluster.isolate(&cluster.nodes[next]);
        sleep(ms(12_000)).await;
        if restarts {
            cluster.restart(&[next]).await;
        }
        let first = &cluster.nodes[first];
        let next = &cluster.nodes[next];
        cluster.heal(next);
        eventually("a transfer", async || first.transfer_leadership(Some(next.id())).await.ok())
            .await;
        assert!(passed(next, before).await >= ms(13_000));
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_node_records_the_time_of_a_distant_timer_when_it_stops() {
    let store = Arc::new(MemoryPersistence::default());
    let builder = || Node::builder().state_machine(Clockwork::default()).id("a").bootstrap();
    let start = async || builder().persistence(Arc::clone(&store)).start().await.unwrap();
    let node = start().await;
    node.ready().await.unwrap();
    let (_, before) = node.command(Op::Alarm(MONTH)).await.unwrap();
    sleep(ms(25_000)).await;
    node.stop().await.unwrap();
    let node = start().await;
    node.ready().await.unwrap();
    assert!(passed(&node, before).await >= ms(24_500));
}
