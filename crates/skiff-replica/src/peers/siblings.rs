//! Finds other instances that were restored or recovered from the same cluster as this one.
//!
//! # The problem
//!
//! A restore or recovery creates a new *instance* of the cluster, with one member. If an operator
//! runs it on every member, each node leads a cluster of its own. These *siblings* do not list each
//! other, so they would never meet, and each would look healthy while their data drifts apart.
//!
//! # The design
//!
//! The restore or recovery records the *former members*. A node that has a former member's
//! address *probes* the addresses of the others: it connects, reads the hello, and disconnects. It
//! introduces itself as a client, so that a new node there does not take it for a cluster to join.
//! A node that finds a sibling refuses commands and reads until that sibling has stopped.
//!
//! A copy for tests has a sibling's lineage too. So a sibling counts only if this node has dialled
//! it, at the address that it advertises: a former member's, or one of the user's peer list. Names
//! do not count, because a program that sets none gets new ones with each restore. An import from
//! another program records no former members, but its node may be given their addresses.
//!
//! An address is probed until a member or another cluster has it, or until the cluster has its
//! former size. A single copy at a spare address of the peer list must not stop a complete cluster
//! either. There, a sibling counts only if this cluster is incomplete or the sibling has grown.
//!
//! # An example
//!
//! A backup of `a`, `b` and `c` is restored on `a` and on `b`. Each finds the other, and both
//! refuse requests. The operator starts `b` on an empty directory, and the conflict on `a` expires.
//! Once `b` and `c` are added, `a` stops probing.

use std::collections::BTreeMap;

use skiff_core::{Instant, Membership, Node};
use skiff_storage::InstanceId;
use skiff_transport::{Body, Envelope, Hello, Signal, Standing};

use super::{Links, Peers};
use crate::{
    job::Job,
    lineage::Lineage,
    local::Local,
    status::Conflict,
    types::LinkId,
    view::{View, member_at},
};

#[derive(Debug, Default)]
pub(super) struct Siblings {
    /// The number of former members. Only the restored or recovered node knows it.
    former_size: usize,
    probes: Vec<Probe>,
    /// The sibling that was last found at each address of the peer list.
    listed: BTreeMap<String, Sighting>,
}

#[derive(Debug)]
struct Sighting {
    instance: InstanceId,
    expiry: Instant,
}

#[derive(Debug)]
struct Probe {
    address: String,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Due(Instant),
    /// The transport retries until a node answers.
    Connecting(LinkId),
}

impl Siblings {
    pub(super) fn deadline(&self) -> Option<Instant> {
        let due = self.probes.iter().filter_map(|probe| match probe.stage {
            Stage::Due(at) => Some(at),
            Stage::Connecting(_) => None,
        });
        due.min()
    }

    /// Ends the probes that are no longer needed, and starts those that are due.
    pub(super) fn tick(&mut self, view: View<'_>, links: &mut Links, local: &mut Local) {
        if let Some(members) = view.members {
            if members.nodes.len() >= self.former_size {
                return self.end(local);
            }
            let is_taken = |probe: &mut Probe| member_at(members, &probe.address).is_some();
            for probe in self.probes.extract_if(.., is_taken) {
                probe.close(local);
            }
        }
        for probe in &mut self.probes {
            if matches!(probe.stage, Stage::Due(at) if at <= local.now) {
                let link = links.next_id();
                probe.stage = Stage::Connecting(link);
                local.push(Job::Connect { link, address: probe.address.clone() });
            }
        }
    }

    fn end(&mut self, local: &mut Local) {
        for probe in self.probes.drain(..) {
            probe.close(local);
        }
    }
}

impl Probe {
    fn close(&self, local: &mut Local) {
        if let Stage::Connecting(link) = self.stage {
            local.push(Job::Close { link });
        }
    }
}

impl Peers {
    /// Starts to look for siblings, if this node has taken the place of one of the `former` members.
    pub(crate) fn look_for_siblings(&mut self, former: Membership, local: &Local) {
        self.siblings.former_size = former.nodes.len();
        let (own, others): (Vec<Node>, Vec<Node>) =
            former.nodes.into_values().partition(|node| node.address == local.settings.address);
        if own.is_empty() {
            return;
        }
        for node in others.iter().filter(|node| !node.address.is_empty()) {
            let probe = Probe { address: node.address.clone(), stage: Stage::Due(local.now) };
            self.siblings.probes.push(probe);
        }
    }

    /// Records a conflict if the node at `address` of the peer list is a sibling that counts.
    pub(crate) fn check_listed_peer(
        &mut self,
        address: &str,
        hello: &Hello,
        members: &Membership,
        local: &mut Local,
    ) {
        let Some(theirs) = sibling_at(address, hello, local) else { return };
        let listed = &mut self.siblings.listed;
        let expiry = local.now.after(local.timeouts.conflict);
        listed.insert(address.to_owned(), Sighting { instance: theirs, expiry });
        listed.retain(|_, sighting| local.now < sighting.expiry);
        let has_grown = listed.values().filter(|sighting| sighting.instance == theirs).count() > 1;
        let size = members.nodes.len();
        let is_incomplete = size == 1 || size < self.siblings.former_size;
        // An import has no former size.
        if has_grown || is_incomplete || Lineage::of(local.instance()).is_import() {
            self.record_sibling(theirs, hello, local);
        }
    }

    pub(crate) fn stop_probing(&mut self, local: &mut Local) {
        self.siblings.end(local);
    }

    pub(crate) fn is_probe(&self, link: LinkId) -> bool {
        self.siblings.probes.iter().any(|probe| probe.stage == Stage::Connecting(link))
    }

    /// Whether this node dials `address` only to probe it.
    pub(crate) fn only_probes(&self, address: &str) -> bool {
        self.siblings.probes.iter().any(|probe| probe.address == address)
            && self.links.dials().iter().all(|dial| dial.address != address)
    }

    /// Handles a signal on the connection of a probe.
    pub(crate) fn probe_signalled(&mut self, link: LinkId, signal: &Signal, local: &mut Local) {
        match signal {
            // A group on a host learns of a connection only through its first message.
            Signal::Up => {
                let cluster = local.identity.cluster.clone();
                let hello = Hello { cluster, standing: Standing::Client, ..Hello::default() };
                self.send(link, Body::Hello(Box::new(hello)), local);
            }
            Signal::Received(Envelope { body: Body::Hello(hello), .. }) => {
                self.probe_answered(link, hello, local);
            }
            Signal::Received(_) | Signal::Down(_) => {}
        }
    }

    fn probe_answered(&mut self, link: LinkId, hello: &Hello, local: &mut Local) {
        let mut probes = self.siblings.probes.iter_mut();
        let Some(probe) = probes.find(|it| it.stage == Stage::Connecting(link)) else { return };
        // A client that stays connected would delay the other node's graceful shutdown.
        probe.close(local);
        probe.stage = Stage::Due(local.now.after(local.timeouts.redial));
        let address = probe.address.clone();
        // A node of another cluster would log every probe as a rejection.
        if hello.cluster != local.identity.cluster {
            return self.siblings.probes.retain(|probe| probe.address != address);
        }
        if let Some(theirs) = sibling_at(&address, hello, local) {
            self.record_sibling(theirs, hello, local);
        }
    }

    fn record_sibling(&mut self, theirs: InstanceId, hello: &Hello, local: &mut Local) {
        let description = format!(
            "this node (instance {}) and `{}` at {} (instance {theirs}) were restored or recovered \
             separately, so they are two clusters with separate data",
            local.instance(),
            hello.name.escape_debug(),
            hello.address
        );
        let conflict = Conflict { instance: theirs, description, fails_readiness: true };
        self.conflicts.record(conflict, local);
    }
}

/// The instance of the node that this one has found by dialling `address`, if it is a sibling.
fn sibling_at(address: &str, hello: &Hello, local: &Local) -> Option<InstanceId> {
    let ours = local.instance();
    let theirs = InstanceId(hello.instance?);
    let is_sibling = hello.standing == Standing::Member
        && theirs != ours
        && Lineage::of(ours).competes_with(Lineage::of(theirs));
    let is_in_place = hello.address == address;
    if !is_sibling || !is_in_place {
        return None;
    }
    Some(theirs)
}
