//! The log time, which a leader stamps on its entries.
//!
//! Each member counts on from the time of its last entry while it runs and knows a leader. Members
//! with the same last entry share their counts, and a new leader continues from its own. So the log
//! time never goes back, never runs ahead of real time, and stands still during an outage.
//!
//! Log time also passes while the cluster is idle and no timer is set. A new leader loses such idle
//! time only if that leader and all nodes that voted for it were down or cut off during that time.

use skiff_core::{self as core, Instant, LogTime, Payload, Position, Term, Token};
use skiff_transport::Body;

use super::Member;
use crate::{
    context::Context,
    local::{Local, MILLISECOND},
    types::LinkId,
};

/// The log time that a change of leader may lose. Less is neither shared nor recorded.
pub(super) const NEGLIGIBLE: u64 = 500 * MILLISECOND;

#[derive(Debug)]
pub(super) struct Clock {
    /// The time of the last entry or snapshot submitted to the state machine, if known.
    state_time: Option<LogTime>,
    /// The last term that this node led, and the local time of its election.
    term: Term,
    elected_at: Instant,
    /// The last entry and the log time at the previous reading.
    last: Position,
    time: LogTime,
    /// The previous reading, if a leader was known then.
    led_at: Option<Instant>,
    /// The last contact with the leader at that reading; unlimited on the leader itself.
    contact: Instant,
}

impl Clock {
    pub(super) const fn new(state_time: Option<LogTime>, now: Instant) -> Self {
        Self {
            state_time,
            term: Term(0),
            elected_at: now,
            last: Position::ZERO,
            time: LogTime::ZERO,
            led_at: None,
            contact: now,
        }
    }

    pub(super) const fn set_state_time(&mut self, time: LogTime) {
        self.state_time = Some(time);
    }
}

impl Member {
    /// Advances the log time, and gives it to the core for its own entries. Called after every step.
    #[inline]
    pub(crate) fn log_time(&mut self, local: &Local) -> LogTime {
        let clock = &mut self.clock;
        let raft = &mut self.raft;
        if raft.is_leader() && clock.term != raft.term() {
            // The node has just been elected. It starts from its last entry's time, not from that
            // of its state, because unapplied entries may be much later.
            clock.term = raft.term();
            clock.elected_at = local.now;
            clock.time = raft.last_time();
        } else if !raft.is_leader() && clock.last != raft.last() {
            // Even if that is earlier: time that the leader has lost would expire its leases early.
            clock.time = raft.last_time();
        } else if let Some(at) = clock.led_at {
            // Even an idle sole voter steps at each heartbeat, so a longer gap was a pause.
            let gap = local.now.since(at).min(local.timeouts.election);
            // A follower with a long election timeout would otherwise count an outage.
            let silence = NEGLIGIBLE.max(local.settings.core.heartbeat_interval.saturating_mul(2));
            let gap = gap.min(clock.contact.after(silence).since(at));
            clock.time = LogTime(clock.time.0.saturating_add(gap));
        }
        clock.last = raft.last();
        clock.led_at = raft.leader().map(|_| local.now);
        clock.contact = if raft.is_leader() {
            Instant(u64::MAX)
        } else {
            raft.leader_contact().unwrap_or_else(|| clock.contact.min(local.now))
        };
        raft.set_log_time(clock.time);
        clock.time
    }

    /// Counts the time since the last step in full, because the group was asleep under a leader.
    pub(crate) const fn count_sleep(&mut self, local: &Local) {
        if let Some(at) = &mut self.clock.led_at {
            self.clock.time.0 = self.clock.time.0.saturating_add(local.now.since(*at));
            *at = local.now;
        }
    }

    /// The message that gives a peer the time since the last entry, unless that is negligible.
    pub(crate) fn share_time(&mut self, link: LinkId, cx: &Context) -> Option<Body> {
        let peer = cx.links().peer(link)?;
        let time = self.log_time(&cx.local);
        let idle = time.0.saturating_sub(self.raft.last_time().0);
        (peer.is_member() && idle > NEGLIGIBLE)
            .then(|| Body::Clock { last: self.raft.last(), time })
    }

    /// Adopts a peer's count. One from another entry could run ahead of the time since this one.
    pub(crate) fn time_shared(&mut self, last: Position, time: LogTime, local: &Local) {
        if last == self.raft.last() && !self.raft.is_leader() {
            self.clock.time = self.log_time(local).max(time);
        }
    }

    pub(crate) fn leads_since(&self, now: Instant) -> Instant {
        if self.clock.term == self.raft.term() { self.clock.elected_at } else { now }
    }

    /// The time of the last entry submitted to the state machine, if known.
    pub(crate) fn state_time(&self) -> Option<LogTime> {
        let is_last = self.raft.last().index == self.submitted;
        self.clock.state_time.or_else(|| is_last.then(|| self.raft.last_time()))
    }

    /// Whether a committed entry, which every later leader has, is at most `lag` older than `time`.
    pub(crate) fn is_time_committed(&self, time: LogTime, lag: u64) -> bool {
        let is_near = |latest: LogTime| time.0.saturating_sub(latest.0) <= lag;
        self.raft.term_at(self.raft.committed()) == Some(self.raft.term())
            && self.state_time().is_some_and(is_near)
    }

    /// Appends an entry with the current log time. `None` if the core rejects it, which the core
    /// then reports under `token`.
    pub(crate) fn append(
        &mut self,
        token: Token,
        payload: Payload,
        local: &Local,
    ) -> Option<Position> {
        let before = self.raft.last();
        let time = self.log_time(local);
        self.raft.step(local.now, core::Input::Propose { token, payload, time });
        Some(self.raft.last()).filter(|last| *last != before)
    }
}
