//! The driver's periodic work, and the status that it publishes then and with each event.
//!
//! The *driver* is the task that does the I/O for the *replica*, the node's protocol logic. A tick
//! does the driver's housekeeping. Raft's timers do not depend on it: the replica has its own
//! deadline.
//!
//! A standalone node ticks all the time. A *group* is one of up to thousands of nodes on a shared
//! *host*, and has a `share` of the host's budgets. An idle group must cost nothing, so its replica
//! falls *asleep*, which stops its Raft timers, and the group then stops ticking; see `Activity`.

use std::time::Duration;

use skiff_replica::{Event, Index, Instant, Notice, Waiting};

use super::Driver;
use crate::{
    GroupStatus,
    clock::{nanos, unix_time},
    status::{MILLISECOND, Status},
};

/// Interval between transport ticks, and between status updates while no event forces one.
pub(super) const TICK_INTERVAL: Duration = Duration::from_millis(50);
/// The same interval for a group. It is longer, since a host may have thousands of groups.
const GROUP_TICK_INTERVAL: Duration = Duration::from_secs(1);
const NEVER: Instant = Instant(u64::MAX);

/// How much periodic work a node needed at the last call of `tick`. Only a group leaves `Active`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Activity {
    /// The node ticks, and checks its free space.
    Active,
    /// The group has no work in flight, but its status may have changed, so another tick is due.
    Dormant,
    /// A dormant group has had its last tick. Since then it has received only messages that did not
    /// wake its replica.
    Resting,
}

impl Activity {
    /// Makes a resting group tick once more, when the interval since its last tick is over.
    pub(super) fn end_rest(&mut self) {
        if *self == Self::Resting {
            *self = Self::Dormant;
        }
    }
}

impl Driver {
    /// Whether this is a group that needs no periodic work: its replica is asleep or takes no part
    /// in Raft, and no batch, request, response or backup is in flight.
    fn is_dormant(&self) -> bool {
        self.share.is_some()
            && self.machine.batches_in_flight() == 0
            && (self.replica.is_asleep()
                || (self.replica.raft().is_none() && self.replica.deadline().is_none()))
            && self.network.is_idle()
            && self.storage.streams().is_empty()
    }

    /// Does the periodic work if it is due, and returns when the driver must call this again.
    ///
    /// The driver's loop calls this after every batch of inputs. A group that falls dormant ticks
    /// once more, whatever the interval, and then *rests*: it has no ticks until it has work again,
    /// or the loop calls `end_rest` after an input that may have changed its status.
    pub(super) fn tick(&mut self) -> Instant {
        let is_dormant = self.is_dormant();
        let falls_dormant = is_dormant && self.activity == Activity::Active;
        if is_dormant && self.activity == Activity::Resting {
            return NEVER;
        }
        self.activity = if is_dormant { Activity::Dormant } else { Activity::Active };
        // A group that falls dormant ticks at once. That tick returns its share of the memory to
        // the host, and publishes the status that stays visible during the rest.
        if falls_dormant || self.now.since(self.ticked_at) >= self.interval {
            self.ticked_at = self.now;
            if is_dormant {
                self.activity = Activity::Resting;
            }
            // A transport without a clock of its own uses this for its timeouts and reconnections.
            self.network.transport().tick(self.now);
            self.report_wall_clock();
            // This reports each slow batch once. `given` is the last index that was passed to the
            // state machine.
            if let Some(given) = self.machine.check_slow(self.now, self.slow_apply) {
                let applied = self.replica.status().core.map_or(Index::ZERO, |core| core.applied);
                self.emit(Event::SlowMachine { applied, given });
            }
            // Drop the backups that are streamed from the state machine, if their clients have
            // stopped reading.
            self.storage.streams().expire();
            // Callers may be woken through a task on the application's runtime. That runtime may be
            // blocked, so the driver performs the wake-ups that are still queued.
            self.callers.wake_overdue();
            // The host's memory is divided among the groups that write, and their number changes. A
            // group counts as writing if its last index has changed since its previous tick. Its
            // part limits both the replica's uncommitted entries and the commands in the mailbox,
            // the driver's queue of inputs.
            if let Some(share) = &mut self.share {
                let last = self.replica.raft().map(|raft| raft.last().index).unwrap_or_default();
                let bytes = share.memory(last, is_dormant);
                self.replica.notify(self.now, Notice::MemoryLimit(bytes));
                self.mailbox.set_limit(bytes);
                self.replica.notify(self.now, Notice::HostedGroups(share.groups()));
                self.routine.ticked(self.machine.applied_log().index(), share.writers());
                self.is_observed = self.telemetry.is_group_observed();
            }
            // The *initial* snapshot is the one that the cluster was created with. A large one is
            // deleted once a newer snapshot exists, no transfer or backup reads it, and all
            // founding members have joined. No event announces that, so poll.
            self.storage.remove_initial_if_obsolete(&self.replica);
        }
        let is_resting = self.activity == Activity::Resting;
        // A group that begins its rest publishes in any case, because no tick follows.
        if is_resting || self.is_status_due() {
            self.publish_status();
        }
        // The result of this check arrives as an input, which would end a rest. A dormant group
        // therefore skips it, and its host requests the checks instead.
        if !is_dormant {
            self.storage.check_space_if_due(self.now, self.routine.pause());
        }
        // The network's flow control has no timer of its own, so its deadline is included here. The
        // driver's loop does that work, in `admit_clients` and `Network::flush`.
        //
        // A resting group ignores this deadline, although it has one for as long as a client stays
        // connected. No request or response waits in an idle network, so all that is due is the
        // periodic measurement of the clients, and that can wait for the next wake-up.
        if is_resting { NEVER } else { self.latest_tick().min(self.network.due()) }
    }

    /// When the driver must wake up for its next tick.
    fn latest_tick(&self) -> Instant {
        let due = self.ticked_at.after(self.interval);
        // A steady group will soon wake up for an entry anyway, and can tick then.
        if self.routine.pause().is_some() { due.after(self.interval / 2) } else { due }
    }

    fn is_status_due(&self) -> bool {
        // Events publish the status too, so the interval counts from the last publication.
        let age = self.now.since(self.published_at);
        let may_wait = |pause| age < pause && !self.is_observed;
        age >= self.interval && !self.routine.pause().is_some_and(may_wait)
    }

    /// Gives the replica a pair of readings from the node's monotonic clock and the wall clock,
    /// from which it derives the date for state machines that read it.
    fn report_wall_clock(&mut self) {
        // `self.now` is too old after a slow step, and the difference would count as drift.
        let now = self.clock.now();
        let unix_time = unix_time();
        // If the two readings are equal, the node's clock is paused, as in a test. The replica's
        // date must then follow that clock, and not the real date.
        if self.clock.now() != now {
            self.replica.notify(now, Notice::WallClock(unix_time));
        }
    }

    /// Records an event, and delivers it to the log and to the subscribers.
    pub(super) fn emit(&mut self, event: Event) {
        self.telemetry.observe(&self.replica, &event, self.now);
        // Publish the status first: a subscriber on another thread may read it at once. A
        // restarting host has many routine events, whose effects can wait for the next tick.
        let is_routine =
            matches!(event, Event::Loaded | Event::PeerConnected(_) | Event::ElectionTimeout);
        if self.share.is_none() || !is_routine || self.telemetry.has_subscribers() {
            self.publish_status();
        } else {
            self.routine.status_outdated();
        }
        self.telemetry.emit(&self.replica, event, self.share.as_ref().map(|it| || it.may_warn()));
    }

    /// Reports the replay's progress, for which the error of a timeout has no field.
    #[cold]
    pub(super) fn explain_timeout_during_replay(&mut self) {
        const INTERVAL: u64 = 5_000 * MILLISECOND;
        // Without a batch, the replay waits for a leader, and so would any request.
        if self.machine.batches_in_flight() == 0
            || self.replay_explained_at.is_some_and(|at| self.now.since(at) < INTERVAL)
        {
            return;
        }
        let Some(end) = self.replica.status().replay_end else { return };
        self.replay_explained_at = Some(self.now);
        let applied = self.machine.applied_log().index();
        self.emit(Event::Remark(format!(
            "a request timed out because the node is replaying its log, at index {applied} of \
             {end}: await `replayed()` before the first request"
        )));
    }

    /// Builds the node's status. `with_process` adds the memory use and the TLS status. Those
    /// concern the whole process and are costly, so a group adds them only on request.
    pub(super) fn status(&mut self, with_process: bool) -> Status {
        self.telemetry.report_replica(&self.replica);
        let mut connection_errors = self.network.transport().connection_errors();
        connection_errors.retain(|error| !self.replica.only_probes(&error.address));
        let mut status = Status {
            uptime_ms: Some(self.now.since(self.started_at) / MILLISECOND),
            data_bytes: self.storage.data_bytes(),
            recent_write: self.storage.write_times().recent(self.now),
            pending_write: self.storage.write_times().pending(self.now),
            pending_apply_ms: self.machine.pending_for(self.now).map(|nanos| nanos / MILLISECOND),
            applying: self.machine.applying(),
            quota_used_bytes: self.publisher.quota_usage(),
            memory_bytes: with_process.then(|| self.memory.measure(self.now)).flatten(),
            recent_commit_us: self.telemetry.metrics().recent_commit_us(),
            server: Some(self.is_server),
            group: self.replica.group(),
            asleep: self.replica.is_asleep(),
            tls: with_process.then(|| self.network.transport().tls_status()).flatten(),
            connection_errors,
            ..self.telemetry.describe(&self.replica, self.now)
        };
        self.add_dial_errors(&mut status);
        self.telemetry.keep_term(&mut status);
        Status { conditions: self.telemetry.conditions(&status), ..status }
    }

    /// Adds the connection's error to each wait for an address. Only the transport knows it.
    fn add_dial_errors(&self, status: &mut Status) {
        if status.waiting_for.is_empty() || status.connection_errors.is_empty() {
            return;
        }
        // The status has one text for each of the replica's waits, in the same order.
        for (wait, text) in self.replica.status().waiting_for.iter().zip(&mut status.waiting_for) {
            let Waiting::Address { address } = wait else { continue };
            let mut errors = status.connection_errors.iter();
            if let Some(error) = errors.find(|error| !error.incoming && error.address == *address) {
                *text = format!("{wait}: {}", error.reason);
            }
        }
    }

    pub(super) fn publish_status(&mut self) {
        self.publish(self.share.is_none());
    }

    /// Updates the status and the metrics. For a group, also chooses the interval between ticks.
    pub(super) fn publish(&mut self, with_process: bool) {
        self.published_at = self.now;
        let counts = self.network.transport().counts();
        let batches = self.machine.batches_in_flight();
        let status = self.status(with_process);
        // Feeds still deliver the batches in flight. A later tick gets here again.
        if let Some(exclusion) = status.exclusion().filter(|_| batches == 0) {
            self.machine.applied_log().exclude(exclusion);
        }
        self.routine.status_published(&status);
        if let Some(share) = &mut self.share {
            share.set_peers(&status.peers);
        }
        let is_joining = status.leader.is_some() && !status.is_ready();
        let summary = self.replica.group().map(|group| GroupStatus::of(group, &status));
        self.telemetry.publish(&self.replica, status, &counts, self.mailbox.queued(), batches);
        if let Some((share, summary)) = self.share.as_mut().zip(summary) {
            // A group that is about to become ready ticks quickly, so that its status shows the
            // change without a second's delay.
            self.interval = nanos(if is_joining { TICK_INTERVAL } else { GROUP_TICK_INTERVAL });
            share.status_published(summary);
        }
    }
}
