//! Saying who one is, and judging who somebody else says it is.

use skiff_core::{Index, Instant, Membership, Node, NodeId, Raft};
use skiff_storage::{Identity, InstanceId};
use skiff_transport::{self as wire, Hello};

use crate::{
    event::Refusal,
    links::{Link, Links, Peer},
    types::LinkId,
};

/// What a newcomer is judged by.
#[derive(Debug)]
pub(crate) struct Judge<'a> {
    pub(crate) identity: &'a Identity,
    /// The random number of this run.
    pub(crate) nonce: u64,
    /// Where this node can be dialled.
    pub(crate) address: &'a str,
    /// The highest feature level that it uses.
    pub(crate) feature_level: u32,
    pub(crate) links: &'a Links,
    /// The members of the cluster, on a member.
    pub(crate) membership: Option<&'a Membership>,
    /// The log, on a member.
    pub(crate) raft: Option<&'a Raft>,
    pub(crate) now: Instant,
    /// A node that was heard within this span answers.
    pub(crate) patience: u64,
}

/// What becomes of somebody who said hello.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It is let in.
    Welcome,
    /// It is let in, and takes the place of an earlier run or of a namesake that does not answer,
    /// whose connections are to be closed.
    Restarted,
    /// It may be a copy of a node that was heard a moment ago, or that node itself, started elsewhere. It says
    /// hello again soon: by then the other has been heard again, or is gone.
    Unclear,
    /// It is this node itself.
    Myself,
    /// It is turned away.
    Refused(Refusal),
}

impl Judge<'_> {
    pub(crate) fn judge(&self, link: LinkId, peer: &Peer) -> Verdict {
        if peer.hello.cluster != self.identity.cluster {
            return Verdict::Refused(Refusal::OtherCluster {
                ours: self.identity.cluster.clone(),
                theirs: peer.hello.cluster.clone(),
            });
        }
        if let Err(refusal) = self.judge_instance(&peer.hello) {
            return Verdict::Refused(refusal);
        }
        if peer.hello.standing == wire::Standing::Client {
            return self.judge_client(link);
        }
        if peer.node == self.identity.node {
            return if peer.hello.nonce == self.nonce {
                Verdict::Myself
            } else {
                Verdict::Refused(Refusal::CopiedData { other: self.own_address() })
            };
        }
        self.judge_node(link, peer).unwrap_or_else(Verdict::Refused)
    }

    fn judge_client(&self, link: LinkId) -> Verdict {
        let before = self.links.peer(link).map(|before| before.hello.standing);
        match before {
            None | Some(wire::Standing::Client) => Verdict::Welcome,
            Some(_) => Verdict::Refused(Refusal::Protocol { what: "it changed who it is" }),
        }
    }

    fn judge_instance(&self, hello: &Hello) -> Result<(), Refusal> {
        match (self.identity.instance, hello.instance.map(InstanceId)) {
            (Some(ours), Some(theirs)) if !ours.may_be(theirs) => {
                Err(Refusal::OtherInstance { name: hello.name.clone(), ours, theirs })
            }
            _ => Ok(()),
        }
    }

    fn judge_node(&self, link: LinkId, peer: &Peer) -> Result<Verdict, Refusal> {
        let before = self.links.peer(link);
        if before.is_some_and(|before| (before.node, before.boot) != (peer.node, peer.boot)) {
            return Err(Refusal::Protocol { what: "it changed who it is" });
        }
        if peer.node == NodeId::default() {
            return Err(Refusal::Protocol { what: "it has no id" });
        }
        if peer.hello.standing == wire::Standing::Member && peer.hello.instance.is_none() {
            return Err(Refusal::Protocol { what: "it is a member of nothing" });
        }
        if peer.hello.standing == wire::Standing::Removed {
            return Err(Refusal::Removed { name: peer.hello.name.clone() });
        }
        self.judge_level(&peer.hello)?;
        let (boot, name) = (self.judge_boot(peer)?, self.judge_name(peer)?);
        Ok(if boot == Verdict::Welcome { name } else { boot })
    }

    /// Who does not know what a cluster uses cannot belong to it.
    fn judge_level(&self, hello: &Hello) -> Result<(), Refusal> {
        let (name, theirs) = (hello.name.clone(), hello.feature_level);
        let used = self.membership.map_or(0, |members| members.level);
        if theirs < used {
            return Err(Refusal::TooOld { name, theirs, used });
        }
        let (used, ours) = (hello.level_in_use, self.feature_level);
        if ours < used { Err(Refusal::TooNew { name, ours, used }) } else { Ok(()) }
    }

    /// A directory that is copied or put back has a boot counter that others have seen already.
    fn judge_boot(&self, peer: &Peer) -> Result<Verdict, Refusal> {
        let Some(seen) = self.links.seen(peer.node) else { return Ok(Verdict::Welcome) };
        let live = self.links.of_node(peer.node).next().map(|(link, _)| self.links.address(link));
        if peer.boot < seen.boot {
            return Err(Refusal::OldData { theirs: peer.boot, seen: seen.boot });
        }
        if peer.boot > seen.boot && peer.hello.term < seen.term {
            return Err(Refusal::OldTerm { theirs: peer.hello.term, seen: seen.term });
        }
        if peer.boot > seen.boot && peer.hello.durable < seen.committed {
            return Err(Refusal::OldLog { theirs: peer.hello.durable, seen: seen.committed });
        }
        if peer.boot == seen.boot {
            let is_gone = live.is_none() && self.now.since(seen.heard) > self.patience;
            return match live {
                _ if peer.hello.nonce == seen.nonce => Ok(Verdict::Welcome),
                // It was put back to what it was before it was opened last.
                _ if is_gone => {
                    Err(Refusal::OldData { theirs: peer.boot, seen: seen.boot.saturating_add(1) })
                }
                Some(other) => Err(Refusal::CopiedData { other }),
                None => Err(Refusal::CopiedData { other: seen.address.clone() }),
            };
        }
        // One that still answers keeps its place; one that does not has been started again.
        let mut earlier = self.links.of_node(peer.node).filter(|(_, link)| {
            self.answers(link) && link.peer.as_ref().is_some_and(|old| old.boot < peer.boot)
        });
        if let Some((link, _)) = earlier.next() {
            return Err(Refusal::CopiedData { other: self.links.address(link) });
        }
        // One whose connections broke a moment ago may be back at once, where it was.
        let moved = peer.hello.address != seen.address;
        let is_unclear = moved && self.now.since(seen.heard) <= self.patience;
        Ok(if is_unclear { Verdict::Unclear } else { Verdict::Restarted })
    }

    /// A name belongs to the member that has it, or else to whoever has it and answers.
    fn judge_name(&self, peer: &Peer) -> Result<Verdict, Refusal> {
        let name = &peer.hello.name;
        let taken = |other| Refusal::NameTaken { name: name.clone(), other };
        let both_vote = |other| both_vote(self.raft, peer.node, other);
        // Who has taken its place here may have been admitted by an entry that this node lacks.
        let is_later = peer.hello.standing == wire::Standing::Member
            && peer.hello.committed > self.raft.map_or(Index::ZERO, Raft::committed)
            && peer.hello.instance.map(InstanceId) == self.identity.instance;
        if *name == self.identity.name && !both_vote(self.identity.node) && !is_later {
            return Err(taken(self.own_address()));
        }
        let mut verdict = Verdict::Welcome;
        let rivals = |other: &Peer| other.is_namesake(peer) && !both_vote(other.node);
        for (_, other) in self.links.peers().filter(|(_, other)| rivals(other)) {
            // A learner may be about to take the place of a voter that is back.
            let outranked = self.rank(peer.node) > self.rank(other.node);
            match self.links.of_node(other.node).find(|(_, link)| self.answers(link)) {
                Some((link, _)) if !outranked => return Err(taken(self.links.address(link))),
                _ => verdict = Verdict::Restarted,
            }
        }
        Ok(verdict)
    }

    fn answers(&self, link: &Link) -> bool {
        self.now.since(link.heard) <= self.patience
    }

    /// Who counts for more in the cluster: a voter, a learner, anybody else.
    fn rank(&self, node: NodeId) -> u8 {
        let of = |members: &Membership| {
            u8::from(members.contains(node)) + u8::from(members.is_voter(node))
        };
        self.membership.map_or(0, of)
    }

    fn own_address(&self) -> String {
        if self.address.is_empty() { "this node".to_owned() } else { self.address.to_owned() }
    }
}

/// Whether both are voters: one of a name is about to take the place of another, and until that is done, and agreed on,
/// the cluster may need both.
pub(crate) fn both_vote(raft: Option<&Raft>, one: NodeId, other: NodeId) -> bool {
    let have_both = |members: &Membership| members.is_voter(one) && members.is_voter(other);
    raft.is_some_and(|raft| raft.memberships_from(raft.committed()).any(have_both))
}

/// The member that has this name. While a node takes the place of its former self there are two: then the one
/// that comes.
pub(crate) fn member_named(membership: &Membership, name: &str) -> Option<NodeId> {
    one_of(membership, |node| node.name == name)
}

/// The first member of whom this holds, or rather the last of them that comes.
pub(crate) fn one_of(membership: &Membership, holds: impl Fn(&Node) -> bool) -> Option<NodeId> {
    let those = membership.nodes.iter().filter(|(_, node)| holds(node));
    let mut those = those.map(|(id, _)| *id);
    let first = those.next()?;
    let comes = |id: &NodeId| membership.learners.contains(id);
    Some(those.find(comes).unwrap_or(first))
}

#[cfg(test)]
mod tests {
    use skiff_core::{Config, HardState, Position, Recovered, Term};

    use super::*;

    /// The end of the joint membership was in one log, and got no further: the other half was needed still, and refused.
    #[test]
    fn both_of_a_name_count_until_the_end_of_that_is_agreed_on() {
        let [old, second, third, new] = [1, 2, 3, 4].map(NodeId);
        let after = Membership::of([new, second, third]);
        let joint = Membership { outgoing: [old, second, third].into(), ..after.clone() };
        let need_both = |memberships| {
            let recovered = Recovered {
                hard_state: HardState { term: Term(1), vote: None },
                base: Position::new(1, 1),
                last: Position::new(1, 3),
                terms: vec![(Index(2), Term(1))],
                membership: Membership::of([old, second, third]),
                memberships,
                applied: Index(1),
                ..Recovered::default()
            };
            let raft = Raft::new(Instant(0), Config::new(old), recovered).expect("it can start");
            both_vote(Some(&raft), old, new)
        };
        assert!(need_both(vec![(Index(2), joint), (Index(3), after.clone())]));
        assert!(!need_both(vec![(Index(2), after)]));
    }
}
