//! Tells a leader whether its voters store entries, and whether it commits them.
//!
//! Raft's heartbeats prove only that a follower responds. A follower whose disk hangs, or whose
//! network drops large packets, answers them while it stores nothing. The leader then keeps its
//! quorum and serves reads, although the cluster tolerates fewer failures than it seems to, or
//! commits nothing.
//!
//! So the leader notes the end of its log once per hello interval. An entry is *due* once its note
//! is older than the progress timeout, and a voter *keeps up* while it has every due entry. The
//! results only describe the cluster's health; no decision of the protocol depends on them.

use std::collections::VecDeque;

use skiff_core::{Index, Instant, Raft, Term};

use crate::local::Local;

#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The term of the notes. A new leader needs time to learn what its followers have.
    term: Term,
    /// The last entry that every voter should have stored by now.
    due: Index,
    /// The ends of the log that are not due yet, oldest first.
    recent: VecDeque<Note>,
    /// The commit index, and since when later entries have been waiting at it.
    stall: Option<Note>,
}

#[derive(Clone, Copy, Debug)]
struct Note {
    index: Index,
    at: Instant,
}

impl Progress {
    /// Notes the leader's indexes. Called once per hello interval.
    pub(crate) fn observe(&mut self, raft: &Raft, local: &Local) {
        if !self.applies_to(raft) {
            *self = Self { term: raft.term(), ..Self::default() };
        }
        if !raft.is_leader() {
            return;
        }
        let now = local.now;
        let is_due = |note: &&Note| now.since(note.at) >= local.timeouts.progress;
        while let Some(note) = self.recent.front().filter(is_due) {
            self.due = note.index;
            self.recent.pop_front();
        }
        let last = raft.last();
        if last.index > self.recent.back().map_or(self.due, |note| note.index) {
            self.recent.push_back(Note { index: last.index, at: now });
        }
        // A leader cannot commit the entries of earlier terms until it has appended one of its own.
        let committed = raft.committed();
        if committed == last.index || last.term != raft.term() {
            self.stall = None;
        } else if self.stall.is_none_or(|stall| stall.index != committed) {
            self.stall = Some(Note { index: committed, at: now });
        }
    }

    /// Whether a voter that has `stored` the leader's log up to this index keeps up.
    pub(crate) fn keeps_up(&self, stored: Index, raft: &Raft) -> bool {
        !self.applies_to(raft) || stored >= self.due
    }

    /// How long this leader has committed nothing although entries wait, once that exceeds the
    /// progress timeout. An overloaded leader commits late, but is not stalled.
    pub(crate) fn commit_stalled_for(&self, raft: &Raft, local: &Local) -> Option<u64> {
        let stall =
            self.stall.filter(|it| self.applies_to(raft) && it.index == raft.committed())?;
        Some(local.now.since(stall.at)).filter(|waited| *waited >= local.timeouts.progress)
    }

    fn applies_to(&self, raft: &Raft) -> bool {
        raft.is_leader() && raft.term() == self.term
    }
}
