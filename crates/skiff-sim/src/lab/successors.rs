//! Checks a member's reaction to other nodes at a member's address: only a proven successor stops
//! it, also after a restart, and a connection to the wrong node is closed.
//!
//! A *successor* is a cluster instance that was recovered or restored from this one. A member that
//! kept serving beside it would accept writes that the successor never sees. But a mere copy of the
//! cluster has the same lineage, so lineage alone does not prove that this instance was replaced.
//!
//! The checks run on copies of a member's directory.
//!
//! A member that has overridden its successor must keep running.

use skiff_replica::{
    Consistency, Event, FEATURE_LEVEL, Input, InstanceId, Job, Lineage, LinkId, LocalRequest,
    Token,
    core::NodeId,
    storage::Successor,
    transport::{Body, Envelope, Hello, Signal, Standing},
};

use crate::{
    failure::must,
    plan::SECOND,
    random::{mix, wide},
    world::{
        cluster::Cluster,
        context::Context,
        node::{Fallible, Node, Standalone},
    },
};

/// A member that was restarted on a copy of its directory, and whose jobs complete at once.
struct Probe {
    process: Standalone,
    /// The connections that it has dialled and not closed.
    dials: Vec<Dial>,
    recorded: Option<Successor>,
    refusals: usize,
}

/// An outbound connection of the member.
#[derive(Clone)]
struct Dial {
    /// The replica's handle for the connection.
    link: LinkId,
    /// The address that was dialled.
    address: String,
}

/// Derives the ID of a successor from a cluster's lineage and a random number.
type Succeed = fn(Lineage, u128) -> InstanceId;

pub(super) fn check_recovered(cluster: &Cluster<'_>, healthy: &[usize]) -> Fallible {
    check(cluster, healthy, Lineage::recovered)
}

pub(super) fn check_restored(cluster: &Cluster<'_>, healthy: &[usize]) -> Fallible {
    check(cluster, healthy, Lineage::restored)
}

fn check(Cluster { cx, nodes, .. }: &Cluster<'_>, healthy: &[usize], succeed: Succeed) -> Fallible {
    let member = healthy.iter().copied().find(|node| nodes[*node].raft().is_some());
    let Some(node) = member else { return Ok(()) };
    check_member(cx, &nodes[node], node, succeed)
}

/// Sends a copy of a member a series of hellos, and checks its reaction to each.
fn check_member(cx: &Context<'_>, original: &Node, node: usize, succeed: Succeed) -> Fallible {
    // A copy with corrupt files does not serve by itself.
    let Ok(mut probe) = Probe::start(cx, original, None) else { return Ok(()) };
    let Some((link, member)) = probe.absent_member() else { return Ok(()) };
    let ours = Lineage::of(InstanceId(member.instance.unwrap_or_default()));
    let random = |salt: u64| wide(mix(cx.plan.seed ^ salt));
    let successor = succeed(ours, random(1));
    let unrelated = Lineage::of(InstanceId(random(2))).recovered(random(3));
    let proof = Hello { instance: Some(successor.0), ..member.clone() };
    let name = "other".to_owned();
    let address = "elsewhere".to_owned();
    let instance = Some(ours.restored(random(4)).0);
    // Each of these claims lacks one part of the proof: a connection that the member dialled, the
    // absent member's address, the lineage, or, after a restore, the absent member's name.
    for (link, hello, claim) in [
        (LinkId::Accepted(1), proof.clone(), "a successor that dialled the member"),
        (link, Hello { address: address.clone(), ..proof.clone() }, "a successor elsewhere"),
        (link, Hello { instance: Some(unrelated.0), ..member.clone() }, "an unrelated node"),
        (link, Hello { instance, name: name.clone(), ..member.clone() }, "a restored copy"),
    ] {
        probe.send_hello(link, hello)?;
        must(probe.takes_part(), || format!("{claim} stopped n{node}"))?;
    }
    probe.send_hello(link, proof.clone())?;
    must(probe.refuses_all()?, || format!("n{node} serves after it met its successor"))?;

    // The real driver stores the successor and passes it to the next process.
    let mut recorded = probe.recorded;
    let mut probe = Probe::start(cx, original, recorded)?;
    must(probe.refuses_all()?, || format!("superseded n{node} serves after a restart"))?;

    recorded.iter_mut().for_each(|successor| successor.is_overridden = true);
    let mut probe = Probe::start(cx, original, recorded)?;
    probe.send_hello(link, proof)?;
    must(probe.takes_part(), || format!("n{node} ignores the operator's override"))?;

    probe.send_hello(link, Hello { name, address, ..member })?;
    let is_closed = probe.dials.iter().all(|dial| dial.link != link);
    Ok(must(is_closed, || format!("n{node} keeps a connection to the wrong node"))?)
}

impl Probe {
    fn start(cx: &Context<'_>, node: &Node, successor: Option<Successor>) -> Fallible<Self> {
        let mut launcher = node.launcher(cx);
        launcher.settings.successor = successor;
        let process = Standalone::new(&launcher, launcher.open(&node.disk.files().fork())?)?;
        let mut probe = Self { process, dials: Vec::new(), recorded: None, refusals: 0 };
        probe.run([]).map(|()| probe)
    }

    fn takes_part(&self) -> bool {
        let is_ready =
            self.process.replica().status().conflicts.iter().all(|one| !one.fails_readiness);
        self.process.replica().raft().is_some() && is_ready
    }

    /// The connection to another member's address, and a hello with its name and address.
    fn absent_member(&self) -> Option<(LinkId, Hello)> {
        let raft = self.process.replica().raft()?;
        let identity = self.process.replica().identity();
        let Dial { link, address } = self.dials.first()?.clone();
        let mut at_address =
            raft.membership().nodes.iter().filter(|(_, one)| one.address == address);
        let (_, member) = at_address.next().filter(|_| at_address.next().is_none())?;
        let hello = Hello {
            cluster: identity.cluster.clone(),
            instance: identity.instance.map(|instance| instance.0),
            name: member.name.clone(),
            address,
            standing: Standing::Member,
            feature_level: FEATURE_LEVEL,
            ..Hello::default()
        };
        Some((link, hello))
    }

    fn send_hello(&mut self, link: LinkId, hello: Hello) -> Fallible {
        let from = NodeId(u128::MAX);
        let body = Body::Hello(Box::new(hello));
        let envelope = Envelope { group: 0, from, to: NodeId(0), boot: 1, body };
        let signals = [Signal::Up, Signal::Received(envelope)];
        self.run(signals.map(|signal| Input::Signal { link, signal }))
    }

    /// Whether the node has left its cluster, and refuses a command and reads at once.
    fn refuses_all(&mut self) -> Fallible<bool> {
        let reads = [Consistency::Linearizable, Consistency::Local].map(LocalRequest::Read);
        let calls = reads.into_iter().chain([LocalRequest::Command(bytes::Bytes::new())]);
        for (token, call) in (1..).map(Token).zip(calls) {
            self.process.request(token, call, SECOND);
        }
        self.run([])?;
        Ok(self.refusals == 3 && self.process.replica().raft().is_none())
    }

    fn run(&mut self, inputs: impl IntoIterator<Item = Input>) -> Fallible {
        for job in self.process.run(inputs)? {
            match job {
                Job::Connect { link, address } => self.dials.push(Dial { link, address }),
                Job::Close { link } => self.dials.retain(|dial| dial.link != link),
                Job::Refuse { .. } => self.refusals += 1,
                Job::Event(Event::Superseded { instance, .. }) => {
                    self.recorded = Some(Successor::new(instance));
                }
                _ => {}
            }
        }
        Ok(())
    }
}
