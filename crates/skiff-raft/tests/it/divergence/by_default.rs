//! Programs without a digest, with default options, on three nodes.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use skiff::{
    At, Builder, Client, Consistency, Node, NodeError, ReplicaError, Snapshots, StateMachine,
    storage::MemoryPersistence, transport::MemoryNetwork,
};
use tokio::time::sleep;

use crate::common::{NAMES, eventually, node_on, soon};

const FOUND_WITHIN: Duration = Duration::from_secs(10);

/// Three members that keep their data when they restart with another program.
#[derive(Default)]
struct Cluster {
    network: MemoryNetwork,
    stores: [Arc<MemoryPersistence>; 3],
}

impl Cluster {
    fn builder<M: Snapshots>(&self, member: usize, machine: M) -> Builder<M> {
        let builder = node_on(&self.network, NAMES[member], machine).peers(NAMES);
        builder.persistence(Arc::clone(&self.stores[member])).forward_commands(true)
    }

    async fn start<M: Snapshots>(&self, member: usize, machine: M) -> Node<M> {
        let node = self.builder(member, machine).start().await.unwrap();
        soon("the start", node.ready()).await.unwrap();
        node
    }

    async fn start_all<M: Snapshots>(&self, [a, b, c]: [M; 3]) -> [Node<M>; 3] {
        tokio::join!(self.start(0, a), self.start(1, b), self.start(2, c)).into()
    }
}

async fn send<M: Snapshots<Command = u64>>(node: &Node<M>, command: u64) {
    eventually("a command", async || node.command(command).await.map(drop)).await;
}

/// Waits for a comparison, and checks that it has found this node equal to a majority.
async fn assert_agrees<M: Snapshots>(node: &Node<M>, after: u64) {
    let status = node.status().await;
    assert_eq!(status.divergence, None);
    assert!(status.equal > Some(after), "{:?} is not after {after}", status.equal);
}

async fn assert_stops_as_diverged<M: Snapshots>(node: &Node<M>) {
    let error = soon("the stop", node.stopped()).await.unwrap_err();
    assert!(matches!(&error, NodeError::Fatal(ReplicaError::Differs { .. })), "{error}");
    assert!(error.to_string().contains("time zone"), "{error}");
}

/// Stores the day of each command, which depends on the host's time zone.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Diary {
    days: Vec<u64>,
    /// Only a member that is ahead of UTC ever has one of these records.
    early: Option<Early>,
    #[serde(skip)]
    zone: u64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Early {
    hours: u64,
}

impl Diary {
    fn in_zone(zone: u64) -> Self {
        Self { zone, ..Self::default() }
    }
}

impl StateMachine for Diary {
    type Command = u64;
    type Response = ();

    fn apply(&mut self, hour: u64, _: At) {
        if hour > 0 {
            self.days.push((hour + self.zone) / 24);
        } else if self.zone > 0 {
            self.early = Some(Early { hours: self.zone });
        }
    }

    fn keep_local(&mut self, previous: Self) {
        self.zone = previous.zone;
    }
}

#[tokio::test(start_paused = true)]
async fn an_outvoted_member_stops() {
    for hour in [23, 0] {
        let cluster = Cluster::default();
        let [a, b, c] = cluster.start_all([0, 0, 1].map(Diary::in_zone)).await;
        send(&a, hour).await;
        sleep(FOUND_WITHIN).await;
        assert!(c.read(Consistency::Local, |_| ()).await.is_err());
        assert_stops_as_diverged(&c).await;
        for node in [&a, &b] {
            eventually("a read", async || node.read(Consistency::Linearizable, |_| ()).await).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_majority_only_the_leaders_state_is_read() {
    let cluster = Cluster::default();
    let nodes = cluster.start_all([0, 24, 48].map(Diary::in_zone)).await;
    send(&nodes[0], 1).await;
    sleep(FOUND_WITHIN).await;
    let client =
        Client::<Diary>::with_transport(cluster.network.transport(), "skiff", NAMES).unwrap();
    for leader in [0, 1] {
        let name = Some(NAMES[leader]);
        let transfer = async || client.transfer_leadership(name).await;
        eventually("a transfer", transfer).await;
        for (member, node) in nodes.iter().enumerate() {
            for consistency in [Consistency::Linearizable, Consistency::Local] {
                sleep(Duration::from_millis(100)).await;
                match node.read(consistency, |diary| diary.days[0]).await {
                    Ok(day) => assert_eq!([member as u64, day], [leader as u64; 2]),
                    Err(error) => {
                        assert_ne!(member, leader);
                        assert_eq!(error.code(), "EDIVERGED");
                        assert!(error.to_string().contains("time zone"), "{error}");
                    }
                }
            }
        }
        // The members still vote and replicate.
        send(&nodes[2], 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn turning_comparisons_off_lets_the_members_serve_again() {
    let cluster = Cluster::default();
    let mut nodes = cluster.start_all([0, 24, 48].map(Diary::in_zone)).await;
    send(&nodes[0], 1).await;
    sleep(FOUND_WITHIN).await;
    for (member, zone) in [0, 24, 48].into_iter().enumerate() {
        nodes[member].stop().await.unwrap();
        let builder = cluster.builder(member, Diary::in_zone(zone)).compare_after(None);
        nodes[member] = builder.start().await.unwrap();
        sleep(FOUND_WITHIN).await;
    }
    send(&nodes[0], 1).await;
    sleep(FOUND_WITHIN).await;
    for node in &nodes {
        assert_eq!(node.read(Consistency::Linearizable, |diary| diary.days.len()).await, Ok(2));
    }
}

/// Takes the first element of a hash set, which differs between processes.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Lottery {
    winner: Option<u64>,
}

impl StateMachine for Lottery {
    type Command = u64;
    type Response = ();

    fn apply(&mut self, tickets: u64, _: At) {
        self.winner = (0..tickets).collect::<HashSet<_>>().into_iter().next();
    }
}

#[tokio::test(start_paused = true)]
async fn the_order_of_a_hash_set_never_gives_two_results_for_long() {
    let cluster = Cluster::default();
    let nodes = cluster.start_all([(); 3].map(|()| Lottery::default())).await;
    send(&nodes[0], 10_000).await;
    sleep(FOUND_WITHIN).await;
    let mut winners = BTreeSet::new();
    for node in &nodes {
        winners.extend(node.read(Consistency::Linearizable, |it| it.winner).await);
    }
    assert_eq!(winners.len(), 1);
}

/// Stands for a large state: once it has data, a restore and a clone each take a while.
#[derive(Default, Serialize, Deserialize)]
struct Archive {
    is_filled: bool,
    #[serde(skip)]
    slow_clones: Arc<AtomicUsize>,
}

impl Archive {
    const COMMAND_TIMEOUT: Duration = Duration::from_millis(150);
}

impl Clone for Archive {
    fn clone(&self) -> Self {
        if self.is_filled {
            self.slow_clones.fetch_add(1, Ordering::Relaxed);
            thread::sleep(Self::COMMAND_TIMEOUT);
        }
        Self { is_filled: self.is_filled, slow_clones: Arc::clone(&self.slow_clones) }
    }
}

impl StateMachine for Archive {
    type Command = u64;
    type Response = ();

    fn apply(&mut self, _: u64, _: At) {
        self.is_filled = true;
    }

    fn keep_local(&mut self, previous: Self) {
        self.slow_clones = previous.slow_clones;
        if self.is_filled {
            thread::sleep(Self::COMMAND_TIMEOUT);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_state_pauses_no_command_after_a_restart() {
    let cluster = Cluster::default();
    let [a, _b, c] = cluster.start_all([(); 3].map(|()| Archive::default())).await;
    send(&c, 1).await;
    soon("the command", c.read(Consistency::Linearizable, |_| ())).await.unwrap();
    c.snapshot().await.unwrap();
    c.stop().await.unwrap();

    let archive = Archive::default();
    let slow_clones = Arc::clone(&archive.slow_clones);
    let builder = cluster.builder(2, archive).command_timeout(Archive::COMMAND_TIMEOUT);
    let c = builder.start().await.unwrap();
    soon("the replay", c.replayed()).await.unwrap();
    let before_serving = slow_clones.load(Ordering::Relaxed);
    send(&a, 1).await;
    let applied = a.applied().0;
    sleep(6 * FOUND_WITHIN).await;
    assert_agrees(&a, applied).await;
    assert_eq!(slow_clones.load(Ordering::Relaxed), before_serving);
}

/// Declares a program, with the fields that a deployment adds to each kind of record.
macro_rules! program {
    ($name:ident, $count:ty, $($added:ident),*) => {
        mod $name {
            use super::*;

            #[derive(Clone, Default, Serialize, Deserialize)]
            pub(super) struct Shop {
                items: HashMap<u64, Item>,
                tags: HashSet<u64>,
                events: Vec<Change>,
                pub(super) count: $count,
                #[serde(flatten)]
                settings: Settings,
                /// The commands since the last restore, which a restarted member counts anew.
                #[serde(skip_deserializing)]
                recent: u64,
                $(#[serde(default = "five")] $added: Price,)*
                #[serde(skip)]
                pub(super) fee: u64,
            }

            #[derive(Clone, Serialize, Deserialize)]
            struct Item {
                price: Price,
                $(#[serde(default = "five")] $added: Price,)*
            }

            #[derive(Clone, Default, Serialize, Deserialize)]
            struct Settings {
                names: BTreeMap<String, u64>,
                $(#[serde(default = "five", rename = "flattened")] $added: Price,)*
            }

            #[derive(Clone, Serialize, Deserialize)]
            #[serde(tag = "kind")]
            enum Change {
                Added { id: u64, limit: Price },
                Tagged { id: u64, $(#[serde(default = "five")] $added: Price,)* },
            }

            impl StateMachine for Shop {
                type Command = u64;
                type Response = ();

                fn apply(&mut self, id: u64, _: At) {
                    let price = Price { cents: id + self.fee };
                    self.items.insert(id, Item { price, $($added: five(),)* });
                    self.tags.insert(id);
                    self.events.push(Change::Added { id, limit: five() });
                    self.events.push(Change::Tagged { id, $($added: five(),)* });
                    self.count += 1;
                    self.recent += 1;
                }

                fn keep_local(&mut self, previous: Self) {
                    self.fee = previous.fee;
                }
            }
        }
    };
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Price {
    cents: u64,
}

const fn five() -> Price {
    Price { cents: 5 }
}

program!(old, u32,);
program!(new, u64, limit);

#[tokio::test(start_paused = true)]
async fn a_deployment_that_adds_fields_stops_nobody_and_is_still_compared() {
    let cluster = Cluster::default();
    let old = cluster.start_all([(); 3].map(|()| old::Shop::default())).await;
    let mut upgraded = Vec::new();
    for (member, node) in old.iter().enumerate() {
        for id in 0..20 {
            send(node, 20 * member as u64 + id).await;
        }
        node.snapshot().await.unwrap();
        node.stop().await.unwrap();
        upgraded.push(cluster.start(member, new::Shop::default()).await);
        send(&upgraded[member], 100 + member as u64).await;
        let applied = upgraded[member].applied().0;
        sleep(FOUND_WITHIN).await;
        for node in &upgraded {
            assert_agrees(node, applied).await;
        }
        for node in &old[member + 1..] {
            assert_agrees(node, applied).await;
        }
    }
    assert_eq!(upgraded[0].read(Consistency::Linearizable, |shop| shop.count).await, Ok(63));
}

#[tokio::test(start_paused = true)]
async fn an_added_field_does_not_hide_a_difference_in_another() {
    let cluster = Cluster::default();
    let [a, _b, c] = cluster.start_all([(); 3].map(|()| old::Shop::default())).await;
    c.stop().await.unwrap();
    let mut faulty = new::Shop::default();
    faulty.fee = 1;
    let c = cluster.start(2, faulty).await;
    send(&a, 7).await;
    sleep(FOUND_WITHIN).await;
    assert_stops_as_diverged(&c).await;
}
