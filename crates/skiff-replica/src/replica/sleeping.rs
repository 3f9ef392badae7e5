//! Dispatches falling asleep and waking.
//!
//! The `sleep` module explains the design. An *order* is the leader's `Sleep` message. A *profile*
//! is the message in which a node reports its priority and its fitness to lead.

use skiff_core::{Instant, NodeId, Raft, Round};
use skiff_transport::{Body, Fitness};

use super::Replica;
use crate::{
    membership::fitness,
    pause::Pause,
    sleep::{Duties, Point, failover_rank, is_work, may_fall_asleep, wake_peers},
};

impl Replica {
    /// Whether the replica has stopped its timers because its group is [idle](crate::Settings::sleep).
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
        self.is_asleep() && self.deadline() == self.sleep.wakes_at(&self.cx)
    }

    /// When the leader must next attend to the state machine's timer, even if its host is busy.
    #[must_use]
    pub const fn timer_deadline(&self) -> Option<Instant> {
        self.timer.deadline()
    }

    /// The [group](crate::Settings::group) of a replica on a host.
    #[must_use]
    pub const fn group(&self) -> Option<u64> {
        self.cx.local.settings.group
    }

    /// Sets the clock. Precedes every step.
    #[inline]
    pub(super) fn set_now(&mut self, now: Instant) {
        let gap = now.since(self.cx.local.now);
        if Pause::may_matter(gap, &self.cx.local) && !self.is_asleep() {
            self.pause.examine(self.deadline(), now, &self.cx);
        }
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
        self.sleep.wake(self.phase.view().raft, &mut self.cx);
    }

    /// Wakes for a member's message, unless it may have been in flight when the group fell asleep.
    pub(super) fn wake_for(&mut self, body: &Body) {
        if is_work(body) {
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

    /// The disk became full or free. The leader gets the new profile with the next hello, or
    /// when the group falls asleep again.
    pub(super) fn report_space_in_group(&mut self) {
        if self.cx.local.settings.sleep {
            self.wake();
        }
    }

    /// A member without a leader cannot tell whether the others sleep. Called once per hello
    /// interval.
    pub(super) fn wake_peers_if_leaderless(&mut self) {
        if self.cx.local.settings.sleep && self.raft().and_then(Raft::leader).is_none() {
            wake_peers(&mut self.cx);
        }
    }

    /// If the leader's connection was lost, wakes the other followers, and lets them campaign in
    /// order of priority. On a busy host, random delays would split many votes.
    pub(super) fn prepare_failover(&mut self, lost: NodeId) {
        if !self.cx.local.settings.sleep || self.raft().and_then(Raft::leader) != Some(lost) {
            return;
        }
        let priority = self.profile().priority;
        let Some(member) = self.phase.member() else { return };
        let rank = failover_rank(priority, &member.raft, &self.cx);
        member.raft.set_failover_rank(rank);
        wake_peers(&mut self.cx);
    }

    /// Handles a `Sleep` message on a follower: falls asleep too, or answers `Wake`.
    pub(super) fn sleep_ordered(&mut self, from: NodeId, order: Point) {
        let is_valid = |raft: &&Raft| raft.leader() == Some(from) && self.sleep.is_new(order, raft);
        let Some(last) = self.raft().filter(is_valid).map(Raft::last) else { return };
        // The hello timer stops during sleep, so its work is done first.
        self.periodic_work();
        if last == order.last && may_fall_asleep(&self.cx) && self.idle_round().is_some() {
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
        if let Some(until) = self.sleep.wakes_at(&self.cx) {
            if until <= self.cx.local.now || self.sleep.is_overtaken(raft) {
                self.wake();
            }
        } else if is_leader {
            if self.sleep.is_due(point, acknowledged) && may_fall_asleep(&self.cx) {
                self.order_sleep(point);
            }
        } else if raft.leader().is_none() && may_fall_asleep(&self.cx) {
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
        let is_fit = self.profile().fitness == Fitness::Fit;
        self.sleep.begin(point, is_fit, &self.cx.local);
        if is_fit {
            // A sleeping replica sends no profile, so it must wake to offer its priority again.
            // That includes a priority of zero, which the application may raise meanwhile.
            self.sleep.end_by(fitness::priority_withheld_until(&self.cx));
        }
        // Peers rely on the last hello and profile of whichever connection they prefer.
        for link in self.cx.peers.restart_hello_interval(&self.cx.local) {
            self.send_hello(link);
            self.send_profile(link);
        }
        // A follower that wakes only for single writes never reaches the periodic work. These ticks
        // expire abandoned backups, and limit the log that snapshots and holds retain.
        self.snapshots.tick(self.phase.member(), &mut self.cx);
        if let Some(member) = self.phase.member() {
            self.retention.tick(member, &mut self.cx);
            member.raft.release_cache();
        }
    }

    /// `Sleep::idle_round`, for a member that is not about to stop.
    fn idle_round(&self) -> Option<Round> {
        let raft = self.raft().filter(|_| self.shutdown.is_none() && self.removal.is_none())?;
        let duties = Duties {
            has_near_timer: self.timer.is_near(),
            seeks_successor: self.transfers.deadline().is_some(),
            copies_feed: self.retention.expected_from().is_some(),
        };
        self.sleep.idle_round(raft, duties, &self.cx)
    }
}
