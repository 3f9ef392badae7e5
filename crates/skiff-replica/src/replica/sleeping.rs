//! Dispatches falling asleep and waking.
//!
//! The `sleep` module explains the design. An *order* is the leader's `Sleep` message. A *profile*
//! is the message in which a node reports its priority and its fitness to lead.

use skiff_core::{Instant, Message, NodeId, Raft, Round};
use skiff_transport::{Body, Fitness};

use super::Replica;
use crate::sleep::{Point, is_isolated};

impl Replica {
    /// Whether the replica has stopped its timers because its group is [idle](crate::Policy::sleep).
    #[must_use]
    pub const fn is_asleep(&self) -> bool {
        self.sleep.until().is_some()
    }

    /// Whether the replica has no leader, and no request waits for one. A busy host may then delay
    /// its deadline.
    #[must_use]
    pub fn only_lacks_leader(&self) -> bool {
        self.raft().and_then(Raft::leader).is_none()
            && self.cx.requests.len() == 0
            && self.shutdown.is_none()
    }

    /// Whether the next deadline only ends the sleep. A busy host may then delay it.
    #[must_use]
    pub fn only_awaits_waking(&self) -> bool {
        self.is_asleep() && self.deadline() == self.wakes_at()
    }

    /// The [group](crate::Policy::group) of a replica on a host.
    #[must_use]
    pub const fn group(&self) -> Option<u64> {
        self.cx.local.policy.group
    }

    /// Sets the clock. Precedes every step.
    #[inline]
    pub(super) fn set_now(&mut self, now: Instant) {
        let gap = now.since(self.cx.local.now);
        self.cx.local.now = self.cx.local.now.max(now);
        if self.is_asleep()
            && let Some(member) = self.phase.member()
        {
            // Silence is expected during sleep, so it must count against neither the leader nor any
            // other peer. It does count as log time, because the group was available.
            member.raft.restart_timers(self.cx.local.now);
            member.count_sleep(&self.cx.local);
            self.cx.peers.skip(gap, &self.cx.local);
        }
    }

    /// Records work, and restarts the timers if they were stopped.
    pub(super) fn wake(&mut self) {
        // If the group has moved on since this replica fell asleep, the leader is already awake.
        if self.sleep.end()
            && let Some(raft) = self.raft().filter(|raft| !self.sleep.is_overtaken(raft))
            && let Some(leader) = raft.leader()
        {
            // Without heartbeats, this follower would campaign against a healthy leader.
            self.cx.peers.send_to(leader, Body::Wake, &mut self.cx.local);
        }
    }

    /// When the sleep ends at the latest. An unfinished handshake needs further hello rounds.
    pub(super) fn wakes_at(&self) -> Option<Instant> {
        let until = self.sleep.until()?;
        let timeout = self.cx.local.timeouts.election;
        Some(self.cx.links().unverified_since().map_or(until, |at| until.min(at.after(timeout))))
    }

    /// Wakes for a member's message, unless it may have been in flight when the group fell asleep.
    pub(super) fn wake_for(&mut self, body: &Body) {
        // An Append that does bring a new round or entry wakes the replica in `check_sleep`.
        let is_work = !matches!(
            body,
            Body::Raft { message: Message::Append(_) | Message::AppendReply(_), .. }
                | Body::Sleep { .. }
                | Body::Clock { .. }
                | Body::Profile(_)
        );
        if is_work {
            self.wake();
        }
    }

    /// Schedules a leadership transfer by priority on a sleeping leader. The followers send their
    /// last profiles as they fall asleep, so those arrive when the leader already sleeps.
    pub(super) fn place_in_sleep(&mut self) {
        if self.is_asleep()
            && let Some(member) = self.phase.member().filter(|it| it.raft.is_leader())
        {
            self.transfers.place(&mut member.raft, &self.cx);
            self.sleep.end_by(self.transfers.placement_at(&self.cx));
        }
    }

    /// The disk became full or free. The leader gets the new profile with the next hello round, or
    /// when the group falls asleep again.
    pub(super) fn report_space_in_group(&mut self) {
        if self.cx.local.policy.sleep {
            self.wake();
        }
    }

    /// A member without a leader cannot tell whether the others sleep. Called with each hello round.
    pub(super) fn wake_peers_if_leaderless(&mut self) {
        if self.cx.local.policy.sleep && self.raft().and_then(Raft::leader).is_none() {
            for link in self.cx.links().paths() {
                self.cx.send(link, Body::Wake);
            }
        }
    }

    /// If the leader's connection was lost, wakes the other followers, and lets them campaign in
    /// order of priority. On a busy host, random delays would split many votes.
    pub(super) fn prepare_failover(&mut self, lost: NodeId) {
        if !self.cx.local.policy.sleep || self.raft().and_then(Raft::leader) != Some(lost) {
            return;
        }
        let own = (self.profile().priority, self.cx.local.id());
        let links = self.cx.links();
        let Some(member) = self.phase.member() else { return };
        let voters = member.raft.membership().voters.iter();
        // This node's rank is the number of connected voters that outrank it, with ties broken by
        // ID. It waits that many heartbeat intervals before it campaigns.
        let ranks = voters.filter_map(|id| Some((links.profile(links.path(*id)?).priority, *id)));
        member.raft.set_failover_rank(ranks.filter(|other| *other > own).count() as u64);
        for link in links.paths() {
            self.cx.send(link, Body::Wake);
        }
    }

    /// Handles a `Sleep` message on a follower: falls asleep too, or answers `Wake`.
    pub(super) fn sleep_ordered(&mut self, from: NodeId, order: Point) {
        let is_valid = |raft: &&Raft| raft.leader() == Some(from) && self.sleep.is_new(order, raft);
        let Some(last) = self.raft().filter(is_valid).map(Raft::last) else { return };
        // The hello timer stops during sleep, so its work is done first.
        self.periodic_work();
        if last == order.last && self.may_fall_asleep() && self.idle_round().is_some() {
            return self.fall_asleep(order);
        }
        // The leader sleeps without awaiting a reply, so this follower must wake it. The restarted
        // election timer gives the leader time to resume its heartbeats.
        self.sleep.end();
        if let Some(member) = self.phase.member() {
            member.raft.restart_timers(self.cx.local.now);
        }
        self.cx.peers.send_to(from, Body::Wake, &mut self.cx.local);
    }

    /// Wakes a replica that has work, and puts an idle leader or an isolated member to sleep.
    /// Follows every step of a replica that may sleep.
    pub(super) fn check_sleep(&mut self) {
        let (Some(raft), Some(acknowledged)) = (self.raft(), self.idle_round()) else {
            // On a leader that is awake, this restarts the count of idle rounds.
            return self.wake();
        };
        let point = Point::of(raft);
        let is_leader = raft.is_leader();
        if let Some(until) = self.wakes_at() {
            if until <= self.cx.local.now || self.sleep.is_overtaken(raft) {
                self.wake();
            }
        } else if is_leader {
            if self.sleep.is_due(point, acknowledged) && self.may_fall_asleep() {
                self.order_sleep(point);
            }
        } else if raft.leader().is_none() && self.may_fall_asleep() {
            // An idle member without a leader has no connected peer, so campaigning is futile.
            self.sleep.begin(point, true, &self.cx.local);
        }
    }

    /// Sends `Sleep` to the peers and falls asleep, unless the periodic work finds something to do.
    fn order_sleep(&mut self, point @ Point { term, round, last }: Point) {
        self.periodic_work();
        if self.idle_round().is_some() {
            for link in self.cx.links().paths() {
                self.cx.send(link, Body::Sleep { term, round, last });
            }
            self.fall_asleep(point);
            self.sleep.end_by(self.transfers.placement_at(&self.cx));
        }
    }

    /// Stops the timers, after the work that would otherwise wait until the replica wakes.
    fn fall_asleep(&mut self, point: Point) {
        self.sleep.begin(point, self.profile().fitness == Fitness::Fit, &self.cx.local);
        // Peers rely on the last hello and profile of whichever connection they prefer.
        for link in self.cx.peers.start_hello_round(&self.cx.local) {
            self.send_hello(link);
            self.send_profile(link);
        }
        if let Some(member) = self.phase.member() {
            self.retention.tick(member, &mut self.cx);
            member.raft.release_cache();
        }
    }

    /// Whether no request is open and every connection has finished its handshake. Unlike idleness,
    /// this need not last during sleep, so a client can connect and ask for the status without
    /// waking the group.
    fn may_fall_asleep(&self) -> bool {
        let links = self.cx.links();
        self.cx.local.policy.sleep
            && self.cx.requests.len() == 0
            && links.open().all(|link| links.peer(link).is_some())
    }

    /// [`Raft::idle_round`], unless another component needs the timers.
    fn idle_round(&self) -> Option<Round> {
        let raft = self.raft().filter(|_| self.shutdown.is_none() && self.removal.is_none())?;
        if is_isolated(raft, &self.cx) {
            return Some(raft.round());
        }
        // The member is still copying a held feed, and needs its timers to repeat its requests.
        if self.retention.expected_from().is_some() {
            return None;
        }
        let links = self.cx.links();
        let round = raft.idle_round(|id| links.path(id).is_some())?;
        // A leader must stay awake to fire the state machine's timer or to poll for a successor.
        let has_duties =
            self.timer.is_set() || self.sleep.is_prevented() || self.transfers.deadline().is_some();
        // A hello does not change the core's term. The node must exchange Raft messages to learn of
        // the newer term.
        let is_outdated = links.peers().any(|(_, peer)| peer.hello.term > raft.term());
        (!(is_outdated || (raft.is_leader() && has_duties))).then_some(round)
    }
}
