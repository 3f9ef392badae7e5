//! A wiped node that is bootstrapped again, and a non-member that calls members' data stale.
//!
//! The outsider contacts each running node at one instant, over a connection of its own. The other
//! checkers then verify that the cluster is unharmed.
//!
//! The wiped node must stop on meeting a member that lists it. A non-member must not be able to
//! mark data as stale, even with a member's node ID.

use std::collections::BTreeMap;

use skiff_replica::{
    FEATURE_LEVEL, Index, Input, Job, ReplicaError, Standing, Term,
    core::NodeId,
    storage::Opening,
    transport::{self as wire, Body, Envelope, Hello, Signal},
};
use skiff_wal::{Log, disk::sim::SimDisk};

use crate::world::{
    clients::Clients,
    cluster::Cluster,
    context::Step,
    driver::{Driver, OUTSIDER_LINK},
    node::{Fallible, Launcher, Standalone},
};

const OUTSIDER: NodeId = NodeId(u128::MAX);
const CHECKER: &str = "outsiders";

/// The nodes whose next start follows a mistaken bootstrap, and whether that keeps the node's name.
#[derive(Default)]
pub(super) struct Outsiders(BTreeMap<usize, bool>);

impl Outsiders {
    /// A mistaken bootstrap follows two in three wipes.
    pub(super) fn wiped(&mut self, node: usize, seed: u64) {
        match seed % 3 {
            0 => self.0.remove(&node),
            choice => self.0.insert(node, choice == 1),
        };
    }

    /// If a mistaken bootstrap precedes this start, lets a new outsider contact each member.
    pub(super) fn before_start(
        &mut self,
        cluster: &mut Cluster<'_>,
        clients: &mut Clients,
        node: usize,
    ) -> Step {
        let Some(keeps_name) = self.0.remove(&node) else { return Ok(()) };
        let launcher = cluster.nodes[node].launcher(&cluster.cx);
        for member in cluster.all() {
            if cluster.nodes[member].is_responsive() && cluster.raft(member).is_some() {
                let second = cluster.cx.check(CHECKER, bootstrap(&launcher, keeps_name))?;
                cluster.cx.coverage.bootstraps_after_wipe += 1;
                let mut contact = Contact { cluster, clients, member };
                contact.meet(second, &launcher.address)?;
                contact.claim_stale()?;
            }
        }
        Ok(())
    }
}

/// Starts a node on an empty disk at the wiped node's address, and bootstraps a second instance.
fn bootstrap(launcher: &Launcher<'_>, keeps_name: bool) -> Fallible<Standalone> {
    let mut opening = Opening { fresh_node: OUTSIDER, ..launcher.opening() };
    if !keeps_name {
        opening.name = Some("generated".to_owned());
    }
    let opened = Log::open(SimDisk::new(), &opening, launcher.options())?;
    let mut second = Standalone::new(launcher, opened)?;
    second.run([Input::Bootstrap])?;
    Ok(second)
}

/// The outsider's connection to one member.
struct Contact<'c, 'w> {
    cluster: &'c mut Cluster<'w>,
    clients: &'c mut Clients,
    member: usize,
}

impl Contact<'_, '_> {
    /// A second instance must stop when it meets a member that lists its address.
    fn meet(&mut self, mut second: Standalone, address: &str) -> Step {
        let is_listed = self.cluster.raft(self.member).is_some_and(|raft| {
            let members = &raft.membership().nodes;
            members.len() > 1 && members.values().any(|member| member.address == address)
        });
        let member = self.member;
        let mut signals = vec![Signal::Up];
        let mut error = None;
        signals.extend(self.send(Signal::Up)?);
        // The two exchange messages until the second instance stops or neither has more to send.
        while !signals.is_empty() && error.is_none() {
            let inputs =
                signals.drain(..).map(|signal| Input::Signal { link: OUTSIDER_LINK, signal });
            for job in self.cluster.cx.check(CHECKER, second.run(inputs))? {
                match job {
                    Job::Send { envelope, .. } => {
                        signals.extend(self.send(Signal::Received(envelope))?)
                    }
                    Job::Stop(result) => error = result.err(),
                    _ => {}
                }
            }
        }
        self.send(Signal::Down(String::new()))?;
        let has_stopped = matches!(error, Some(ReplicaError::SecondInstance { .. }));
        let must_stop = is_listed && self.cluster.nodes[member].is_running();
        self.cluster.cx.require(CHECKER, has_stopped || !must_stop, || {
            format!("a second instance at {address} met n{member} and did not stop: {error:?}")
        })
    }

    /// A non-member claims that the member's data is a stale copy, under its own ID and under that of
    /// each other member. The member must not believe it.
    fn claim_stale(&mut self) -> Step {
        let Some(raft) = self.cluster.raft(self.member) else { return Ok(()) };
        let others = raft.membership().nodes.iter().filter(|(id, _)| **id != raft.id());
        let others: Vec<_> = others.map(|(id, node)| (*id, node.address.clone())).collect();
        for (from, address) in [(OUTSIDER, String::new())].into_iter().chain(others) {
            let Some(replica) = self.cluster.nodes[self.member].replica() else { break };
            // It claims more progress than any member has made, so only its name gives it away.
            let hello = Hello {
                cluster: replica.identity().cluster.clone(),
                instance: replica.identity().instance.map(|instance| instance.0),
                name: "outsider".to_owned(),
                address,
                standing: wire::Standing::Member,
                feature_level: FEATURE_LEVEL,
                term: Term(u64::MAX),
                durable: Index(u64::MAX),
                ..Hello::default()
            };
            self.send(Signal::Up)?;
            for body in [Body::Hello(Box::new(hello)), Body::OldCopy { reason: String::new() }] {
                let envelope = Envelope { group: 0, from, to: NodeId(0), boot: u64::MAX, body };
                self.send(Signal::Received(envelope))?;
            }
            self.send(Signal::Down(String::new()))?;
            let node = &self.cluster.nodes[self.member];
            let must_run = node.is(Standing::Member) || node.is(Standing::Lost);
            self.cluster.cx.require(CHECKER, node.raft().is_some() || !must_run, || {
                format!("a non-member that used the ID {from} disabled n{}", self.member)
            })?;
        }
        Ok(())
    }

    /// Delivers a signal to the member, and returns its replies.
    fn send(&mut self, signal: Signal) -> Step<Vec<Signal>> {
        let input = Input::Signal { link: OUTSIDER_LINK, signal };
        Driver::new(self.cluster, self.clients, self.member).step(input)?;
        Ok(self.cluster.to_outsider.drain(..).map(Signal::Received).collect())
    }
}
