//! Checks that an operator's mistake does not leave two clusters that both look healthy, and that
//! the precautions against it disturb no legitimate cluster.
//!
//! The checks run at the end of a run, on real replicas in a small network of their own. The seed
//! selects a situation: two nodes that were restored or recovered from one cluster, or two
//! new nodes whose peer list has a third address.

use std::collections::VecDeque;

use skiff_replica::{
    Input, InstanceId, Job, Lineage, LinkId, Notice,
    core::{Membership, NodeId},
    storage::Opening,
    transport::Signal,
};
use skiff_wal::{Log, disk::sim::SimDisk};

use crate::{
    failure::must,
    random::{pick, stream},
    world::{
        cluster::Cluster,
        context::{ELECTION_TIMEOUT, Step},
        node::{Fallible, Launcher, Standalone},
    },
};

/// One seed in this many runs the checks.
const SEED_INTERVAL: u64 = 4;
/// Longer than a bootstrap, and than the lifetime of a conflict.
const SETTLE_TIMEOUTS: u64 = 25;

/// How the second of two nodes relates to the first, which has taken the place of the member `a`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Second {
    /// Has taken the place of `b`.
    Sibling,
    /// A copy for tests at the address of `b`, under another name.
    RenamedCopy,
    /// A copy for tests with the name of `b`, to which the address of `b` leads by mistake.
    MovedCopy,
    /// Has the name and address of `b`, but descends from another cluster.
    Stranger,
    /// The old member `b` itself.
    Predecessor,
}

pub(super) fn check(Cluster { cx, nodes, .. }: &Cluster<'_>, healthy: &[usize]) -> Step {
    let Some(node) = healthy.first().filter(|_| cx.plan.seed % SEED_INTERVAL == 1) else {
        return Ok(());
    };
    let random = &mut stream(cx.plan.seed, 158);
    let mut lab = Lab::new(nodes[*node].launcher(cx));
    let verdict = match random.u8(0..6) {
        0 => check_bootstrap(&mut lab, "c:1", false),
        1 => check_bootstrap(&mut lab, "localhost:1", true),
        2 | 3 => check_instances(&mut lab, Second::Sibling, random),
        _ => {
            let others =
                [Second::RenamedCopy, Second::MovedCopy, Second::Stranger, Second::Predecessor];
            let second = pick(random, &others);
            check_instances(&mut lab, second, random)
        }
    };
    cx.check("one_cluster", verdict)
}

/// Starts `a` and `b` with a `third` address in their peer lists, which leads to `a`.
fn check_bootstrap(lab: &mut Lab<'_>, third: &str, is_alias: bool) -> Fallible {
    lab.start("a", "a:1", InstanceId(1))?;
    lab.start("b", "b:1", InstanceId(2))?;
    lab.nodes[0].addresses.push(third.to_owned());
    for node in 0..2 {
        for address in ["a:1", "b:1", third] {
            lab.step(node, Input::Join { address: address.to_owned() })?;
        }
        lab.step(node, Input::CloseList)?;
    }
    lab.settle()?;
    let has_cluster = lab.nodes[0].process.replica().identity().instance.is_some();
    Ok(must(has_cluster == is_alias, || {
        format!("with {third} as a second address of `a`, a cluster was created: {has_cluster}")
    })?)
}

/// Two siblings must both be unready until one of them stops. No other pair may have a conflict.
fn check_instances(lab: &mut Lab<'_>, second: Second, random: &mut fastrand::Rng) -> Fallible {
    let old = InstanceId(random.u128(..));
    let instance = match second {
        Second::Stranger => successor_of(InstanceId(random.u128(..)), random),
        Second::Predecessor => old,
        _ => successor_of(old, random),
    };
    let name = if second == Second::RenamedCopy { "copy" } else { "b" };
    let address = if second == Second::MovedCopy { "elsewhere:1" } else { "b:1" };
    lab.start("a", "a:1", successor_of(old, random))?;
    lab.start(name, address, instance)?;
    lab.nodes[1].addresses.push("b:1".to_owned());
    for node in 0..2 {
        // Like a restore, this makes the node the only member of its instance.
        lab.step(node, Input::Bootstrap)?;
        lab.nodes[node].process.notify(Notice::FormerMembers(Box::new(former_members())));
    }
    lab.settle()?;
    for node in 0..2 {
        let conflicts = lab.nodes[node].process.replica().health().conflicts;
        let is_right = match second {
            Second::Sibling => conflicts.iter().any(|conflict| conflict.fails_readiness),
            _ => conflicts.is_empty(),
        };
        must(is_right, || format!("{second:?}: node {node} has the conflicts {conflicts:?}"))?;
    }
    lab.nodes[1].addresses.clear();
    lab.settle()?;
    let conflicts = lab.nodes[0].process.replica().health().conflicts;
    Ok(must(conflicts.is_empty(), || format!("a conflict outlasts its cause: {conflicts:?}"))?)
}

fn successor_of(old: InstanceId, random: &mut fastrand::Rng) -> InstanceId {
    let lineage = Lineage::of(old);
    let id = random.u128(..);
    if random.bool() { lineage.restored(id) } else { lineage.recovered(id) }
}

fn former_members() -> Membership {
    let mut members = Membership::of([1, 2, 3].map(NodeId));
    for (node, name) in members.nodes.values_mut().zip(["a", "b", "c"]) {
        node.name = name.to_owned();
        node.address = format!("{name}:1");
    }
    members
}

/// A network without delays or losses.
struct Lab<'w> {
    launcher: Launcher<'w>,
    nodes: Vec<LabNode>,
    connections: Vec<[End; 2]>,
    accepted: u64,
}

struct LabNode {
    process: Standalone,
    /// The addresses that lead to the node.
    addresses: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct End {
    node: usize,
    link: LinkId,
}

struct Delivery {
    node: usize,
    input: Input,
}

impl End {
    fn gets(self, signal: Signal) -> Delivery {
        Delivery { node: self.node, input: Input::Signal { link: self.link, signal } }
    }
}

impl<'w> Lab<'w> {
    const fn new(launcher: Launcher<'w>) -> Self {
        Self { launcher, nodes: Vec::new(), connections: Vec::new(), accepted: 0 }
    }

    /// Starts a node on an empty disk. If it bootstraps a cluster, that has the ID `instance`.
    fn start(&mut self, name: &str, address: &str, instance: InstanceId) -> Fallible {
        let launcher = &mut self.launcher;
        // A wipe gives the node an ID of its own, and keeps it from being the plan's learner.
        launcher.wipes += 1;
        launcher.address = address.to_owned();
        launcher.instance = Some(instance);
        let opening = Opening { name: Some(name.to_owned()), ..launcher.opening() };
        let opened = Log::open(SimDisk::new(), &opening, launcher.options())?;
        let process = Standalone::new(launcher, opened)?;
        self.nodes.push(LabNode { process, addresses: vec![address.to_owned()] });
        Ok(())
    }

    /// Lets time pass. A node gets a timeout only if it has asked for one.
    fn settle(&mut self) -> Fallible {
        for _ in 0..SETTLE_TIMEOUTS {
            for node in &mut self.nodes {
                node.process.now = node.process.now.after(ELECTION_TIMEOUT);
            }
            for node in 0..self.nodes.len() {
                let process = &self.nodes[node].process;
                if process.replica().deadline().is_some_and(|at| at <= process.now) {
                    self.step(node, Input::Timeout)?;
                }
            }
        }
        Ok(())
    }

    /// Passes an input to a node, and delivers all signals that follow from it.
    fn step(&mut self, node: usize, input: Input) -> Fallible {
        let mut queue = VecDeque::from([Delivery { node, input }]);
        while let Some(Delivery { node, input }) = queue.pop_front() {
            for job in self.nodes[node].process.run([input])? {
                self.transmit(node, job, &mut queue);
            }
        }
        Ok(())
    }

    fn transmit(&mut self, node: usize, job: Job, queue: &mut VecDeque<Delivery>) {
        match job {
            Job::Connect { link, address } => {
                let target = self.nodes.iter().position(|it| it.addresses.contains(&address));
                let Some(target) = target else { return };
                self.accepted += 1;
                let accepted = End { node: target, link: LinkId::Accepted(self.accepted) };
                let ends = [End { node, link }, accepted];
                self.connections.push(ends);
                queue.extend(ends.map(|end| end.gets(Signal::Up)));
            }
            Job::Send { link, envelope } => {
                if let Some(other) = self.opposite(End { node, link }) {
                    queue.push_back(other.gets(Signal::Received(envelope)));
                }
            }
            Job::Close { link } => {
                if let Some(other) = self.opposite(End { node, link }) {
                    self.connections.retain(|ends| !ends.contains(&other));
                    queue.push_back(other.gets(Signal::Down(String::new())));
                }
            }
            _ => {}
        }
    }

    fn opposite(&self, end: End) -> Option<End> {
        let ends = self.connections.iter().find(|ends| ends.contains(&end))?;
        ends.iter().copied().find(|other| *other != end)
    }
}
