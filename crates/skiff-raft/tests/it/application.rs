//! The application API, on in-process clusters with a paused clock.

mod cursors;
mod feed;
mod graceful_tasks;
mod holds;
mod leadership;
mod placement;
mod reads;
mod removal;
mod setup;
mod streams;
mod timers;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use serde::{Deserialize, Serialize};
use skiff::{
    At, Builder, LogTime, Node, Queries, Role, StateMachine, storage::MemoryPersistence,
    transport::MemoryNetwork,
};

use crate::common::{NAMES, eventually, node_on, soon};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Op {
    Add(u64),
    /// Sets the alarm to ring after this many milliseconds.
    Alarm(u64),
    Ring,
    /// Makes `Ring` leave the alarm set.
    Jam,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Clockwork {
    total: u64,
    alarm: Option<u64>,
    is_jammed: bool,
    /// For each `Ring`, the alarm's time and the command's.
    rings: Vec<(Option<u64>, u64)>,
    #[serde(skip)]
    tap: Arc<AtomicU64>,
}

impl StateMachine for Clockwork {
    type Command = Op;
    /// The command's index and log time.
    type Response = (u64, u64);

    fn apply(&mut self, op: Op, at: At) -> (u64, u64) {
        self.tap.fetch_add(1, Ordering::Relaxed);
        match op {
            Op::Add(by) => self.total += by,
            Op::Alarm(after) => self.alarm = Some((at.time + ms(after)).0),
            Op::Ring => self.rings.push((self.alarm.take_if(|_| !self.is_jammed), at.time.0)),
            Op::Jam => self.is_jammed = true,
        }
        (at.index.0, at.time.0)
    }

    fn timer(&self) -> Option<(LogTime, Op)> {
        Some((LogTime(self.alarm?), Op::Ring))
    }

    fn keep_local(&mut self, previous: Self) {
        self.tap = previous.tap;
    }
}

impl Queries for Clockwork {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.total
    }
}

type Configure = fn(usize, Builder<Clockwork>) -> Builder<Clockwork>;

struct Cluster {
    network: MemoryNetwork,
    stores: [Arc<MemoryPersistence>; 3],
    taps: [Arc<AtomicU64>; 3],
    configure: Configure,
    nodes: Vec<Node<Clockwork>>,
}

impl Cluster {
    async fn start(configure: Configure) -> Self {
        let (stores, taps) = Default::default();
        let mut cluster =
            Self { network: MemoryNetwork::new(), stores, taps, configure, nodes: Vec::new() };
        for at in 0..3 {
            let node = cluster.start_node(at).await;
            cluster.nodes.push(node);
        }
        for node in &cluster.nodes {
            soon("replay", node.replayed()).await.unwrap();
        }
        cluster
    }

    async fn start_node(&self, at: usize) -> Node<Clockwork> {
        let machine = Clockwork { tap: Arc::clone(&self.taps[at]), ..Clockwork::default() };
        let builder = node_on(&self.network, NAMES[at], machine).peers(NAMES);
        let builder = builder.answer_queries().forward_commands(true);
        let builder = builder.persistence(Arc::clone(&self.stores[at]));
        (self.configure)(at, builder).start().await.unwrap()
    }

    async fn restart(&mut self, which: &[usize]) {
        for at in which {
            self.nodes[*at].stop().await.unwrap();
        }
        for at in which {
            self.nodes[*at] = self.start_node(*at).await;
        }
    }

    /// The positions of the newest leader and of the two other nodes.
    async fn roles(&self) -> [usize; 3] {
        let leaders = || (0..3).filter(|at| self.nodes[*at].role() == Role::Leader);
        let newest = async || leaders().max_by_key(|at| self.nodes[*at].term());
        let at = eventually("a leader", newest).await;
        [at, (at + 1) % 3, (at + 2) % 3]
    }

    async fn by_role(&self) -> [Node<Clockwork>; 3] {
        self.roles().await.map(|at| self.nodes[at].clone())
    }

    /// Closes the node's connections.
    fn isolate(&self, node: &Node<Clockwork>) {
        self.others(node).for_each(|other| self.network.cut(node.id(), other));
    }

    fn heal(&self, node: &Node<Clockwork>) {
        self.others(node).for_each(|other| self.network.heal(node.id(), other));
    }

    fn others(&self, node: &Node<Clockwork>) -> impl Iterator<Item = &'static str> {
        NAMES.into_iter().filter(move |name| *name != node.id())
    }
}
