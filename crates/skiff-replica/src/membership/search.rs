//! Asks the voters for their progress until the choice of a successor is clear.
//!
//! Periodic reports would be too old: a burst of commands can give a voter minutes of work within
//! milliseconds. The leader keeps serving during a search.

use std::{collections::BTreeMap, mem};

use skiff_core::{Index, Instant, NodeId, Raft};
use skiff_transport::Body;

use super::successor::{self, Candidate, Reason};
use crate::{apply::Member, context::Context, local::Local};

/// How long a leader waits for a better voter, in heartbeat intervals.
const WAIT_HEARTBEATS: u64 = 2;

/// A distant voter first learns the commit index, and is then asked. That takes this many round trips.
const REPORT_ROUND_TRIPS: u64 = 2;

/// The first polls are a heartbeat interval divided by this apart. The gap doubles up to a whole one.
const POLL_DIVISOR: u64 = 8;

/// A voter must stay ahead of a stuck leader for the time that it needed to get there, divided by
/// this. Of equally slow nodes, one always finishes first.
const MARGIN_DIVISOR: u64 = 8;

#[derive(Debug)]
pub(super) struct Search {
    reason: Reason,
    began_at: Instant,
    poll_at: Instant,
    /// Since when every period has had a voter that qualifies.
    found_at: Option<Instant>,
    period: Period,
}

/// Reports expire with their period, which lasts for `max_election_timeout`, or for twice the
/// time that a distant voter's report takes.
#[derive(Debug)]
struct Period {
    began_at: Instant,
    /// The time that the report of the most distant voter takes.
    report_time: u64,
    /// A voter is current once it has applied this entry.
    target: Index,
    applied: BTreeMap<NodeId, Index>,
    has_found: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Choice {
    Pending,
    /// No voter qualifies so far.
    Nobody,
    Voter(NodeId),
}

impl Search {
    /// Continues the `previous` search if it had the same kind of reason.
    pub(super) fn resume(
        previous: Option<Self>,
        reason: Reason,
        raft: &Raft,
        now: Instant,
    ) -> Self {
        match previous {
            Some(it) if mem::discriminant(&it.reason) == mem::discriminant(&reason) => {
                Self { reason, ..it }
            }
            _ => Self {
                reason,
                began_at: now,
                poll_at: now,
                found_at: None,
                period: Period::new(raft, now),
            },
        }
    }

    pub(super) const fn reason(&self) -> Reason {
        self.reason
    }

    pub(super) const fn deadline(&self) -> Instant {
        self.poll_at
    }

    /// Whether a voter has qualified in this period or the previous one.
    pub(super) const fn has_recent_voter(&self) -> bool {
        self.found_at.is_some()
    }

    pub(super) fn record(&mut self, from: NodeId, applied: Index) {
        self.period.applied.insert(from, applied);
    }

    /// Sends the requests that are due.
    pub(super) fn poll(&mut self, candidates: &[Candidate], member: &Member, cx: &mut Context) {
        let now = cx.local.now;
        let heartbeat = cx.local.settings.core.heartbeat_interval;
        if now < self.poll_at {
            return;
        }
        let length = cx.local.timeouts.election.max(2 * self.period.report_time);
        if now.since(self.period.began_at) >= length {
            self.found_at = self.found_at.filter(|_| self.period.has_found);
            self.period = Period::new(&member.raft, now);
        }
        let gap = now.since(self.began_at).clamp(heartbeat.div_ceil(POLL_DIVISOR), heartbeat);
        self.poll_at = now.after(gap);
        for voter in candidates {
            let request = Body::Progress { applied: member.applied(), is_reply: false };
            cx.peers.send_to(voter.id, request, &mut cx.local);
        }
    }

    /// Adds the reports to the candidates, and applies the rule.
    ///
    /// The choice is made once no outstanding report could improve it, or after a short wait, so
    /// that one slow voter cannot delay the transfer.
    pub(super) fn choose(&mut self, candidates: &mut [Candidate], local: &Local) -> Choice {
        let now = local.now;
        let period = &mut self.period;
        for one in &mut *candidates {
            one.applied = period.applied.get(&one.id).copied();
            one.is_current = one.applied >= Some(period.target);
        }
        let wait = local.settings.core.heartbeat_interval.saturating_mul(WAIT_HEARTBEATS);
        let wait = wait.min(local.timeouts.election / 2).max(period.report_time);
        let has_waited = now.since(period.began_at) >= wait;
        let Some(best) = successor::choose(candidates, self.reason) else {
            return if has_waited || candidates.is_empty() {
                Choice::Nobody
            } else {
                Choice::Pending
            };
        };
        period.has_found = true;
        let found_at = *self.found_at.get_or_insert(now);
        let margin = match (self.reason, local.settings.stall_timeout) {
            (Reason::Stuck { .. }, Some(timeout)) => {
                timeout.min(found_at.since(self.began_at) / MARGIN_DIVISOR)
            }
            _ => 0,
        };
        let is_clear = has_waited || successor::is_final(best, candidates);
        if is_clear && now.since(found_at) >= margin {
            Choice::Voter(best.id)
        } else {
            Choice::Pending
        }
    }
}

impl Period {
    fn new(raft: &Raft, began_at: Instant) -> Self {
        // A new leader's commit index may be far behind its predecessor's.
        let is_known = raft.term_at(raft.committed()) == Some(raft.term());
        let target = if is_known { raft.committed() } else { raft.last().index };
        let report_time = REPORT_ROUND_TRIPS * raft.round_trip();
        Self { began_at, report_time, target, applied: BTreeMap::new(), has_found: false }
    }
}
