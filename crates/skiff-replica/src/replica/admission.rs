//! How a fresh node gets into a cluster that exists.
//!
//! It says hello to a member, again and again, and that it wants to belong. The member tells the leader,
//! who takes it as a learner; once that is committed, any member that it says hello to sends it what the
//! log begins with, or the newest snapshot. From then on it gets the log like all others, and whoever leads
//! makes it a voter.
//! Nobody is admitted but at its own request, or by somebody's who named its address.

use skiff_core::{self as core, Change, Instant, Membership, Node, NodeId, Token, quorum};
use skiff_storage::InstanceId;
use skiff_transport::{Admission, Body, Hello, Joins, Newcomer, Standing};

use super::{Phase, Replica};
use crate::{
    calls::{Origin, Stage},
    event::Event,
    hello::{member_named, one_of},
    lineage::Lineage,
    policy,
    settings::DECLINED_REPLACEMENT,
    types::LinkId,
};

/// A member that answers nobody for so many longest election timeouts and [`GONE_FOR`] may be replaced by
/// a fresh node that has its name.
const GONE: u64 = 20;
/// Ten seconds.
const GONE_FOR: u64 = 10_000_000_000;
const REMOVED: &str =
    "it was removed from the cluster: to belong to it again, start it with --rejoin";
const OF_ANOTHER: &str = "it has lost what told which cluster it belonged to, and no member here has its name or \
     address: start it with peers of its own cluster, or, if it is to be new here, keep its directory and give it a new one";
const FORGETFUL: &str = "it is a voter here, and so had data that it has lost, which may have held a vote: start it with --rejoin";
const SECOND: u64 = 1_000_000_000;
/// It may take so many of them to find out whether a node was removed.
const PATIENCE: u64 = 20;

impl Replica {
    /// What a fresh node wants to be in a cluster that exists.
    pub(super) fn joins(&self) -> Joins {
        let is_fresh = matches!(self.phase, Phase::Fresh);
        let named = self.links.dials().iter().any(|dial| dial.listed && !dial.own);
        let wants = named || self.identity.instance.is_some();
        match self.settings.learner {
            _ if !is_fresh || !wants => Joins::Not,
            true => Joins::AsLearner,
            false => Joins::AsVoter,
        }
    }

    /// Marks a hello as declining to replace a member, if the policy says so. An older release would
    /// misread the mark, so the node asks for nothing until it knows the peer's feature level.
    pub(super) fn decline_replacement(&self, link: LinkId, hello: &mut Hello) {
        if self.policy.forbid_replacement && self.identity.instance.is_none() {
            match self.links.peer(link).map(|peer| peer.hello.feature_level) {
                Some(DECLINED_REPLACEMENT..) => hello.former = self.identity.node,
                Some(_) => {}
                None => hello.joins = Joins::Not,
            }
        }
    }

    pub(super) fn admission(&self) -> policy::Admission {
        self.policy.admission.unwrap_or_else(|| Lineage::of(self.instance()).admission)
    }

    /// Why a node may not join at its own request; `None` if it may.
    fn needs_invitation(&self, newcomer: &Newcomer, declines_replacement: bool) -> Option<String> {
        let members = self.membership()?;
        if members.contains(newcomer.node) || members.contains(newcomer.former) {
            return None;
        }
        let address = &newcomer.address;
        let replaced = predecessor(members, newcomer).and_then(|id| members.nodes.get(&id));
        let is_closed = self.admission() == policy::Admission::Invitation;
        match replaced {
            Some(Node { name, .. }) if is_closed || declines_replacement => Some(format!(
                "it has the name or address of member `{name}` but not its data, and does not \
                 replace it automatically: check that its volume is mounted, or run \
                 `skiff member replace {name} {address}`"
            )),
            None if is_closed => Some(format!(
                "the cluster admits members by invitation only: run `skiff member add {address}`"
            )),
            _ => None,
        }
    }

    /// A member hears a node that belongs to no cluster. It will hear it again soon.
    pub(super) fn meet_fresh(&mut self, link: LinkId, node: NodeId) {
        let Some(members) = self.raft().map(|raft| raft.committed_membership().1.clone()) else {
            return;
        };
        if members.contains(node) {
            return self.welcome(link, &members);
        }
        self.take_up_invitations();
        let Some(newcomer) = self.newcomer(link).filter(|one| one.joins != Joins::Not) else {
            return;
        };
        // Removed before it got here: others may still speak of its first time.
        let removed =
            self.raft().is_some_and(|raft| raft.was_removed(node) || has_left(raft, &newcomer));
        let reason = if removed {
            Some(REMOVED.to_owned())
        } else if self.is_of_nobody_here(link, &newcomer) {
            Some(OF_ANOTHER.to_owned())
        } else {
            let declines = self.links.peer(link).is_some_and(|peer| peer.hello.former == node);
            self.needs_invitation(&newcomer, declines).or_else(|| self.consider(&newcomer))
        };
        if let Some(reason) = reason {
            self.put_off(link, newcomer, (reason, removed));
        }
    }

    /// Tells a fresh node why it does not belong to the cluster yet.
    fn put_off(&mut self, link: LinkId, newcomer: Newcomer, (reason, removed): (String, bool)) {
        if self.links.note_reason(link, &reason) {
            let Newcomer { name, node, address, .. } = newcomer;
            self.tell(Event::AdmissionWaits { name, node, address, reason: reason.clone() });
        }
        self.send(link, Body::NotYet { reason, removed });
    }

    /// Whether a fresh node is one of these members and had data, which it lost without losing its number. Who
    /// did not found the cluster became a voter by acknowledging its log: it must not vote under that number.
    pub(super) fn puts_off_forgetful(&mut self, link: LinkId, members: &Membership) -> bool {
        // Where that is not known nobody counts as one: who knows it lets those in.
        let is_founder =
            |node| self.founders.as_ref().is_some_and(|founders| founders.contains(node));
        let is_forgetful = |one: &Newcomer| members.is_voter(one.node) && !is_founder(one.node);
        let Some(newcomer) = self.newcomer(link).filter(is_forgetful) else { return false };
        self.put_off(link, newcomer, (FORGETFUL.to_owned(), false));
        true
    }

    /// Tells a node that was removed so. All members that it knows of may be gone, so that it asks nobody.
    pub(super) fn tell_removed(&mut self, link: LinkId, node: NodeId) {
        let Some(raft) = self.raft() else { return };
        // What the log remembers of former members may be compacted: this asks who there is now.
        let peer = self.links.get(link).and_then(|link| link.peer.as_ref());
        let is_member = peer.is_some_and(|peer| peer.hello.standing == Standing::Member);
        let Some(index) = raft.removed_as_of(node).filter(|_| is_member) else { return };
        let (term, message) = (raft.durable_hard_state().term, core::Message::Removed { index });
        self.send(link, Body::Raft { term, message });
        // One whose log does not reach to where it was admitted takes that for old news. But that may also be what is
        // missing here: a read brings everything that was committed before the node said that it is a member.
        let of_link = self.calls.of_link(link);
        let asks = |token: &Token| matches!(self.calls.stage(*token), Some(Stage::SeeingOff(_)));
        if !of_link.iter().any(asks) {
            let token = self.calls.name_remote(Origin { link, id: 0, hops: 0, bytes: 0 });
            // The machine may be slow.
            let until = self.now.after(PATIENCE * self.settings.core.max_election_timeout);
            self.calls.open(token, until);
            self.calls.advance(token, Stage::SeeingOff(node));
            self.step_core(core::Input::Read { token });
        }
    }

    /// All that is to be known of this node is known here now.
    pub(super) fn see_removed_off(&mut self, token: Token, node: NodeId) {
        let is_out = self.raft().is_some_and(|raft| raft.removed_as_of(node).is_some());
        if let Some((_, Some(origin))) = self.calls.close(token)
            && is_out
        {
            self.send(origin.link, Body::NotYet { reason: REMOVED.to_owned(), removed: true });
        }
    }

    /// Who is at this connection, if it belongs to no cluster.
    pub(super) fn newcomer(&self, link: LinkId) -> Option<Newcomer> {
        let peer = self.links.peer(link).filter(|peer| peer.hello.standing == Standing::Fresh)?;
        let hello = &peer.hello;
        let said = hello.address.clone();
        Some(Newcomer {
            node: peer.node,
            name: hello.name.clone(),
            address: if said.is_empty() { self.links.dialled_at(link) } else { said },
            joins: hello.joins,
            named: hello.named,
            feature_level: hello.feature_level,
            former: Some(hello.former).filter(|former| *former != peer.node).unwrap_or_default(),
        })
    }

    /// Whether a node that has lost its data, and does not know any more which cluster it belonged to, is no member
    /// that is known here: then it was another one.
    fn is_of_nobody_here(&self, link: LinkId, newcomer: &Newcomer) -> bool {
        let said = self.links.peer(link).and_then(|peer| peer.hello.instance);
        said.map(InstanceId) == Some(InstanceId::UNKNOWN)
            && self.membership().is_some_and(|members| {
                member_named(members, &newcomer.name).is_none()
                    && member_at(members, &newcomer.address).is_none()
            })
    }

    /// Another member tells of a fresh node.
    pub(super) fn hear_of_newcomer(&mut self, newcomer: &Newcomer) {
        if self.raft().is_some_and(core::Raft::is_leader)
            && self.needs_invitation(newcomer, false).is_none()
        {
            self.consider(newcomer);
        }
    }

    /// Begins to admit a node, or asks the leader to. Why not, if it cannot be.
    fn consider(&mut self, newcomer: &Newcomer) -> Option<String> {
        let raft = self.raft()?;
        if !raft.is_leader() {
            let Some(leader) = raft.leader() else { return Some(self.why_no_leader()) };
            let link = self.links.path(leader)?;
            self.send(link, Body::Newcomer(Box::new(newcomer.clone())));
            return None;
        }
        match self.judge_newcomer(newcomer) {
            Ok(change) => {
                let change = change?;
                self.step_core(core::Input::ChangeMembership { token: Token::ZERO, change });
                None
            }
            Err(reason) => Some(reason),
        }
    }

    /// What would make this node a member, if it is none yet, or why it cannot be one.
    fn judge_newcomer(&self, newcomer: &Newcomer) -> Result<Option<Change>, String> {
        let Some(members) = self.membership() else { return Ok(None) };
        let Newcomer { node: id, name, address, joins, feature_level, .. } = newcomer;
        if members.contains(*id) {
            return Ok(None);
        }
        let node = Node { name: name.clone(), address: address.clone(), level: *feature_level };
        let Some(old) = predecessor(members, newcomer) else {
            return Ok(Some(match joins {
                Joins::AsLearner => Change::AddLearner { id: *id, node },
                Joins::Not | Joins::AsVoter => Change::AddVoter { id: *id, node },
            }));
        };
        if *joins == Joins::AsLearner && members.is_voter(old) {
            return Err(format!(
                "it wants to be a learner, but the voter {} is known by this name \
                                or address: remove that one first",
                self.name_of(old)
            ));
        }
        let span = GONE * self.settings.core.max_election_timeout + GONE_FOR;
        if self.silence_of(old) >= span {
            return Ok(Some(Change::Replace { old, id: *id, node }));
        }
        Err(format!(
            "the member {} is known by this name or address: once that one has answered nobody for \
             {} s, this node takes its place",
            self.name_of(old),
            span.div_ceil(SECOND)
        ))
    }

    /// For how many nanoseconds this member has answered nobody, as far as this leader can tell.
    fn silence_of(&self, id: NodeId) -> u64 {
        let Phase::Member(member) = &self.phase else { return 0 };
        if id == self.identity.node {
            return 0;
        }
        let heard = self.links.of_node(id).map(|(_, link)| link.heard);
        let seen = self.links.seen(id).map(|seen| seen.heard);
        let peer = member.raft.status().peers.get(&id).and_then(|peer| peer.heard);
        // It may have answered the leader before.
        let all = heard.chain(seen).chain(peer).chain([member.leads_since(self.now)]);
        self.now.since(all.max().unwrap_or(Instant(0)))
    }

    /// Why nobody leads, as far as can be seen, and what would help.
    fn why_no_leader(&self) -> String {
        let Some(members) = self.membership() else { return String::new() };
        let answers = |id: NodeId| id == self.identity.node || self.links.path(id).is_some();
        if members.has_quorum(answers) {
            return "the cluster has no leader yet".to_owned();
        }
        let voters = members.members().filter(|id| members.is_voter(*id));
        let (there, away): (Vec<NodeId>, Vec<NodeId>) = voters.partition(|id| answers(*id));
        let names = |those: &[NodeId]| {
            those.iter().map(|id| self.name_of(*id)).collect::<Vec<_>>().join(", ")
        };
        let wanted = quorum::majority(there.len() + away.len()).saturating_sub(there.len()).max(1);
        let which = if wanted < away.len() { format!("{wanted} of ") } else { String::new() };
        format!(
            "the cluster has no leader: of its voters only {} answer, which is no majority, and \
             nobody can be admitted without one; start {which}{} with the data they had",
            names(&there),
            names(&away)
        )
    }

    pub(super) fn name_of(&self, id: NodeId) -> String {
        let node = self.membership().and_then(|members| members.nodes.get(&id));
        node.map_or_else(|| id.to_string(), |node| format!("`{}`", node.name))
    }

    /// A member says that this node belongs to its cluster.
    pub(super) fn take_admission(&mut self, link: LinkId, admission: Admission) {
        let Admission { membership, genesis } = admission;
        if !matches!(self.phase, Phase::Fresh) || !membership.contains(self.identity.node) {
            return;
        }
        if let Err(reason) = self.judge_genesis(link, &genesis) {
            return self.refuse_genesis(link, reason);
        }
        self.join_by(link, genesis);
    }

    /// A member says why this node does not belong to its cluster yet, or no longer.
    pub(super) fn hear_not_yet(&mut self, link: LinkId, reason: &str, removed: bool) {
        self.links.note_reason(link, reason);
        let me = self.identity.node;
        let may_be = match &self.phase {
            Phase::Fresh => true,
            // It had been admitted, and its log does not reach to where. Otherwise the core knows.
            Phase::Member(member) => {
                !member.raft.membership().contains(me) && !member.raft.was_removed(me)
            }
            Phase::Entering(_) | Phase::Mending(_) | Phase::Out(..) => false,
        };
        if removed && may_be {
            self.removed();
        }
    }
}

/// The member that a new node would replace.
fn predecessor(members: &Membership, newcomer: &Newcomer) -> Option<NodeId> {
    let Newcomer { name, address, named, former, .. } = newcomer;
    let former = Some(*former).filter(|former| members.contains(*former));
    let at_address = || member_at(members, address).filter(|_| !named);
    member_named(members, name).or(former).or_else(at_address)
}

/// Whether this leader knows that a node which has lost its data is a member no longer: then it stays out, as it
/// would if it had them. But it may have begun to take its own place, and lost its data again.
fn has_left(raft: &core::Raft, newcomer: &Newcomer) -> bool {
    let Newcomer { former, name, .. } = newcomer;
    let is_known = *former != NodeId::default() && raft.is_leader();
    is_known
        && raft.removed_as_of(*former).is_some()
        && member_named(raft.membership(), name).is_none()
}

/// The member at this address; of two the one that comes, as [by name](member_named).
pub(super) fn member_at(members: &Membership, address: &str) -> Option<NodeId> {
    one_of(members, |node| !address.is_empty() && node.address == address)
}
