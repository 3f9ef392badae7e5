//! Checks the safety invariants across all nodes and the whole run. The checker sees each output as
//! it leaves its node.

use std::collections::BTreeMap;

use skiff_core::{
    Append, AppendOutcome, AppendReply, Entry, Index, Input, Message, NodeId, Output, Position,
    Term, Token,
};

use super::{Cluster, Store};

#[derive(Debug, Default)]
pub struct Checker {
    /// The leader of each term.
    pub leaders: BTreeMap<Term, NodeId>,
    /// The candidate that each node voted for in each term.
    votes: BTreeMap<(NodeId, Term), NodeId>,
    /// Every entry that any node has applied, and that is therefore committed.
    pub applied: BTreeMap<Index, Entry>,
    /// The entry terms that each term's leader has sent, by leader term and index.
    logs: BTreeMap<(Term, Index), Term>,
    /// The log index of each acknowledged command.
    pub acknowledged: BTreeMap<Token, Index>,
    /// For each read, the highest commit index of any node when the read was requested.
    floors: BTreeMap<Token, Index>,
}

impl Checker {
    /// Records a read request, which must see every entry that is committed on any node by now.
    pub fn asked(&mut self, cluster: &Cluster, input: &Input) {
        if let Input::Read { token } = input {
            let up = cluster.members.values().filter_map(|member| member.raft.as_ref());
            let floor = up.map(|raft| raft.committed()).max().unwrap_or_default();
            self.floors.insert(*token, floor);
        }
    }

    /// Checks a node that has no more outputs for now.
    pub fn settled(&mut self, cluster: &Cluster, id: NodeId) {
        let member = &cluster.members[&id];
        let Some(raft) = member.raft.as_ref().filter(|raft| raft.is_leader()) else { return };
        let first = *self.leaders.entry(raft.term()).or_insert_with(|| {
            for entry in self.applied.values() {
                has_committed(&member.store, raft.durable(), raft.last(), entry);
            }
            id
        });
        assert_eq!(first, id, "two leaders in term {}", raft.term());
    }

    /// Checks an output of a node before it is performed.
    pub fn put_out(&mut self, cluster: &Cluster, node: NodeId, output: &Output) {
        match output {
            Output::Apply(apply) => {
                for entry in &apply.entries {
                    let first = self.applied.entry(entry.index).or_insert_with(|| entry.clone());
                    assert_eq!(first, entry, "one entry at {}", entry.index);
                }
                self.acknowledged
                    .extend(apply.tokens.iter().map(|(index, token)| (*token, *index)));
            }
            Output::ReadReady { token, index } => {
                assert!(*index >= self.floors[token], "read {token} missed a commit");
            }
            Output::Send { to, term, message } => {
                self.check_sent(cluster, node, *to, *term, message);
            }
            _ => {}
        }
    }

    /// Checks a message as it is sent: the state that it promises or reports must be durable.
    fn check_sent(
        &mut self,
        cluster: &Cluster,
        from: NodeId,
        to: NodeId,
        term: Term,
        message: &Message,
    ) {
        let store = &cluster.members[&from].store;
        assert!(store.hard.term >= term, "{from} spoke in a term that is not durable");
        match message {
            Message::VoteReply { granted: true } => self.voted(store, from, term, to),
            Message::Vote { .. } => self.voted(store, from, term, from),
            Message::Append(append) => self.appended(term, append),
            Message::AppendReply(AppendReply {
                outcome: AppendOutcome::Matched(index), ..
            }) => {
                self.matched(cluster, store, term, *index, to);
            }
            _ => {}
        }
    }

    fn voted(&mut self, store: &Store, voter: NodeId, term: Term, candidate: NodeId) {
        let vote = *self.votes.entry((voter, term)).or_insert(candidate);
        assert_eq!(vote, candidate, "{voter} voted twice in term {term}");
        let durable = store.hard.term > term || store.hard.vote == Some(candidate);
        assert!(durable, "{voter} voted before that was durable");
    }

    /// A leader's log only grows, so the entry that it sent for an index is fixed for its term.
    fn appended(&mut self, term: Term, append: &Append) {
        let sent = append.entries.iter().map(Entry::position).chain([append.prev]);
        for Position { term: of, index } in sent.filter(|position| *position != Position::ZERO) {
            let first = *self.logs.entry((term, index)).or_insert(of);
            assert_eq!(first, of, "the leader of term {term} changed its entry {index}");
        }
    }

    /// Asserts that the acknowledged entries are durable and equal to the leader's.
    fn matched(&self, cluster: &Cluster, store: &Store, term: Term, index: Index, leader: NodeId) {
        assert!(index <= store.last().index, "acknowledged {index} before it was durable");
        for ((_, at), of) in self.logs.range((term, Index::ZERO)..=(term, index)) {
            let held = store.get(*at).map(|entry| entry.term);
            assert!(held == Some(*of) || *at <= store.base.index, "acknowledged another's {at}");
        }
        let other = &cluster.members[&leader];
        if let Some(raft) = other.raft.as_ref().filter(|r| r.is_leader() && r.term() == term) {
            let both = index.min(raft.durable()).0;
            (1..=both).map(Index).for_each(|at| assert_eq!(store.get(at), other.store.get(at)));
        }
    }
}

/// Leader completeness: a new leader has every committed entry.
fn has_committed(store: &Store, durable: Index, last: Position, entry: &Entry) {
    assert!(entry.index <= last.index, "a leader without the committed {}", entry.index);
    if entry.index <= durable {
        assert_eq!(store.get(entry.index), Some(entry), "a leader with another committed entry");
    }
}
