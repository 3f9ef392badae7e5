//! Following who the members are: whom to dial, what to tell, and what to do when this node is one no
//! longer.

use std::{collections::BTreeSet, mem, sync::Arc};

use skiff_core::{self as core, Change, Membership, Node, NodeId, Token};
use skiff_storage::{Identity, Standing};
use skiff_transport::{MemberChange, Standing as Said};

use super::{Out, Phase, Replica};
use crate::{
    calls::{Stage, Wanted},
    error::{Refused, ReplicaError},
    event::Event,
    job::Job,
    links::Peer,
    status::{State, Waiting},
    types::LinkId,
};

impl Replica {
    /// Looks whether the members are others than before.
    pub(super) fn follow_members(&mut self) {
        let Phase::Member(member) = &mut self.phase else { return };
        let latest = member.raft.membership();
        let committed = &member.raft.committed_membership().1;
        let is_news = !Arc::ptr_eq(committed, &member.committed);
        if Arc::ptr_eq(latest, &member.latest) && !is_news {
            return;
        }
        member.latest = Arc::clone(latest);
        if is_news {
            let committed = Arc::clone(committed);
            let before = mem::replace(&mut member.committed, Arc::clone(&committed));
            self.tell_members(&before, &committed);
        }
        self.dial_members();
        self.leave_others();
    }

    /// Dials nobody any more who is no member, was not named by the user, and is not invited.
    pub(super) fn leave_others(&mut self) {
        let Phase::Member(member) = &self.phase else { return };
        let nodes = [&member.latest, &member.committed].into_iter().flat_map(|all| &all.nodes);
        let mut keep: BTreeSet<String> = nodes.map(|(_, node)| node.address.clone()).collect();
        let dials = self.links.dials().iter().map(|dial| dial.address.clone());
        let invited: Vec<_> = dials.filter(|address| self.invites(address)).collect();
        keep.extend(invited);
        keep.extend(self.whereabouts());
        for link in self.links.undial(&keep) {
            self.lose(link, "it is no member any more");
            self.links.forget(link, None);
            self.jobs.push_back(Job::Close { link });
        }
    }

    fn tell_members(&mut self, before: &Membership, now: &Membership) {
        let node = |all: &Membership, id: &NodeId| all.nodes.get(id).cloned().unwrap_or_default();
        let mut events = Vec::new();
        for id in now.members() {
            let Node { name, address, .. } = node(now, &id);
            if !before.contains(id) {
                let voter = now.is_voter(id);
                events.push(Event::MemberJoined { name, node: id, address, voter });
            } else if now.is_voter(id) && !before.is_voter(id) {
                events.push(Event::MemberPromoted { name, node: id });
            } else if address != node(before, &id).address {
                events.push(Event::MemberMoved { name, node: id, address });
            }
        }
        for id in before.members().filter(|id| !now.contains(*id)) {
            events.push(Event::MemberLeft { name: node(before, &id).name, node: id });
        }
        events.into_iter().for_each(|event| self.tell(event));
    }

    /// Once in a while a leader looks whether a member is to be dialled elsewhere by now, or runs another
    /// version.
    pub(super) fn note_members(&mut self) {
        let Phase::Member(member) = &self.phase else { return };
        if !member.raft.is_leader() {
            return;
        }
        let nodes = &member.raft.membership().nodes;
        let me = (self.identity.node, &self.settings.address, self.settings.feature_level);
        let peers = self.links.peers().filter(|(_, peer)| peer.hello.standing == Said::Member);
        let others =
            peers.map(|(_, Peer { node, hello, .. })| (*node, &hello.address, hello.feature_level));
        let found = others.chain([me]).find_map(|(id, address, level)| {
            let known = nodes.get(&id)?;
            let address = if address.is_empty() { &known.address } else { address };
            let node = Node { name: known.name.clone(), address: address.clone(), level };
            let node = node.with_machine_version(self.version_of(id, known));
            (node != *known).then_some((id, node))
        });
        if let Some((id, node)) = found {
            let change = Change::Renew { id, node };
            self.step_core(core::Input::ChangeMembership { token: Token::ZERO, change });
        }
    }

    /// A node was removed and knows it, so it takes part in nothing any more. Whoever leads had forgotten that, if it is
    /// a member all the same: added again just before it was told. A copy of its folder says nothing about it.
    pub(super) fn drop_removed(&mut self, peer: &Peer) {
        let id = peer.node;
        let is_it = self.links.seen(id).is_none_or(|seen| {
            let is_later = peer.boot > seen.boot && self.links.of_node(id).next().is_none();
            peer.hello.nonce == seen.nonce || is_later
        });
        let is_member = |raft: &core::Raft| raft.is_leader() && raft.membership().contains(id);
        if is_it && self.raft().is_some_and(is_member) {
            let change = Change::Remove { id };
            self.step_core(core::Input::ChangeMembership { token: Token::ZERO, change });
        }
    }

    /// This node is a member no longer, and that is committed. It does nothing any more but to write that
    /// down.
    pub(super) fn removed(&mut self) {
        let name = self.identity.name.clone();
        // What its store holds is still that of the node that it was.
        let former = self.lost.take().map(|lost| lost.former);
        let former = former.filter(|former| *former != NodeId::default());
        let node = former.unwrap_or(self.identity.node);
        self.go_out(Out::Removed);
        let waits = |_, stage: &Stage| !matches!(stage, Stage::Done);
        for token in self.calls.find(waits) {
            match self.calls.stage(token) {
                Some(
                    Stage::Changing(MemberChange::Remove { name: gone })
                    | Stage::Asked { change: MemberChange::Remove { name: gone }, .. }
                    | Stage::Held(Wanted::Change(MemberChange::Remove { name: gone })),
                ) if *gone == name => self.done(token),
                Some(Stage::Held(_)) => self.refuse(token, Refused::NotLeader { leader: None }),
                _ => self.refuse_at_stop(token),
            }
        }
        // It says so at once: whoever took it for a fresh node would wait for it in vain.
        self.identity.standing = Standing::Removed;
        self.say_hello_to_all();
        self.jobs.push_back(Job::Identify(Box::new(Identity { node, ..self.identity.clone() })));
    }

    /// It is durable that this node is a member no longer: it leaves the others alone.
    pub(super) fn removal_identified(&mut self, result: Result<(), String>) {
        if let Err(reason) = result {
            return self.fail(ReplicaError::Store { reason, damaged: false });
        }
        for link in self.links.undial_all() {
            self.lose(link, "this node was removed from the cluster");
            self.links.forget(link, None);
            self.jobs.push_back(Job::Close { link });
        }
        let is_node = |link: &LinkId| {
            self.links.peer(*link).is_some_and(|peer| peer.hello.standing != Said::Client)
        };
        for link in self.links.all().filter(is_node).collect::<Vec<_>>() {
            self.lose(link, "this node was removed from the cluster");
            self.links.forget(link, None);
            self.jobs.push_back(Job::Close { link });
        }
        let (name, node) = (self.identity.name.clone(), self.identity.node);
        self.tell(Event::MemberLeft { name, node });
        self.tell(Event::State(State::Idle));
    }

    /// For whom learners wait that are to be voters, as their leader sees it.
    pub(super) fn waits_for_voters(&self) -> Vec<Waiting> {
        let Phase::Member(member) = &self.phase else { return Vec::new() };
        let members = member.raft.membership();
        if !member.raft.is_leader() || members.wishes.is_empty() {
            return Vec::new();
        }
        let (status, patience) = (member.raft.status(), self.settings.core.max_election_timeout);
        let heard = |id: &NodeId| status.peers.get(id).and_then(|peer| peer.heard);
        let is_silent = |id: &NodeId| {
            let at = heard(id).unwrap_or_default();
            *id != self.identity.node && self.now.since(at) > patience
        };
        let silent: Vec<String> = {
            let silent = members.voters.iter().filter(|id| is_silent(id));
            silent.filter_map(|id| members.nodes.get(id)).map(|node| node.name.clone()).collect()
        };
        let waiting = members.wishes.iter().filter(|(_, replaces)| replaces.is_none());
        let learners = waiting.filter_map(|(id, _)| members.nodes.get(id));
        let name = |node: &Node| node.name.clone();
        let all = learners.filter(|_| !silent.is_empty());
        all.map(|node| Waiting::Voters { learner: name(node), silent: silent.clone() }).collect()
    }
}
