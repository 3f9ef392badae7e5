//! Invariants of a single state ([`check`]) and of a step ([`PreviousState`]).

use crate::{
    progress::PeerState,
    raft::Raft,
    role::{Role, leader::Leader},
    types::{HardState, Index, NodeId, Position},
};

type Checked = Result<(), &'static str>;

fn must(holds: bool, invariant: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(invariant) }
}

pub(crate) fn check(raft: &Raft) -> Checked {
    let local = &raft.local;
    let log = &local.log;
    let apply = &local.apply;
    let hard = local.hard;
    let last = log.last;
    must(log.base.index <= log.committed, "only committed entries are compacted")?;
    must(log.base.index <= local.snapshot.index, "a snapshot covers all compacted entries")?;
    must(
        apply.restore.is_some() || log.base.index <= apply.applied,
        "only applied entries are compacted",
    )?;
    must(log.committed <= last.index, "the commit index is within the log")?;
    must(log.durable <= last.index, "the durable index is within the log")?;
    must(log.stored <= last.index, "the last index sent to the store is within the log")?;
    must(log.durable <= log.stored, "durable entries were sent to the store")?;
    must(
        log.outstanding.is_none_or(|write| write.last <= last.index),
        "the outstanding write ends within the log",
    )?;
    must(last.term <= hard.term, "no entry's term exceeds the current term")?;
    must(apply.applied <= apply.dispatched, "only dispatched entries are applied")?;
    must(apply.dispatched <= log.committed, "only committed entries are applied")?;
    must(local.disk.durable.term <= hard.term, "the durable term is at most the current term")?;
    must(log.cached_from() <= last.index.next(), "the cache ends where the log ends")?;
    if !raft.is_leader() && local.is_disk_reported_stuck() {
        let mut waiting = apply.proposals.iter().filter(|proposal| proposal.index > log.durable);
        must(
            !waiting.any(|proposal| proposal.is_session || local.disk.refusals > 0),
            "a deposed leader keeps no command waiting for a full disk, nor a session for a stuck one",
        )?;
    }
    match &raft.role {
        Role::Leader(leader) => check_leader(raft, leader),
        Role::Candidate(_) => must(hard.vote == Some(local.id()), "a candidate votes for itself"),
        Role::Follower(follower) => {
            must(follower.verified <= last.index, "a follower's matched prefix is within its log")
        }
        Role::PreCandidate(_) => Ok(()),
    }
}

fn check_leader(raft: &Raft, leader: &Leader) -> Checked {
    let local = &raft.local;
    let last = local.log.last.index;
    must(local.hard.vote == Some(local.id()), "a leader voted for itself")?;
    must(local.is_vote_durable(), "a leader's own vote is durable")?;
    must(local.election_deadline.is_none(), "a leader has no election timer")?;
    for progress in leader.peers.values() {
        must(progress.matched <= last, "a match index is within the leader's log")?;
        must(progress.next <= last.next(), "a next index is at most the last index + 1")?;
        must(
            progress.reverted
                || progress.state == PeerState::NeedsSnapshot
                || progress.next > progress.matched,
            "a peer's next index is above its match index",
        )?;
        must(
            progress.inflights.queue.len() <= local.config.window_messages,
            "in-flight messages fit the flow-control window",
        )?;
        // The last Append may exceed the window.
        let before_newest = progress.inflights.queue.iter().rev().skip(1);
        must(
            before_newest.map(|one| one.bytes).sum::<usize>() < local.config.window_bytes,
            "in-flight bytes fit the flow-control window",
        )?;
        must(
            progress.round_acked <= progress.round_sent,
            "a heartbeat round is acknowledged only after it is sent",
        )?;
    }
    check_changes(raft)
}

/// A leader makes one change at a time, and only after a commit in its own term (4.1).
fn check_changes(raft: &Raft) -> Checked {
    let local = &raft.local;
    let log = &local.log;
    let committed = local.log.committed;
    let pending = local.members.later.iter().rev().take_while(|(index, _)| *index > committed);
    let own = |index: &Index| log.term_at(*index) == Some(local.hard.term);
    let (count, any_own) =
        pending.fold((0, false), |(count, any), (index, _)| (count + 1, any || own(index)));
    must(!any_own || count == 1, "at most one membership change is uncommitted")?;
    must(!any_own || own(&committed), "a membership change follows a commit in its term")
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct PreviousState {
    hard: HardState,
    snapshot: Index,
    base: Index,
    committed: Index,
    applied: Index,
    dispatched: Index,
    last: Position,
    committed_at: Option<Position>,
    leads: bool,
    me: NodeId,
}

impl PreviousState {
    pub(crate) fn of(raft: &Raft) -> Self {
        let local = &raft.local;
        Self {
            hard: local.hard,
            snapshot: local.snapshot.index,
            base: local.log.base.index,
            committed: local.log.committed,
            applied: local.apply.applied,
            dispatched: local.apply.dispatched,
            last: local.log.last,
            committed_at: local.log.position_at(local.log.committed),
            leads: raft.is_leader(),
            me: local.id(),
        }
    }

    /// Checks the step from this state to `raft`, and then `raft` itself.
    pub(crate) fn check(&self, raft: &Raft) -> Checked {
        let local = &raft.local;
        let hard = local.hard;
        must(hard.term >= self.hard.term, "the term never decreases")?;
        must(
            hard.term > self.hard.term || self.hard.vote.is_none() || hard.vote == self.hard.vote,
            "a node votes at most once per term",
        )?;
        must(local.snapshot.index >= self.snapshot, "the snapshot index never decreases")?;
        must(local.log.base.index >= self.base, "the log's base index never decreases")?;
        must(local.log.committed >= self.committed, "the commit index never decreases")?;
        must(local.apply.applied >= self.applied, "the applied index never decreases")?;
        must(local.apply.dispatched >= self.dispatched, "no entry is applied twice")?;
        must(
            self.committed_at.is_none()
                || self.committed < local.log.base.index
                || local.log.position_at(self.committed) == self.committed_at,
            "a committed entry is never replaced",
        )?;
        let still_leads = self.leads && raft.is_leader() && hard.term == self.hard.term;
        must(
            !still_leads || local.log.position_at(self.last.index) == Some(self.last),
            "a leader only appends to its log",
        )?;
        must(
            self.leads || !raft.is_leader() || hard.vote == Some(self.me),
            "a new leader voted for itself",
        )?;
        check(raft)
    }
}
