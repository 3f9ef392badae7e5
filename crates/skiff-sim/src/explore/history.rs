//! The cluster-wide history, and the safety invariants that span nodes.

use skiff_replica::{Index, Term, core::Raft};

use super::{
    fingerprint::Direction,
    member::{Invariant, Member, Members},
    node::{NODES, Node, name},
};
use crate::random::mix;

/// The history of a path. It is part of the state, because it affects the results of the checks.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// The leader of each term, in order of election.
    leaders: Vec<Leader>,
    /// The committed entries, in log order.
    committed: Vec<Committed>,
}

/// The winner of an election.
#[derive(Clone, Debug)]
struct Leader {
    /// The term of the election.
    term: Term,
    /// The node that won.
    node: Node,
}

/// A committed entry.
#[derive(Clone, Debug)]
struct Committed {
    /// The entry's own term.
    term: Term,
    /// The term in which the entry was committed.
    in_term: Term,
}

impl History {
    /// Returns the fingerprint, with nodes numbered from `first` in direction `direction`.
    pub(super) fn fingerprint(&self, direction: Direction, first: Node) -> u64 {
        let led = self.leaders.iter().map(|Leader { term, node }| {
            mix(term.0 << 8 | u64::from(direction.position(first, *node)))
        });
        let committed =
            self.committed.iter().fold(1, |fingerprint: u64, Committed { term, in_term }| {
                mix(fingerprint ^ term.0 << 32 ^ in_term.0)
            });
        // A sum does not depend on the order in which the leaders were elected.
        led.fold(committed, u64::wrapping_add)
    }

    /// The highest index that any node has committed.
    pub(super) fn committed(&self) -> Index {
        Index(self.committed.len() as u64)
    }

    /// Checks the invariants after a step of `node`. Returns the updated history if it changed.
    pub(super) fn check(&self, members: &Members, node: Node) -> Result<Option<Self>, Invariant> {
        let mut updated = None;
        let member = &members[usize::from(node)];
        if let Some(leader) = self.newly_elected(&member.raft, node)? {
            updated.get_or_insert_with(|| self.clone()).leaders.push(leader);
        }
        let more = self.newly_committed(&member.raft)?;
        if !more.is_empty() {
            updated.get_or_insert_with(|| self.clone()).committed.extend(more);
        }
        let history = updated.as_ref().unwrap_or(self);
        history.check_leader_completeness(members)?;
        history.check_durability(members)?;
        check_log_matching(members, node)?;
        Ok(updated)
    }

    /// Checks that a term has at most one leader. Returns the leader if it is newly elected.
    fn newly_elected(&self, raft: &Raft, node: Node) -> Result<Option<Leader>, Invariant> {
        if !raft.is_leader() {
            return Ok(None);
        }
        let term = raft.term();
        match self.leaders.iter().find(|leader| leader.term == term).map(|leader| leader.node) {
            None => Ok(Some(Leader { term, node })),
            Some(first) if first == node => Ok(None),
            Some(first) => Err(format!(
                "a term has at most one leader: {} and {} both led term {term}",
                name(first),
                name(node)
            )),
        }
    }

    /// Checks that all nodes agree on the committed entries. Returns the newly committed ones.
    fn newly_committed(&self, raft: &Raft) -> Result<Vec<Committed>, Invariant> {
        let mut more = Vec::new();
        for offset in 0..raft.committed().0 {
            let index = Index(offset + 1);
            let known = usize::try_from(offset).unwrap_or(usize::MAX);
            let term = raft.term_at(index).unwrap_or_default();
            match self.committed.get(known).map(|entry| entry.term) {
                None => more.push(Committed { term, in_term: raft.term() }),
                Some(first) if first == term => {}
                Some(first) => {
                    return Err(format!(
                        "committed entries are the same on all nodes: entry {index} was committed \
                         with term {first} and with term {term}"
                    ));
                }
            }
        }
        Ok(more)
    }

    /// Leader completeness: a leader has every entry committed in or before its term.
    fn check_leader_completeness(&self, members: &Members) -> Result<(), Invariant> {
        for raft in members.iter().map(|member| &member.raft).filter(|raft| raft.is_leader()) {
            for (index, Committed { term, in_term }) in (1..).map(Index).zip(&self.committed) {
                if *in_term <= raft.term() && raft.term_at(index) != Some(*term) {
                    return Err(format!(
                        "a leader has every committed entry: the leader of term {} lacks entry \
                         {index}, committed in term {in_term}",
                        raft.term()
                    ));
                }
            }
        }
        Ok(())
    }

    /// Checks that every committed entry is durable on a majority.
    fn check_durability(&self, members: &Members) -> Result<(), Invariant> {
        for (index, Committed { term, .. }) in (1..).map(Index).zip(&self.committed) {
            let holds =
                |member: &&std::sync::Arc<Member>| member.disk.term_at(index) == Some(*term);
            if members.iter().filter(holds).count() <= NODES / 2 {
                return Err(format!(
                    "committed entries are durable on a majority: entry {index} is not"
                ));
            }
        }
        Ok(())
    }
}

/// Log matching: logs that share an entry share all earlier entries.
fn check_log_matching(members: &Members, node: Node) -> Result<(), Invariant> {
    let mine = &members[usize::from(node)].raft;
    for theirs in members.iter().map(|member| &member.raft).filter(|raft| raft.id() != mine.id()) {
        // From the end: once the logs agree at one index, they must agree at all earlier ones.
        let mut shared = false;
        for index in (1..=mine.last().index.min(theirs.last().index).0).rev().map(Index) {
            let same = mine.term_at(index) == theirs.term_at(index);
            if shared && !same {
                return Err(format!(
                    "logs that share an entry share all earlier entries: they differ at index \
                     {index}"
                ));
            }
            shared |= same;
        }
    }
    Ok(())
}
