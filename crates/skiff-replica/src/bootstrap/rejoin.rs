//! Rejoins a node whose data is stale or beyond repair.
//!
//! The node does not know which votes and entries it has acknowledged, so it asks for admission
//! under a new ID and never creates a cluster.
//!
//! Its files may have the only copy of an entry, so they stay untouched until a member reports that
//! the new ID is in a committed membership. That membership entry was written after this node
//! stopped acknowledging. Its commit therefore proves that a quorum without this node has every
//! committed entry. Only then are the files quarantined.

use skiff_core::{Node, NodeId};
use skiff_storage::{Identity, InstanceId, Recovered, Remark, SnapshotInfo, Standing};

use super::{Bootstrap, restart::check_empty};
use crate::{
    context::Context,
    error::{ReplicaError, StartError},
    event::Event,
    job::Job,
    local::Local,
    machine::Opened,
    types::LinkId,
};

#[derive(Debug)]
pub(super) struct Lost {
    pub(super) reason: String,
    /// The node's previous ID; zero if unknown.
    pub(super) former: NodeId,
    is_quarantining: bool,
}

impl Bootstrap {
    pub(crate) const fn is_lost(&self) -> bool {
        self.lost.is_some()
    }

    /// Takes a new ID and dials the former members. Fails if the node knows no other node.
    pub(crate) fn rejoin(
        &mut self,
        log: &Recovered,
        snapshot: Option<&SnapshotInfo>,
        cx: &mut Context,
    ) -> Result<(), StartError> {
        let remarks: Vec<_> = log.remarks.iter().map(Remark::to_string).collect();
        let mut reason = remarks.join("; ");
        if reason.is_empty() {
            "the data directory is stale".clone_into(&mut reason);
        }
        let former = cx.local.id();
        let me = cx.local.as_member();
        // An entry with this node's name or address is an earlier identity of its own, not a peer.
        let is_other = |(id, node): &(&NodeId, &Node)| {
            **id != former && node.name != me.name && !["", &me.address].contains(&&*node.address)
        };
        let members = snapshot.into_iter().flat_map(|info| &info.meta.membership.nodes);
        let mut others = members.filter(is_other).peekable();
        if others.peek().is_none() && !cx.local.settings.has_peers {
            return Err(StartError::Damaged { reason });
        }
        let identity = &mut cx.local.identity;
        let instance = identity.instance.or_else(|| snapshot.map(|info| info.meta.instance));
        // A node with an instance never creates a cluster, so it gets a placeholder if the ID is
        // lost.
        identity.instance = instance.or(Some(InstanceId::UNKNOWN));
        identity.boot = 1;
        // The old ID may have cast votes and acknowledged entries that are now lost.
        identity.node = cx.local.settings.fresh_node;
        self.lost = Some(Lost { reason, former, is_quarantining: false });
        others.for_each(|(_, node)| cx.peers.dial(&node.address, &mut cx.local));
        Ok(())
    }

    /// The member on `link` reports that this node's ID is in a committed membership. Returns
    /// whether the node must quarantine its files before it can join.
    pub(crate) fn quarantine_if_lost(&mut self, link: LinkId, cx: &mut Context) -> bool {
        let instance = cx.links().peer(link).and_then(|peer| peer.instance());
        self.quarantine(instance, &mut cx.local);
        self.is_lost()
    }

    fn quarantine(&mut self, instance: Option<InstanceId>, local: &mut Local) {
        if let Some(lost) = self.lost.as_mut().filter(|lost| !lost.is_quarantining) {
            lost.is_quarantining = true;
            local.identity.instance = instance;
            let identity = Identity { standing: Standing::Fresh, ..local.identity.clone() };
            local.push(Job::BeginAnew(Box::new(identity)));
        }
    }

    /// The files are quarantined and the state machine is open. Returns whether the node's hello
    /// changed.
    pub(crate) fn quarantined(
        &mut self,
        remarks: Vec<Remark>,
        machine: Opened,
        local: &mut Local,
    ) -> Result<bool, ReplicaError> {
        if self.lost.take().is_none() {
            return Ok(false);
        }
        local.identity.standing = Standing::Fresh;
        check_empty(&machine, local)?;
        remarks.into_iter().for_each(|remark| local.emit(Event::Remark(remark.to_string())));
        local.emit(Event::BeganAnew { name: local.identity.name.clone(), node: local.id() });
        Ok(true)
    }

    /// Gives up rejoining, because the node was removed. Returns the ID that its store still has.
    pub(crate) fn abandon_rejoin(&mut self) -> Option<NodeId> {
        self.lost.take().map(|lost| lost.former).filter(|former| *former != NodeId::default())
    }
}
