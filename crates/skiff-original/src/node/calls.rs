//! Passes the calls of peers to the core, and rejects those of a separate or diverged cluster.

use skiff_core::{
    Append, Entry as CoreEntry, Index, Input as CoreInput, Message, NodeId, Position, Round, Term,
};

use super::{NamedNode, Node, id_of};
use crate::{
    incoming::{CallKind, PendingCall, error_reply},
    input::core_entry,
    lone::LoneTerm,
    message::{AppendEntries, RequestVote},
    output::{Event, Output, Unanswered},
};

impl Node {
    /// The caller's ID and name: the name in the call, or else that of the connection's peer.
    fn caller(&self, peer: usize, name: Option<String>) -> (NodeId, String) {
        let name = name.or_else(|| self.outgoing.get(peer).map(|calls| calls.name.clone()));
        let name = name.unwrap_or_default();
        (id_of(&name), name)
    }

    /// Records an incoming call until the core replies to it.
    fn record_call(&mut self, call: u64, from: NodeId, term: Term, kind: CallKind) {
        // By this deadline, a caller with the same settings has stopped waiting for the reply.
        let deadline = self.now.after(self.settings.max_election_timeout.max(2_000_000_000));
        self.outputs.extend(self.incoming.insert(PendingCall { call, from, term, kind, deadline }));
    }

    /// Passes a `RequestVote` to the core.
    pub(super) fn on_request_vote(&mut self, peer: usize, call: u64, request: RequestVote) {
        let (from, name) = self.caller(peer, request.candidate_id);
        if from == self.raft.id() {
            return self.outputs.push_back(error_reply(call, Unanswered::SameId));
        }
        if self.is_separate(from, &request.lone_terms) {
            return self.reject_separate(call, from, name);
        }
        let term = Term(request.term.unwrap_or_default());
        let last = match request.last_log_index {
            None | Some(0) => Position::ZERO,
            Some(index) => Position::new(request.last_log_term.unwrap_or_default(), index),
        };
        self.record_call(call, from, term, CallKind::Vote);
        let message = Message::Vote { last, transfer: false };
        self.step_core(CoreInput::Message { from, term, message });
        // The vote is saved by name, which the core does not know.
        if self.raft.status().vote == Some(from) {
            self.voted_for = Some(NamedNode { id: from, name });
        }
    }

    /// Validates an `AppendEntries` call, and passes it to the core.
    pub(super) fn on_append_entries(&mut self, peer: usize, call: u64, request: AppendEntries) {
        let (from, name) = self.caller(peer, request.leader_id);
        if from == self.raft.id() {
            return self.outputs.push_back(error_reply(call, Unanswered::SameId));
        }
        if self.is_separate(from, &request.lone_terms) {
            return self.reject_separate(call, from, name);
        }
        let term = Term(request.term.unwrap_or_default());
        let prev = match request.prev_log_index.map(Index) {
            None | Some(Index::ZERO) => Position::ZERO,
            Some(index) => {
                // If the call has no previous term, the logs are assumed to match at that index, as
                // in the 2014 library.
                let prev_term = request.prev_log_term.map(Term);
                let term = prev_term.or_else(|| self.raft.term_at(index)).unwrap_or_default();
                Position { term, index }
            }
        };
        let entries: Vec<CoreEntry> = (prev.index.0.saturating_add(1)..)
            .zip(request.entries)
            .map(|(index, entry)| core_entry(Index(index), entry, term))
            .collect();
        // Terms never decrease along a log, and no entry is newer than its leader.
        let terms =
            [prev.term].into_iter().chain(entries.iter().map(|entry| entry.term)).chain([term]);
        if !terms.is_sorted() {
            return self.outputs.push_back(error_reply(call, Unanswered::Disordered));
        }
        // Nodes that were elected alone can meet as leaders of one term. Their logs can be merged
        // only if at most one of them has entries of that term.
        if self.raft.is_leader() && self.raft.term() == term && self.elected_alone == Some(term) {
            let has_entries = self.raft.last().term == term;
            let caller_has_entries = entries.last().map_or(prev.term, |last| last.term) == term;
            if has_entries && caller_has_entries {
                return self.reject_separate(call, from, name);
            }
            if !has_entries {
                self.raft.resign(self.now);
            }
            // A follower keeps its first leader of a term, so that must be the one with entries.
            if !caller_has_entries {
                return self.outputs.push_back(error_reply(call, Unanswered::SecondLeader));
            }
        }
        // A deposed leader may legitimately have conflicting entries. That leader gets the usual
        // rejection, whose newer term makes it step down.
        if term >= self.raft.term()
            && let Some(index) = self.conflict(prev, &entries)
        {
            let own_term = self.raft.term_at(index).unwrap_or_default();
            if self.lone_terms.get(own_term).is_some() {
                return self.reject_separate(call, from, name);
            }
            self.outputs.push_back(Output::Event(Event::Conflict { leader: name, index: index.0 }));
            return self.outputs.push_back(error_reply(call, Unanswered::Conflict));
        }
        // The protocol has no sequence numbers or rounds. A new round for each call makes the core
        // reply even to a heartbeat.
        self.appends += 1;
        let seq = self.appends;
        let round = Round(self.appends);
        let end = entries.last().map_or(prev.index, |last| last.index);
        let commit = Index(request.leader_commit.unwrap_or_default());
        self.record_call(call, from, term, CallKind::Append { seq, end });
        let append = Append { seq, round, prev, entries, commit };
        self.step_core(CoreInput::Message { from, term, message: Message::Append(append) });
        if self.raft.leader() == Some(from) && self.raft.term() == term {
            self.lone_terms.adopt(request.lone_terms, &self.raft);
            self.leader = Some(NamedNode { id: from, name });
            self.outputs.push_back(Output::Event(Event::TimerReset));
        }
    }

    /// The first index at which an Append conflicts with a committed entry. The core would stop
    /// with a fatal error, but the log of a peer that runs the 2014 library may have diverged.
    fn conflict(&self, prev: Position, entries: &[CoreEntry]) -> Option<Index> {
        let committed = self.raft.committed().max(self.lone_terms.committed());
        let conflicts = |position: &Position| {
            let local_term = self.raft.term_at(position.index);
            position.index <= committed && local_term.is_some_and(|term| term != position.term)
        };
        let positions = [prev].into_iter().chain(entries.iter().map(CoreEntry::position));
        positions
            .take_while(|position| position.index <= committed)
            .find(conflicts)
            .map(|position| position.index)
    }

    /// Rejects this call and all later ones of a peer that belongs to a separate cluster. The node
    /// keeps calling that peer, which learns of the separation in the same way.
    fn reject_separate(&mut self, call: u64, from: NodeId, peer: String) {
        if self.separate.insert(from) {
            self.outputs.push_back(Output::Event(Event::Separate { peer }));
        }
        self.outputs.push_back(error_reply(call, Unanswered::Separate));
    }

    fn is_separate(&self, from: NodeId, lone_terms: &[LoneTerm]) -> bool {
        self.separate.contains(&from) || self.lone_terms.contradict(lone_terms, &self.raft)
    }
}
