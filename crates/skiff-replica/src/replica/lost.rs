//! A node that has lost more of its data than can be mended, or whose data is an old copy. What it has promised
//! it does not know, so it promises nothing any more: it speaks as a fresh node does that wants to belong to the
//! cluster, under a new number, and founds nothing.
//!
//! It may hold what nobody else does. So all it has stays as it is until a member says that the new number
//! belongs to the cluster, and that this is committed. The entry which says so came after this node had stopped to
//! acknowledge anything: that it is committed proves that a quorum without this node has it, and all that was
//! committed before. Only then is everything set aside, and the node a fresh one.

use skiff_core::{
    self as core, Index, Membership, NodeId,
    mutants::{Mutant, planted},
};
use skiff_storage::{Identity, InstanceId, Recovered, SnapshotInfo, Standing};
use skiff_transport::Body;

use super::{Out, Phase, Replica};
use crate::{
    error::{NotMended, ReplicaError, StartError},
    event::Event,
    job::Job,
    machine::Opened,
    status::Waiting,
    types::LinkId,
};

/// What such a node is beside a fresh one.
#[derive(Debug)]
pub(crate) struct Lost {
    /// Why, in words.
    pub(super) reason: String,
    /// The member that it was; nobody's number if it does not know.
    pub(super) former: NodeId,
    /// All it has is being set aside.
    begins: bool,
}

impl Replica {
    /// Begins to wait until the cluster can do without what this node had.
    pub(super) fn wait_to_return(
        &mut self,
        log: Recovered,
        snapshot: Option<SnapshotInfo>,
    ) -> Result<(), StartError> {
        let mut reason = log.remarks.join("; ");
        if reason.is_empty() {
            "its data is an old copy".clone_into(&mut reason);
        }
        let of_snapshot = snapshot.as_ref().map(|snapshot| snapshot.meta.instance);
        let former = self.identity.node;
        let others = snapshot.map(|info| self.others(&info.meta.membership)).unwrap_or_default();
        let instance = self.identity.instance.or(of_snapshot).unwrap_or(InstanceId::UNKNOWN);
        if others.is_empty() && !self.settings.has_peers {
            return Err(StartError::Damaged { reason });
        }
        self.identity = Identity {
            standing: Standing::Lost,
            instance: Some(instance),
            node: if planted(Mutant::BeginsAnewAsItself) {
                former
            } else {
                self.settings.fresh_node
            },
            boot: 1,
            ..self.identity.clone()
        };
        self.lost = Some(Lost { reason, former, begins: false });
        for address in others {
            self.dial(&address, false);
        }
        self.survey();
        if planted(Mutant::SetsAsideAtOnce) {
            self.begin_anew(self.identity.instance);
        }
        Ok(())
    }

    /// What a node without data waits for that had some: never for a cluster that it could found.
    pub(super) fn returns(&self) -> Option<Waiting> {
        let instance = self.identity.instance.filter(|_| matches!(self.phase, Phase::Fresh))?;
        Some(match &self.lost {
            Some(Lost { reason, .. }) => Waiting::Lost { reason: reason.clone() },
            None => Waiting::Return { instance },
        })
    }

    /// Where the others of these members are.
    fn others(&self, members: &Membership) -> Vec<String> {
        let Identity { node: me, name, .. } = &self.identity;
        let is_other = |(id, node): &(&NodeId, &core::Node)| {
            *id != me && node.name != *name && node.address != self.settings.address
        };
        let others = members.nodes.iter().filter(is_other).map(|(_, node)| node.address.clone());
        others.filter(|address| !address.is_empty()).collect()
    }

    /// A member says that the number under which this node wants to begin anew belongs to the cluster, by what
    /// is committed. Whether that is what this node has waited for.
    pub(super) fn may_begin_anew(&mut self, link: LinkId) -> bool {
        let said = self.links.peer(link).and_then(|peer| peer.hello.instance);
        self.lost.is_some() && {
            self.begin_anew(said.map(InstanceId));
            true
        }
    }

    /// Sets aside all that this node has, unless it is at it.
    fn begin_anew(&mut self, instance: Option<InstanceId>) {
        if let Some(lost) = &mut self.lost
            && !std::mem::replace(&mut lost.begins, true)
        {
            self.identity.instance = instance;
            let identity = Identity { standing: Standing::Fresh, ..self.identity.clone() };
            self.jobs.push_back(Job::BeginAnew(Box::new(identity)));
        }
    }

    /// All that this node had is set aside, and its machine was opened.
    pub(super) fn begun_anew(&mut self, result: Result<(Vec<String>, Opened), NotMended>) {
        let (remarks, machine) = match result {
            Ok(begun) => begun,
            Err(error) => return self.fail(error.into()),
        };
        if self.lost.take().is_none() {
            return;
        }
        self.identity.standing = Standing::Fresh;
        if let Err(error) = self.check_machine_is_empty(&machine) {
            return self.fail(error.into());
        }
        remarks.into_iter().for_each(|remark| self.tell(Event::Remark(remark)));
        let (name, node) = (self.identity.name.clone(), self.identity.node);
        self.tell(Event::BeganAnew { name, node });
        self.say_hello_to_all();
    }

    /// Tells a member that its data is an old copy.
    pub(super) fn tell_old_copy(&mut self, link: LinkId, reason: String) {
        if !planted(Mutant::OldCopyUntold) {
            self.send(link, Body::OldCopy { reason });
        }
    }

    /// The log of a member ends before what it had acknowledged to this leader.
    pub(super) fn tell_reverted(&mut self, node: NodeId, matched: Index, last: Index) {
        if let Some(link) = self.links.path(node) {
            let reason = format!("it had entries up to {matched}, and its log ends with {last}");
            self.tell_old_copy(link, reason);
        }
    }

    /// A member has seen more of this node's data than there is now. What is missing may be a vote: this node takes
    /// part in nothing any more, notes that, and ends. It does so under a leader too: then the others can do without
    /// what it had, as they could not if it waited until that leader is gone.
    pub(super) fn hear_old_copy(&mut self, link: LinkId, reason: String) {
        let takes_part = !matches!(self.phase, Phase::Fresh | Phase::Out(..));
        if !takes_part || self.identity.standing != Standing::Member {
            return;
        }
        let peer = self.links.peer(link).map(|peer| format!("`{}`", peer.hello.name));
        let error = ReplicaError::OldCopy { peer: peer.unwrap_or_default(), reason };
        self.go_out(Out::OldCopy(error));
        let identity = Identity { standing: Standing::Lost, ..self.identity.clone() };
        self.jobs.push_back(Job::Identify(Box::new(identity)));
    }
}
