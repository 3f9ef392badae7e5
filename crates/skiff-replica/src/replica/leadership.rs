//! Dispatches the settings and reports that decide which node leads.

use skiff_core::{Instant, Raft, Term};
use skiff_transport::{Body, Fitness, Profile};

use super::{Replica, phase::Phase};
use crate::{
    event::Event,
    membership::{fitness, shutdown::Shutdown},
    types::LinkId,
};

const ENTRIES_LOST: &str = "this node has stepped down, because its heartbeats reach the other \
    voters but its entries do not; check whether its network drops large packets, as with a wrong MTU";

impl Replica {
    /// The term in which leader tasks may run: this node leads, has caught up, and is not about to
    /// give up its leadership.
    #[must_use]
    pub fn leader_task_term(&self) -> Option<Term> {
        let raft = self.raft().filter(|raft| raft.is_caught_up_leader())?;
        let is_ending = self.cx.drain.is_active()
            || self.shutdown.is_some()
            || raft.transferring().is_some()
            || !raft.membership().voters.contains(&raft.id());
        (!is_ending).then(|| raft.term())
    }

    /// Begins a requested graceful shutdown, unless it must still wait for the leader tasks.
    pub(super) fn begin_shutdown(&mut self) {
        let must_wait =
            self.raft().is_some_and(Raft::is_leader) && self.cx.awaits_leader_tasks(None);
        self.transfers.is_shutdown_pending = must_wait;
        if must_wait {
            return;
        }
        let cx = &mut self.cx;
        if let Some(member) = self.phase.member() {
            // The state machine's timer runs on log time, the clock that leaders record in entries.
            // The time since the last entry would be lost if all nodes stopped, so a leader with a
            // timer may append one more.
            self.timer.record_before_stop(member, cx);
        }
        // A repeated request must not extend the shutdown's deadline.
        self.shutdown = self.shutdown.or_else(|| Some(Shutdown::new(&cx.local)));
    }

    /// Continues the search for a successor, if this node leads and has a reason to stop leading.
    /// Called with each timeout, and with the events that should not wait for one.
    pub(super) fn seek_successor(&mut self) {
        let Some(member) = self.phase.member() else { return };
        let was_deferring = self.transfers.defers_commands();
        member.sample_backlog(&self.cx.local);
        self.transfers.advance(member, &self.application, self.shutdown.is_some(), &mut self.cx);
        // A leader with a full disk deferred its commands during the search. They are now routed or
        // refused.
        if was_deferring && !self.transfers.defers_commands() {
            self.route_deferred();
        }
    }

    /// Ends the leadership of a node whose entries reach no quorum. A transfer could not succeed,
    /// because its target would need those entries first.
    pub(super) fn check_replication(&mut self) {
        let Some(member) = self.phase.member() else { return };
        let local = &mut self.cx.local;
        // The groups of a host share a send queue, which drops entries when it is full.
        let counts_gaps = local.settings.group.is_none();
        if member.raft.cannot_replicate(counts_gaps) {
            member.raft.stand_aside(local.now);
            // Otherwise the node's priority would bring the leadership back at once.
            self.application.leadership_failed(local);
            local.emit(Event::Remark(ENTRIES_LOST.to_owned()));
        }
    }

    /// Answers a leader that seeks a successor or sheds load.
    pub(super) fn report_progress(&mut self, link: LinkId) {
        self.send_profile(link);
        // The profile is the whole answer of a node that cannot lead.
        if self.profile().fitness > Fitness::Unable
            && let Some(member) = self.phase.member()
        {
            self.cx.send(link, Body::Progress { applied: member.applied(), is_reply: true });
        }
    }

    /// Sends the profile, unless the peer is a client.
    pub(super) fn send_profile(&mut self, link: LinkId) {
        if self.cx.links().peer(link).is_some_and(|peer| !peer.is_client()) {
            self.cx.peers.repeat_announcement();
            self.cx.send(link, Body::Profile(self.profile()));
        }
    }

    pub(super) fn broadcast_profile(&mut self) {
        for link in self.cx.links().open().collect::<Vec<_>>() {
            self.send_profile(link);
        }
    }

    /// Runs `change` as a step, and sends the profile at once if it has changed.
    pub(super) fn change_profile(&mut self, now: Instant, change: impl FnOnce(&mut Self)) {
        self.step_with(now, |replica| {
            let before = replica.profile();
            change(replica);
            if replica.profile() != before {
                replica.wake();
                replica.broadcast_profile();
            }
            replica.seek_successor();
        });
    }

    /// The node's report to its peers: its fitness to lead, its priority, its lease promise and the
    /// extent of its feed.
    pub(super) fn profile(&self) -> Profile {
        let local = &self.cx.local;
        let settings = &local.settings;
        let mut profile = Profile::default();
        profile.lease_promise =
            settings.lease_drift_ppm.map_or(0, |_| local.settings.core.min_election_timeout);
        profile.last_resort = settings.last_resort;
        let member = if let Phase::Member(member) = &self.phase { Some(&**member) } else { None };
        profile.feed = Some(self.retention.profile(member));
        if let Some(member) = member {
            member.describe_digests(&mut profile, local.now);
        }
        profile.imported_state = settings.imported_state;
        profile.store_blocked = self.cx.space().is_blocked();
        profile.reserve_spent = self.cx.space().is_reserve_spent();
        profile.compares_on_request = local.settings.compare_every.is_none();
        profile.fitness = match &self.phase {
            _ if self.shutdown.is_some() => Fitness::Stopping,
            Phase::Member(member) => fitness::of(member, &self.application, &self.cx),
            _ => Fitness::Impaired,
        };
        let is_current = matches!(&self.phase, Phase::Member(member)
            if member.is_current_within(local.timeouts.peer_silence, local.now));
        // A sleeping group makes no reads.
        let is_current = is_current
            || (settings.sleep
                && !self.is_replaying()
                && self.raft().is_some_and(|it| it.leader().is_some()));
        // Otherwise the priority stays zero, so that it does not attract leadership to a node that
        // could not serve.
        let is_withheld = fitness::priority_withheld_until(&self.cx).is_some();
        let is_fit = profile.fitness == Fitness::Fit && !is_withheld;
        if is_fit && is_current && !settings.last_resort {
            profile.priority = settings.priority;
        }
        profile
    }
}
