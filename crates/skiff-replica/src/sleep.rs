//! Decides when an idle group stops its election, heartbeat and hello timers.
//!
//! # The problem
//!
//! A Raft cluster without requests still sends heartbeats, because they are its failure detector. A
//! host runs thousands of clusters, called groups, and most are idle. Their heartbeats would keep
//! the host busy, although they all test the same few connections.
//!
//! # The design
//!
//! An idle group *sleeps*: its replicas ignore their timers. The transport detects failures
//! instead, by reporting a silent connection as down.
//!
//! - The leader decides. Once it has no work, and the connected members have acknowledged two more
//!   heartbeat rounds, it sends `Sleep` and sleeps. It awaits no reply.
//! - `Sleep` names a `Point`: the leader's term, heartbeat round and last entry. A follower that
//!   is idle at that point sleeps too. A follower that still has work answers `Wake`.
//! - A replica wakes for a request, a new or lost peer, or a message that means work. A follower
//!   then sends `Wake` to its leader, because it expects heartbeats again.
//! - A replica also wakes by itself after 10 to 20 minutes, or sooner if it is unfit to lead or
//!   withholds its priority.
//!
//! Sleep confirms no read and extends no lease, so a fault here can cost availability but not data.
//! For example, a follower that misses `Sleep` times out, and its pre-vote wakes the leader.
//!
//! This module has the state and the rules. `replica/sleeping.rs` collects the facts that the rules
//! need from the other components, and runs those components' work before a replica falls asleep.
//!
//! # An example
//!
//! Node `a` leads a group with the followers `b` and `c`:
//!
//! 1. `a` finishes its last command in round 40. When both followers have acknowledged round 42,
//!    `a` sends `Sleep`, and all three replicas sleep.
//! 2. A client sends a command to `b`, which wakes, sends `Wake` to `a` and forwards the command.
//! 3. `a` wakes and replicates the command. `c` finds that the group has moved past the point at
//!    which it fell asleep, and wakes too.
//! 4. A duplicate of the `Sleep` from step 1 reaches `b`, which ignores it. The group sleeps again
//!    after two more idle rounds.

use skiff_core::{Instant, Message, Position, Raft, Round, Term};
use skiff_transport::Body;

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

/// Work of other components that needs the replica's timers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Duties {
    /// The state machine's timer is due soon. A leader must fire it.
    pub(crate) has_near_timer: bool,
    /// A leader polls its followers for a successor.
    pub(crate) seeks_successor: bool,
    /// The member still copies a held feed, and must repeat its requests.
    pub(crate) copies_feed: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Sleep {
    /// Present while the replica sleeps.
    until: Option<Instant>,
    /// Where the replica last fell asleep. It is kept after waking, to recognise a repeated
    /// `Sleep`.
    point: Point,
    /// On a leader that is awake: the point since which it has had no work.
    idle_since: Option<Point>,
    /// The application needs this leader to notice a lost quorum promptly.
    is_prevented: bool,
}

impl Sleep {
    pub(crate) const fn until(&self) -> Option<Instant> {
        self.until
    }

    pub(crate) const fn set_prevented(&mut self, is_prevented: bool) {
        self.is_prevented = is_prevented;
    }

    /// When the sleep ends at the latest. An unfinished handshake needs further hellos.
    pub(crate) fn wakes_at(&self, cx: &Context) -> Option<Instant> {
        let until = self.until?;
        let Some(connected_at) = cx.links().unverified_since() else { return Some(until) };
        Some(until.min(connected_at.after(cx.local.timeouts.election)))
    }

    /// The round that [`Raft::idle_round`] returns, unless the replica has other work.
    pub(crate) fn idle_round(&self, raft: &Raft, duties: Duties, cx: &Context) -> Option<Round> {
        if is_isolated(raft, cx) {
            return Some(raft.round());
        }
        if duties.copies_feed {
            return None;
        }
        let links = cx.links();
        let round = raft.idle_round(|id| links.path(id).is_some())?;
        let must_lead = duties.has_near_timer || duties.seeks_successor || self.is_prevented;
        if raft.is_leader() && must_lead {
            return None;
        }
        // A hello does not change the core's term. The node must exchange Raft messages to learn of
        // the newer term.
        let is_outdated = links.peers().any(|(_, peer)| peer.hello.term > raft.term());
        (!is_outdated).then_some(round)
    }

    /// Falls asleep at `point`. `is_fit` is whether this node is fit to lead.
    pub(crate) fn begin(&mut self, point: Point, is_fit: bool, local: &Local) {
        let unfit = local.timeouts.election.saturating_mul(UNFIT_TIMEOUTS);
        let least = if is_fit { DURATION } else { unfit };
        // The nonce is a random number, which keeps replicas from all waking at the same instant.
        self.until = Some(local.now.after(least).after(local.settings.nonce % least));
        self.point = point;
        self.idle_since = None;
    }

    /// Shortens the sleep so that it ends by `latest`. Does nothing on a replica that is awake.
    pub(crate) fn end_by(&mut self, latest: Option<Instant>) {
        self.until = self.until.map(|until| latest.map_or(until, |latest| until.min(latest)));
    }

    /// Records work. Returns whether the replica was asleep.
    pub(crate) const fn end(&mut self) -> bool {
        self.idle_since = None;
        self.until.take().is_some()
    }

    /// Records work, and wakes the leader too if this replica was asleep.
    pub(crate) fn wake(&mut self, raft: Option<&Raft>, cx: &mut Context) {
        // If the group has moved on since this replica fell asleep, the leader is already awake.
        if self.end()
            && let Some(raft) = raft.filter(|raft| !self.is_overtaken(raft))
            && let Some(leader) = raft.leader()
        {
            // Without heartbeats, this follower would campaign against a healthy leader.
            cx.peers.send_to(leader, Body::Wake, &mut cx.local);
        }
    }

    /// Whether a leader that is idle at the point `now` may sleep, given the latest round that all
    /// connected members have `acknowledged`. The first call starts the count of idle rounds.
    pub(crate) fn is_due(&mut self, now: Point, acknowledged: Round) -> bool {
        // A new entry or term restarts the count.
        let since = self.idle_since.filter(|since| since.has_same_log(now)).unwrap_or(now);
        self.idle_since = (acknowledged.0 < since.round.0 + IDLE_ROUNDS).then_some(since);
        self.idle_since.is_none()
    }

    /// Whether a leader's `Sleep` is neither outdated nor a duplicate, which could undo a wake-up.
    pub(crate) fn is_new(&self, order: Point, raft: &Raft) -> bool {
        order.term == raft.term() && order.round >= raft.round() && order != self.point
    }

    /// Whether the group has moved on since this replica fell asleep.
    pub(crate) fn is_overtaken(&self, raft: &Raft) -> bool {
        !self.point.has_same_log(Point::of(raft)) || raft.round() > self.point.round
    }
}

/// Whether a member's message wakes a replica. The others may have been in flight when the group
/// fell asleep. An Append that does bring a new round or entry [overtakes](Sleep::is_overtaken) the
/// sleep instead.
pub(crate) const fn is_work(body: &Body) -> bool {
    !matches!(
        body,
        Body::Raft { message: Message::Append(_) | Message::AppendReply(_), .. }
            | Body::Sleep { .. }
            | Body::Clock { .. }
            | Body::Results(_)
            | Body::Profile(_)
    )
}

/// Whether no request is open and every connection has finished its handshake. Unlike idleness,
/// this need not last during sleep, so a client can connect and ask for the status without
/// waking the group.
pub(crate) fn may_fall_asleep(cx: &Context) -> bool {
    let links = cx.links();
    cx.local.settings.sleep
        && cx.requests.len() == 0
        && links.open().all(|link| links.peer(link).is_some())
}

pub(crate) fn wake_peers(cx: &mut Context) {
    for link in cx.links().paths() {
        cx.send(link, Body::Wake);
    }
}

/// The number of connected voters that outrank this node, by priority and then by ID. After the loss
/// of its leader, the node waits that many heartbeat intervals before it campaigns.
pub(crate) fn failover_rank(priority: u32, raft: &Raft, cx: &Context) -> u64 {
    let own = (priority, cx.local.id());
    let links = cx.links();
    let voters = raft.membership().voters.iter();
    let ranks = voters.filter_map(|id| Some((links.profile(links.path(*id)?).priority, *id)));
    ranks.filter(|other| *other > own).count() as u64
}

/// Whether a member can neither find nor become a leader until a peer connects.
fn is_isolated(raft: &Raft, cx: &Context) -> bool {
    raft.leader().is_none()
        && raft.is_settled()
        && cx.links().peers().next().is_none()
        && !raft.membership().has_quorum(|id| id == raft.id())
}
