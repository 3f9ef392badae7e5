//! Decides when an idle group stops its election, heartbeat and hello timers.
//!
//! Sleep proves nothing, so a fault here can cost availability but not data.

use skiff_core::{Instant, Position, Raft, Round, Term};

use crate::{
    context::Context,
    local::{Local, SECOND},
};

/// A leader sleeps once its members have acknowledged this many heartbeats without other work.
const IDLE_ROUNDS: u64 = 2;
/// A replica wakes by itself after one to two times this long.
const DURATION: u64 = 600 * SECOND;
/// An unfit one wakes after this many times `max_election_timeout`, to report its recovery.
const UNFIT_TIMEOUTS: u64 = 20;

/// The point in a leader's term at which a group is idle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Point {
    pub(crate) term: Term,
    pub(crate) round: Round,
    pub(crate) last: Position,
}

impl Point {
    pub(crate) fn of(raft: &Raft) -> Self {
        Self { term: raft.term(), round: raft.round(), last: raft.last() }
    }

    fn has_same_log(self, other: Self) -> bool {
        (self.term, self.last) == (other.term, other.last)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Sleep {
    /// Present while the replica sleeps.
    until: Option<Instant>,
    /// Where it last fell asleep.
    point: Point,
    /// On a leader that is awake: where its work ended.
    idle_since: Option<Point>,
    /// The application needs this leader to notice a lost quorum promptly.
    pub(crate) is_prevented: bool,
}

impl Sleep {
    pub(crate) const fn until(&self) -> Option<Instant> {
        self.until
    }

    pub(crate) fn begin(&mut self, point: Point, is_fit: bool, local: &Local) {
        let unfit = local.timeouts.election.saturating_mul(UNFIT_TIMEOUTS);
        let least = if is_fit { DURATION } else { unfit };
        self.until = Some(local.now.after(least).after(local.settings.nonce % least));
        self.point = point;
        self.idle_since = None;
    }

    pub(crate) fn end_by(&mut self, latest: Option<Instant>) {
        self.until = self.until.map(|until| latest.map_or(until, |latest| until.min(latest)));
    }

    /// Records work. Returns whether the replica was asleep.
    pub(crate) const fn end(&mut self) -> bool {
        self.idle_since = None;
        self.until.take().is_some()
    }

    /// Whether an idle leader may sleep, now that its members have acknowledged this round.
    pub(crate) fn is_due(&mut self, now: Point, acknowledged: Round) -> bool {
        let since = self.idle_since.filter(|since| since.has_same_log(now)).unwrap_or(now);
        self.idle_since = (acknowledged.0 < since.round.0 + IDLE_ROUNDS).then_some(since);
        self.idle_since.is_none()
    }

    /// Whether a leader's order is neither outdated nor a duplicate, which could undo a wake-up.
    pub(crate) fn is_new(&self, order: Point, raft: &Raft) -> bool {
        order.term == raft.term() && order.round >= raft.round() && order != self.point
    }

    /// Whether the group has moved on since this replica fell asleep.
    pub(crate) fn is_overtaken(&self, raft: &Raft) -> bool {
        !self.point.has_same_log(Point::of(raft)) || raft.round() > self.point.round
    }
}

/// Whether a member can neither find nor become a leader until a peer connects.
pub(crate) fn is_isolated(raft: &Raft, cx: &Context) -> bool {
    raft.leader().is_none()
        && raft.is_settled()
        && cx.links().peers().next().is_none()
        && !raft.membership().has_quorum(|id| id == raft.id())
}
