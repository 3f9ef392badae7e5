//! Finds out whether the election timeouts are too short for the network and the machines.
//!
//! There are two kinds of evidence. A leader measures the round trips to its voters, of which an
//! election needs two. And every node counts the *needless* elections: those that replaced a silent
//! leader which then turned out to be alive, on the same connection. A leader that crashed or
//! transferred its leadership says nothing about the timeouts.
//!
//! The result only describes the cluster's health; no decision of the protocol depends on it.

use std::collections::VecDeque;

use skiff_core::{Instant, NodeId, Raft, Term};

use crate::{
    context::Context,
    local::{Local, MILLISECOND, SECOND},
    status::{ShortTimeouts, TimeoutEvidence},
};

/// A pre-vote and a vote should fit into the minimum election timeout.
const ELECTION_ROUND_TRIPS: u64 = 2;
/// Round trips must stay too long for this time. A burst of load also delays heartbeats.
const DISTANT_FOR: u64 = 10 * SECOND;

/// This many needless elections within `ELECTION_WINDOW` are too many.
const ELECTIONS_MAX: usize = 3;
const ELECTION_WINDOW: u64 = 600 * SECOND;
/// A leader that stays silent for this long after its replacement, beyond the hello interval, had a
/// real outage.
const OUTAGE: u64 = 5 * SECOND;

/// The advised minimum election timeout covers this many round trips, and is a multiple of the step.
const ADVISED_ROUND_TRIPS: u64 = 5;
const ADVICE_STEP: u64 = 500 * MILLISECOND;

#[derive(Debug, Default)]
pub(crate) struct Timing {
    /// The last leader that this node knew.
    leader: Option<NodeId>,
    replaced: Option<SilentLeader>,
    /// The times of the latest needless elections, oldest first.
    needless: VecDeque<Instant>,
    distance: Option<Distance>,
}

/// A leader that was replaced while it was connected but silent.
#[derive(Clone, Copy, Debug)]
struct SilentLeader {
    node: NodeId,
    replaced_at: Instant,
    /// The term of its successor.
    term: Term,
}

/// Consecutive observations of a round trip that is too long.
#[derive(Clone, Copy, Debug)]
struct Distance {
    round_trip: u64,
    first_at: Instant,
    last_at: Instant,
}

impl Timing {
    /// The node has learned of a leader, which may be itself or the previous one.
    pub(crate) fn leader_known(&mut self, leader: NodeId, term: Term, cx: &Context) {
        // The previous election may be more recent than the last observation.
        self.examine_replaced(cx);
        let Some(former) = self.leader.replace(leader).filter(|id| *id != leader) else { return };
        let now = cx.local.now;
        let timeout = cx.local.settings.core.min_election_timeout;
        let heard_at = cx.links().of_node(former).map(|(_, link)| link.heard_at).max();
        if heard_at.is_some_and(|at| now.since(at) >= timeout) {
            self.replaced = Some(SilentLeader { node: former, replaced_at: now, term });
        }
    }

    /// Called once per hello interval.
    pub(crate) fn observe(&mut self, raft: &Raft, cx: &Context) {
        self.examine_replaced(cx);
        let now = cx.local.now;
        let round_trip = raft.round_trip();
        let timeout = cx.local.settings.core.min_election_timeout;
        let is_distant = round_trip > timeout / ELECTION_ROUND_TRIPS;
        let first_at = self.current_distance(&cx.local).map_or(now, |distance| distance.first_at);
        self.distance = is_distant.then_some(Distance { round_trip, first_at, last_at: now });
    }

    /// A sleeping group observes nothing, and its last observation may date from a burst of load.
    fn current_distance(&self, local: &Local) -> Option<Distance> {
        self.distance.filter(|it| local.now.since(it.last_at) <= local.timeouts.peer_silence)
    }

    fn examine_replaced(&mut self, cx: &Context) {
        let Some(SilentLeader { node, replaced_at, term }) = self.replaced else { return };
        let is_same_connection =
            cx.links().connected_since(node).is_some_and(|at| at < replaced_at);
        // Only the term proves that the node is alive: a group presumes that of its followers.
        let has_returned = cx.links().hello_of(node).is_some_and(|hello| hello.term >= term);
        if is_same_connection && has_returned {
            self.needless.push_back(replaced_at);
            if self.needless.len() > ELECTIONS_MAX {
                self.needless.pop_front();
            }
        }
        let is_outage = cx.local.now.since(replaced_at) > OUTAGE + cx.local.timeouts.election;
        if has_returned || is_outage || !is_same_connection {
            self.replaced = None;
        }
    }

    /// The evidence that the timeouts are too short, if there is any, and better values.
    pub(crate) fn report(&self, local: &Local) -> Option<ShortTimeouts> {
        let is_recent = |at: &&Instant| local.now.since(**at) < ELECTION_WINDOW;
        let elections = self.needless.iter().filter(is_recent).count();
        let distance =
            self.current_distance(local).filter(|it| it.last_at.since(it.first_at) >= DISTANT_FOR);
        let evidence = match distance {
            Some(Distance { round_trip, .. }) => TimeoutEvidence::RoundTrip { nanos: round_trip },
            None if elections >= ELECTIONS_MAX => {
                TimeoutEvidence::Elections { count: elections, within: ELECTION_WINDOW }
            }
            None => return None,
        };
        let current = local.settings.core.min_election_timeout;
        let for_distance = distance.map_or(0, |it| it.round_trip * ADVISED_ROUND_TRIPS);
        let advised = for_distance.max(2 * current).max(SECOND).next_multiple_of(ADVICE_STEP);
        Some(ShortTimeouts { evidence, current, advised })
    }
}
