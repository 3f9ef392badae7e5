//! A new version of a service is deployed member by member, correctly and with the usual mistakes.

mod shop;

use std::{cell::Cell, sync::Arc, time::Duration};

use skiff::{
    Builder, Client, CommandError, Comparison, ComparisonSubject, Consistency, Event, Node,
    NodeError, ReplicaError, storage::MemoryPersistence, transport::MemoryNetwork,
};
use tokio::time::sleep;

use self::shop::{Build, Order, Shop};
use crate::common::{NAMES, TIMEOUT, eventually, node_on, soon, start_with_events, until};

const REPORTED_WITHIN: Duration = Duration::from_secs(10);
const OLD: Build = Build { refunds: false, has_digest: true, fee: 0 };
const NEW: Build = Build { refunds: true, ..OLD };

/// Three members that keep their data when they restart with another build.
#[derive(Default)]
struct Cluster {
    network: MemoryNetwork,
    stores: [Arc<MemoryPersistence>; 3],
    /// The members compare no digests by themselves.
    on_request: bool,
    /// Only `a` and `b` are members, so no majority can stop one of them.
    is_pair: bool,
}

impl Cluster {
    fn builder<const V: u32>(&self, member: usize, build: Build) -> Builder<Shop<V>> {
        let peers = if self.is_pair { &NAMES[..2] } else { &NAMES };
        let builder = node_on(&self.network, NAMES[member], Shop::new(build));
        let builder = builder.peers(peers.iter().copied());
        let builder = builder.persistence(Arc::clone(&self.stores[member]));
        if self.on_request { builder.compare_after(None) } else { builder }
    }

    async fn start<const V: u32>(&self, member: usize, build: Build) -> Node<Shop<V>> {
        let node = self.builder(member, build).start().await.unwrap();
        soon("the start", node.ready()).await.unwrap();
        node
    }

    async fn start_all<const V: u32>(&self, [a, b, c]: [Build; 3]) -> [Node<Shop<V>>; 3] {
        tokio::join!(self.start(0, a), self.start(1, b), self.start(2, c)).into()
    }

    async fn start_pair(&self, [a, b]: [Build; 2]) -> [Node<Shop<1>>; 2] {
        tokio::join!(self.start(0, a), self.start(1, b)).into()
    }

    fn client(&self) -> Client<Shop<2>> {
        let client = Client::with_transport(self.network.transport(), "skiff", NAMES);
        client.unwrap().with_timeout(TIMEOUT)
    }

    async fn lead(&self, name: &str) {
        let client = self.client();
        eventually("a transfer", async || client.transfer_leadership(Some(name)).await).await;
    }
}

/// The divergence in the node's status, which must also be its only condition.
async fn report<const V: u32>(node: &Node<Shop<V>>) -> Option<Comparison> {
    let status = node.status().await;
    let conditions: Vec<_> =
        status.conditions.iter().map(|it| (&*it.code, it.problem.clone())).collect();
    let expected = status.divergence.as_ref().map(|found| ("replica-diverged", found.to_string()));
    assert_eq!(conditions, Vec::from_iter(expected));
    status.divergence
}

async fn assert_stops_as_diverged<const V: u32>(node: &Node<Shop<V>>) {
    let error = soon("the stop", node.stopped()).await.unwrap_err();
    assert!(matches!(&error, NodeError::Fatal(ReplicaError::Differs { .. })), "{error}");
}

#[tokio::test(start_paused = true)]
async fn version_2_is_deployed_under_load_and_loses_no_write() {
    let cluster = Cluster::default();
    let [a, b, c] = cluster.start_all::<1>([OLD; 3]).await;
    let client = cluster.client();
    let is_deployed = Cell::new(false);
    let load = async {
        let mut sold = 0;
        while !is_deployed.get() {
            sold += 1;
            assert_eq!(client.command_once(Order::sell(1)).await.unwrap(), Ok(sold));
            // Each version words this rejection differently.
            assert!(client.command_once(Order::sell(0)).await.unwrap().is_err());
            sleep(Duration::from_millis(200)).await;
        }
        sold
    };
    let deployment = async {
        let mut upgraded = Vec::new();
        for (member, old) in [a, b].into_iter().enumerate() {
            old.snapshot().await.unwrap();
            old.stop().await.unwrap();
            // A short log makes the last member need a snapshot.
            let builder =
                cluster.builder::<2>(member, NEW).log_keep(0, 0).max_retained_log_bytes(1);
            upgraded.push(builder.start().await.unwrap());
            sleep(REPORTED_WITHIN).await;
            let refused = client.command(Order::refund(1)).await;
            assert!(matches!(refused, Err(CommandError::UpgradeRequired { .. })), "{refused:?}");
            assert_eq!(report(&c).await, None);
        }
        c.stop().await.unwrap();
        sleep(REPORTED_WITHIN).await;
        for node in &upgraded {
            node.snapshot().await.unwrap();
        }
        let (c, mut events) = start_with_events(cluster.builder::<2>(2, NEW)).await;
        let installed = async {
            while !matches!(events.next().await.unwrap(), Event::SnapshotInstalled { .. }) {}
        };
        soon("a snapshot", installed).await;
        upgraded.push(c);
        is_deployed.set(true);
        upgraded
    };
    let (sold, nodes) = tokio::join!(load, deployment);

    assert_eq!(client.command_once(Order::refund(7)).await.unwrap(), Ok(sold - 7));
    let applied = nodes[0].applied().0;
    sleep(REPORTED_WITHIN).await;
    for node in &nodes {
        let totals = node.read(Consistency::Linearizable, |shop| (shop.balance, shop.turnover));
        assert_eq!(totals.await.unwrap(), (sold - 7, Some(sold)));
        assert_eq!(report(node).await, None);
        assert!(node.status().await.equal > Some(applied));
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_that_only_some_builds_accept_stops_the_minority() {
    // In the second case, the minority has the acknowledged write.
    for (builds, leader) in [([NEW, NEW, OLD], 0), ([OLD, OLD, NEW], 2), ([NEW, NEW, OLD], 2)] {
        let cluster = Cluster::default();
        let nodes =
            cluster.start_all::<1>(builds.map(|it| Build { has_digest: false, ..it })).await;
        cluster.lead(NAMES[leader]).await;
        nodes[leader].command(Order::sell(0)).await.unwrap().unwrap_err();
        let response = nodes[leader].command(Order::refund(1)).await.unwrap();
        assert_eq!(response.is_ok(), builds[leader].refunds);
        let index = nodes[leader].applied();
        sleep(REPORTED_WITHIN).await;
        assert_stops_as_diverged(&nodes[2]).await;

        // The report outlasts the part of the record that shows the difference.
        let client = cluster.client();
        for _ in 0..60 {
            for node in &nodes[..2] {
                let expected = format!(
                    "the state of `c` has diverged from the majority at index {index}: only some \
                     members rejected that command"
                );
                assert_eq!(report(node).await.unwrap().to_string(), expected);
            }
            client.command(Order::sell(0)).await.unwrap().unwrap_err();
            sleep(Duration::from_secs(1)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_majority_both_sides_report_until_a_third_member_decides() {
    let cluster = Cluster::default();
    let [a, b, c] = cluster.start_all::<1>([NEW, OLD, OLD]).await;
    c.stop().await.unwrap();
    cluster.lead("a").await;
    a.command(Order::refund(1)).await.unwrap().unwrap();
    sleep(REPORTED_WITHIN).await;
    for node in [&a, &b] {
        assert_eq!(report(node).await.unwrap().different, ["a", "b"]);
    }
    assert_eq!(a.read(Consistency::Linearizable, |shop| shop.balance).await, Ok(-1));
    let refused = b.read(Consistency::Linearizable, |shop| shop.balance).await.unwrap_err();
    assert_eq!(refused.code(), "EDIVERGED");
    let _c = cluster.start::<1>(2, NEW).await;
    assert_stops_as_diverged(&b).await;
    assert_eq!(report(&a).await.unwrap().different, ["b"]);
}

#[tokio::test(start_paused = true)]
async fn a_report_survives_restarts_unless_the_replay_repairs_the_member() {
    for takes_snapshots in [true, false] {
        let cluster = Cluster { on_request: true, is_pair: true, ..Cluster::default() };
        let nodes = cluster.start_pair([NEW, OLD]).await;
        cluster.lead("a").await;
        nodes[0].command(Order::refund(1)).await.unwrap().unwrap();
        sleep(REPORTED_WITHIN).await;
        let found = report(&nodes[1]).await.unwrap();

        let mut restarted = Vec::new();
        for (member, node) in nodes.iter().enumerate() {
            if takes_snapshots {
                node.snapshot().await.unwrap();
            }
            node.stop().await.unwrap();
            restarted.push(cluster.start::<1>(member, NEW).await);
            sleep(REPORTED_WITHIN).await;
        }
        for node in &restarted {
            assert_eq!(report(node).await.as_ref(), takes_snapshots.then_some(&found));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_requested_comparison_of_equal_states_ends_the_report() {
    let cluster = Cluster { on_request: true, is_pair: true, ..Cluster::default() };
    let nodes = cluster.start_pair([NEW, OLD]).await;
    cluster.lead("a").await;
    for _ in 0..2 {
        nodes[0].command(Order::refund(0)).await.unwrap().unwrap();
        sleep(REPORTED_WITHIN).await;
        assert!(report(&nodes[0]).await.is_some());
        assert!(nodes[0].compare().await.unwrap().is_equal());
        for node in &nodes {
            until(node, |status| status.divergence.is_none()).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_program_can_begin_to_recognise_rejections_in_a_rolling_deployment() {
    let cluster = Cluster { on_request: true, ..Cluster::default() };
    let old = cluster.start_all::<0>([OLD; 3]).await;
    let client = cluster.client();
    let mut nodes = Vec::new();
    for (member, build) in [NEW, NEW, OLD].into_iter().enumerate() {
        client.command_once(Order::sell(0)).await.unwrap().unwrap_err();
        sleep(REPORTED_WITHIN).await;
        old[member].snapshot().await.unwrap();
        old[member].stop().await.unwrap();
        nodes.push(cluster.start::<1>(member, build).await);
        cluster.lead("a").await;
        sleep(REPORTED_WITHIN).await;
        assert_eq!(report(&nodes[0]).await, None);
    }
    let last = nodes[0].status().await.last;
    sleep(REPORTED_WITHIN).await;
    nodes[0].command(Order::refund(1)).await.unwrap().unwrap();
    sleep(REPORTED_WITHIN).await;
    assert_eq!(report(&nodes[0]).await.unwrap().index.0, last + 1);
}

#[tokio::test(start_paused = true)]
async fn a_build_that_computes_another_state_is_found_after_a_command_or_a_restart() {
    for sells_first in [true, false] {
        let cluster = Cluster::default();
        let [a, _b, c] = cluster.start_all::<1>([OLD; 3]).await;
        cluster.lead("a").await;
        if sells_first {
            a.command(Order::sell(5)).await.unwrap().unwrap();
        }
        sleep(REPORTED_WITHIN).await;
        c.stop().await.unwrap();
        let c = cluster.builder::<1>(2, Build { fee: 1, ..OLD }).start().await.unwrap();
        if !sells_first {
            sleep(REPORTED_WITHIN).await;
            a.command(Order::sell(5)).await.unwrap().unwrap();
        }
        sleep(REPORTED_WITHIN).await;
        let found = report(&a).await.unwrap();
        assert_eq!((found.subject, found.different), (ComparisonSubject::State, vec!["c".into()]));
        assert_stops_as_diverged(&c).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_replay_skips_old_digests_and_an_idle_log_does_not_grow() {
    for has_digest in [true, false] {
        let build = Build { has_digest, ..OLD };
        let cluster = Cluster::default();
        let [a, _b, c] = cluster.start_all::<1>([build; 3]).await;
        cluster.lead("a").await;
        a.command(Order::sell(1)).await.unwrap().unwrap();
        let first = a.applied().0;
        for _ in 0..6 {
            a.command(Order::sell(1)).await.unwrap().unwrap();
            sleep(REPORTED_WITHIN).await;
        }
        c.stop().await.unwrap();
        let c = cluster.start::<1>(2, build).await;
        sleep(3 * REPORTED_WITHIN).await;
        assert_eq!(a.applied().0, first + 6 + 7);
        let digests = c.read(Consistency::Local, Shop::digests_computed).await.unwrap();
        assert!(digests <= 2, "{digests}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_faulty_deployment_that_continues_does_not_stop_the_last_correct_member() {
    for faulty in [NEW, Build { fee: 1, ..OLD }] {
        let cluster = Cluster::default();
        let [a, b, c] = cluster.start_all::<1>([OLD; 3]).await;
        cluster.lead("a").await;
        a.command(Order::sell(5)).await.unwrap().unwrap();
        a.command(Order::refund(0)).await.unwrap().unwrap_err();
        let mut restarted = Vec::new();
        for (member, node) in [(1, b), (2, c)] {
            sleep(REPORTED_WITHIN).await;
            node.stop().await.unwrap();
            restarted.push(cluster.builder::<1>(member, faulty).start().await.unwrap());
        }
        sleep(REPORTED_WITHIN).await;
        assert_stops_as_diverged(&restarted[0]).await;
        assert_eq!(a.read(Consistency::Local, |shop| shop.balance).await, Ok(5));
        assert!(report(&a).await.unwrap().different.contains(&"c".into()));
    }
}

#[tokio::test(start_paused = true)]
async fn other_rejections_stop_a_member_after_an_equal_digest_and_without_automatic_ones() {
    let cluster = Cluster { on_request: true, ..Cluster::default() };
    let mut nodes = cluster.start_all::<1>([OLD; 3]).await;
    cluster.lead("a").await;
    nodes[0].command(Order::refund(0)).await.unwrap().unwrap_err();
    assert!(nodes[0].compare().await.unwrap().is_equal());
    nodes[1].stop().await.unwrap();
    nodes[1] = cluster.builder(1, NEW).start().await.unwrap();
    sleep(REPORTED_WITHIN).await;
    assert_eq!(report(&nodes[0]).await.unwrap().different, ["b"]);
    assert_stops_as_diverged(&nodes[1]).await;
}

#[tokio::test(start_paused = true)]
async fn a_feed_hold_that_follows_the_digests_lets_the_log_rest() {
    let cluster = Cluster::default();
    let [a, _b, _c] = cluster.start_all::<1>([OLD; 3]).await;
    cluster.lead("a").await;
    a.command(Order::sell(5)).await.unwrap().unwrap();
    let mut applied = Vec::new();
    for _ in 0..3 {
        a.hold_feed("outbox", a.cursor()).await.unwrap();
        sleep(REPORTED_WITHIN).await;
        applied.push(a.applied());
    }
    assert_eq!(applied[1], applied[2]);
}
