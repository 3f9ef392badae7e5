//! Assesses how well this node could serve as the leader.

use skiff_core::Instant;
use skiff_transport::Fitness;

use crate::{apply::Member, context::Context, local::Local, log_io::write_limit};

/// An idle node forgets its slow writes after this many times `max_election_timeout`.
const LATENCY_TIMEOUTS: u64 = 20;

/// Two slow writes within this many times `max_election_timeout` withdraw the node's priority.
const ERRATIC_TIMEOUTS: u64 = 10;

/// A failure as the leader impairs a node for this many times `max_election_timeout`.
const PENALTY_TIMEOUTS: u64 = 100;

/// The penalty doubles with each failure, at most this often. It starts afresh once the longest
/// penalty has passed without a failure.
const DOUBLINGS_MAX: u32 = 6;

/// What the embedding program has reported about itself.
#[derive(Debug, Default)]
pub(crate) struct Application {
    is_unavailable: bool,
    /// The latest penalty, which may have ended.
    penalty: Option<Penalty>,
}

/// The time for which a node is impaired because its leader task has failed, or its entries were lost.
#[derive(Clone, Copy, Debug)]
struct Penalty {
    /// When the penalty ends.
    end: Instant,
    /// How often its length was doubled.
    doublings: u32,
}

impl Application {
    pub(crate) const fn is_unavailable(&self) -> bool {
        self.is_unavailable
    }

    pub(crate) const fn set_available(&mut self, is_available: bool) {
        self.is_unavailable = !is_available;
    }

    pub(crate) fn leadership_failed(&mut self, local: &Local) {
        let length =
            |doublings| local.timeouts.election.saturating_mul(PENALTY_TIMEOUTS << doublings);
        let recent = self.penalty.filter(|last| local.now.since(last.end) < length(DOUBLINGS_MAX));
        let doublings = recent.map_or(0, |last| DOUBLINGS_MAX.min(last.doublings + 1));
        self.penalty = Some(Penalty { end: local.now.after(length(doublings)), doublings });
    }
}

/// Until when the node withholds its priority, because some recent log writes were too slow for a
/// transfer. `None` if it does not. Such a node may be fit at the moment, but a mere preference is
/// no reason to risk a failed election.
pub(crate) fn priority_withheld_until(cx: &Context) -> Option<Instant> {
    let period = cx.local.timeouts.election.saturating_mul(ERRATIC_TIMEOUTS);
    cx.log.latency().erratic_until(cx.local.now, period)
}

/// The fitness of a member that is not shutting down.
pub(crate) fn of(member: &Member, application: &Application, cx: &Context) -> Fitness {
    if application.is_unavailable || cx.log.cannot_append() || member.overdue(&cx.local).is_some() {
        return Fitness::Unable;
    }
    let now = cx.local.now;
    // As the leader, this node would refuse the commands of members that have no rival.
    if cx.peers.rival(now).is_some() {
        return Fitness::Unable;
    }
    let silence = cx.local.timeouts.peer_silence;
    let timeout = cx.local.timeouts.election;
    let max_age = timeout.saturating_mul(LATENCY_TIMEOUTS);
    let latency = cx.log.latency().sustained(now, max_age);
    let is_reached = |id| {
        id == cx.local.id()
            || cx.links().of_node(id).any(|(_, link)| now.since(link.heard_at) < silence)
    };
    let is_fit = latency <= write_limit(&cx.local)
        && !cx.log.latency().is_outrun(now, max_age)
        && application.penalty.is_none_or(|penalty| penalty.end <= now)
        && member.raft.membership().has_quorum(is_reached);
    if is_fit { Fitness::Fit } else { Fitness::Impaired }
}
