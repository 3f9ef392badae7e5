//! The log time, which a leader stamps on its entries.
//!
//! A leader's no-op has the time of the previous entry, plus the time for which that node has known a
//! leader since it received the entry. From there the log time follows the leader's clock. So it
//! never goes back, never runs ahead of real time, and stands still while there is no leader.

use skiff_core::{self as core, Instant, LogTime, Payload, Position, Term, Token};

use super::Member;
use crate::local::Local;

#[derive(Debug)]
pub(super) struct Clock {
    /// The time of the last entry or snapshot submitted to the state machine, if known.
    state_time: Option<LogTime>,
    /// The last term that this node led, with the log time and local time of its election.
    term: Term,
    base: LogTime,
    elected_at: Instant,
    /// The last entry, and the nanoseconds spent under a leader since it arrived.
    last: Position,
    idle: u64,
    /// The previous step, if a leader was known then.
    led_at: Option<Instant>,
}

impl Clock {
    pub(super) const fn new(state_time: Option<LogTime>, now: Instant) -> Self {
        Self {
            state_time,
            term: Term(0),
            base: LogTime::ZERO,
            elected_at: now,
            last: Position::ZERO,
            idle: 0,
            led_at: None,
        }
    }

    pub(super) const fn set_state_time(&mut self, time: LogTime) {
        self.state_time = Some(time);
    }
}

impl Member {
    /// Gives the core the log time for its own entries. Called after every step.
    #[inline]
    pub(crate) fn update_log_time(&mut self, local: &Local) {
        let (clock, last) = (&mut self.clock, self.raft.last());
        if clock.last != last {
            (clock.last, clock.idle) = (last, 0);
        } else if let Some(at) = clock.led_at {
            // After a longer gap this node was paused, and the leader may have been gone.
            clock.idle += local.now.since(at).min(local.timeouts.election);
        }
        clock.led_at = self.raft.leader().map(|_| local.now);
        let time = match self.raft.is_leader() {
            true => self.log_time(local.now),
            false => LogTime(self.raft.last_time().0.saturating_add(self.clock.idle)),
        };
        self.raft.set_log_time(time);
    }

    /// Starts the clock of a new leader. A request can reach the core before the election's event
    /// is polled, so this may be called more than once.
    pub(crate) fn elected(&mut self, now: Instant) {
        if self.clock.term != self.raft.term() {
            // Not the time of the state: unapplied entries may be much later.
            let (term, base) = (self.raft.term(), self.raft.last_time());
            self.clock = Clock { term, base, elected_at: now, ..self.clock };
        }
    }

    pub(crate) fn leads_since(&self, now: Instant) -> Instant {
        if self.clock.term == self.raft.term() { self.clock.elected_at } else { now }
    }

    /// The log time on this leader.
    pub(crate) fn log_time(&mut self, now: Instant) -> LogTime {
        self.elected(now);
        LogTime(self.clock.base.0.saturating_add(now.since(self.clock.elected_at)))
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
        let (before, time) = (self.raft.last(), self.log_time(local.now));
        self.raft.step(local.now, core::Input::Propose { token, payload, time });
        Some(self.raft.last()).filter(|last| *last != before)
    }
}
