//! Takes, sends, receives and installs snapshots, and serves backups from them.
//!
//! # The problem
//!
//! A snapshot lets a node compact its log. It is also what a lagging or new member receives, what a
//! backup reads, and what saves the state of a node whose files are corrupt. These uses conflict.
//! Besides the cluster's initial snapshot, the store keeps only two, so a new one *displaces* the
//! older of them, which a slow reader may still need. But while the node waits for that reader, its
//! log grows.
//!
//! # The design
//!
//! Each part has one concern. This module coordinates them, together with `requests` for callers
//! and `transfers` for peers.
//!
//! - `schedule` decides when a snapshot is due, and knows the newest one.
//! - `sender` and `receiver` transfer a snapshot in chunks, and `install` passes it to the core.
//! - `backups` keeps the *waiters*, which are requests for a snapshot that includes some index. It
//!   also *pins* the snapshots that backups are reading.
//! - `stubs` and `demand` implement snapshots on demand. A durable state machine already has its
//!   state on disk, so the node stores a *stub*, a snapshot without content, and writes a full
//!   snapshot only for a peer, a caller or a rescue.
//! - `rescue` forces a snapshot when stored data is found corrupt, or when the files of the store
//!   or the state machine were deleted or replaced while it runs.
//!
//! A *stream* is a snapshot that a backup reads straight from the state machine, because the node
//! does not expect to be able to store it. The *core* is the Raft algorithm, `member.raft`. The
//! *driver* runs this crate's jobs, and reports their results. The *trailing window* is the entries
//! that the log keeps before a snapshot, so that a follower that is slightly behind needs no
//! snapshot.
//!
//! One snapshot is taken at a time. It covers the *submitted* entries: those given to the state
//! machine, which runs its jobs in order. A snapshot that cannot start is not queued. Its cause
//! persists, and `take_if_due` checks again after each batch, tick and stored snapshot.
//!
//! Unless it is a stream, a new snapshot waits while a transfer or a backup reads an older one than
//! the newest. A transfer is aborted if it retains too much log, or if the new snapshot is urgent.
//!
//! # An example
//!
//! 1. The leader has a snapshot at index 100, and starts to send it to a slow follower.
//! 2. It takes a snapshot at 200. The store now has both, and the transfer continues.
//! 3. At 300 another snapshot is due, but it would displace the one at 100, so it waits.
//! 4. The transfer ends, and the next tick starts the snapshot. Had the log retained for the
//!    follower exceeded its limit first, the transfer would have restarted with a newer snapshot.

mod backups;
mod demand;
mod install;
mod receiver;
mod requests;
mod rescue;
mod schedule;
mod sender;
mod stubs;
mod transfers;

use std::collections::VecDeque;

use skiff_core::{self as core, Instant, LogTime, Payload, Position, Run, Token};
use skiff_storage::{SnapshotInfo, SnapshotMeta};

use self::{
    backups::Backups, demand::Demand, receiver::Receiver, rescue::Rescue, schedule::Schedule,
    sender::Sender, transfers::retry_transfers,
};
use crate::{
    apply::Member,
    context::Context,
    data_fault::DataFault,
    error::{NotKept, ReplicaError},
    event::Event,
    job::Job,
    log_io::store_failed,
    status::TransferStatus,
    types::GENESIS,
    view::View,
};

/// Methods take `Option<&mut Member>` where they also serve a node whose core does not run.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    schedule: Schedule,
    sender: Sender,
    backups: Backups,
    demand: Demand,
    rescue: Rescue,
    pub(crate) receiver: Receiver,
    /// The snapshots that the state machine is loading, in order.
    restoring: VecDeque<Position>,
    /// The last ID given to a transfer or to a backup's read.
    last_id: u64,
}

impl Snapshots {
    /// Starts a member's snapshots with the newest one in its store.
    pub(crate) fn start(&mut self, newest: SnapshotInfo) {
        // Backups that a restart has interrupted can resume with this snapshot.
        self.backups.mark_offered(newest.meta.position.index);
        self.schedule = Schedule::new(newest);
    }

    pub(crate) const fn newest(&self) -> &SnapshotInfo {
        self.schedule.newest()
    }

    /// Frees log space on request of a store that this log shares with other Raft groups.
    pub(crate) fn trim_log(&mut self, member: &mut Member, cx: &mut Context) {
        // An idle group takes no further snapshot, so it would keep these entries for good.
        member.raft.drop_trailing_window();
        self.schedule.want_trim(&cx.local);
        self.take_if_due(member, cx);
    }

    pub(crate) fn transfers(&self) -> Vec<TransferStatus> {
        self.sender.list().collect()
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let all = [
            self.sender.deadline(),
            self.backups.deadline(),
            self.demand.retained_until(),
            self.rescue.deadline(),
        ];
        all.into_iter().flatten().min()
    }

    /// Whether a newer snapshot covers the genesis, which is the cluster's initial snapshot, and no
    /// transfer or backup reads the genesis.
    pub(crate) fn is_genesis_covered(&self) -> bool {
        self.newest().meta.position.index > GENESIS.index
            && self.being_read().all(|position| position != GENESIS)
    }

    /// The snapshots whose files a transfer or a backup is reading.
    fn being_read(&self) -> impl Iterator<Item = Position> {
        self.sender.positions().chain(self.backups.positions())
    }

    /// Runs the timers of transfers and backups, and starts a snapshot that is due.
    pub(crate) fn tick(&mut self, mut member: Option<&mut Member>, cx: &mut Context) {
        if let Some(member) = &mut member {
            self.demand.tick(self.newest().meta.position.index, member.raft.committed(), cx);
            self.limit_retained_log(member, cx);
        } else {
            self.demand.release();
            self.rescue.suspend();
        }
        self.tick_transfers(member.as_deref_mut(), cx);
        self.tick_backups(member.as_deref_mut(), cx);
        if let Some(member) = member {
            self.take_if_due(member, cx);
        }
    }

    /// Counts disk space that the log took beyond its entries, because writes fill whole pages.
    pub(crate) const fn count_padding(&mut self, bytes: u64) {
        self.schedule.count_padding(bytes);
    }

    /// Counts entries that go to the state machine. They may make a snapshot due, or reach the
    /// index that a waiter needs.
    pub(crate) fn entries_submitted(
        &mut self,
        entries: &Run,
        member: &mut Member,
        cx: &mut Context,
    ) {
        self.schedule.count_entries(entries);
        self.take_if_due(member, cx);
        self.serve_waiters(false, member, cx);
    }

    /// Starts a snapshot or a stub if there is a reason for one.
    ///
    /// Called for submitted entries, but also on every tick and after every stored snapshot: a due
    /// snapshot may have had to wait, and an idle node applies no entry that would trigger it.
    fn take_if_due(&mut self, member: &mut Member, cx: &mut Context) {
        // A new snapshot waits for the readers of older ones, whose files it would remove. A slow
        // reader must not delay one that saves this node's state, or that a peer waits for.
        let is_demanded = self.demand.is_wanted();
        if is_demanded || self.rescue.is_unsaved() {
            // This precedes the compaction of a corrupt entry, which such a transfer may need.
            self.end_older_transfers(member, cx);
        }
        self.rescue.advance(member, cx);
        if is_demanded || self.rescue.is_due() {
            self.backups.release_before(self.newest().meta.position.index);
        }
        // A stub stands for the state machine's files, so it saves nothing once they were deleted
        // or replaced.
        self.schedule.set_stubs_suspended(self.rescue.is_displaced());
        if self.schedule.uses_stubs(&cx.local) {
            return self.take_on_demand(member, cx);
        }
        // If the newest snapshot is a stub, it is left from an earlier run with snapshots on
        // demand, and a full snapshot must replace it.
        let is_wanted = self.demand.is_wanted() || self.newest().meta.is_stub();
        if is_wanted || self.rescue.is_due() || self.schedule.is_due(member.submitted(), cx) {
            self.take(false, member, cx);
        }
        if self.schedule.should_reclaim_space(member.submitted(), cx) {
            self.take(false, member, cx);
        }
    }

    /// Starts a snapshot of the submitted entries, unless the schedule forbids it or it would
    /// displace a file that is being read.
    ///
    /// `is_requested` means that a caller waits for it, so the delay after a failure does not
    /// apply.
    fn take(&mut self, is_requested: bool, member: &mut Member, cx: &mut Context) {
        let newest = self.newest().meta.position.index;
        let is_older = |position: Position| position.index < newest;
        let displaces = self.being_read().any(is_older);
        // If the disk cannot fit the snapshot, a backup reads it straight from the state machine.
        // Such a stream writes no file, so it displaces none. It cannot have the genesis's format.
        let streams = member.submitted() > GENESIS.index
            && self.backups.awaits_backup()
            && !self.schedule.can_store(cx.space());
        let may_start = self.schedule.may_start(is_requested, cx.local.now);
        // The metadata comes from the core and the content from the state machine, so both must be
        // at the same entry.
        if !may_start || (displaces && !streams) || !member.is_at_apply_position() {
            return;
        }
        // A snapshot records the log time of its state, which is the leader's clock in the last
        // entry. A restarted durable state machine learns that from the next entry, but without a
        // leader there will be none.
        if is_requested && member.state_time().is_none() && member.raft.leader().is_none() {
            let reason = "the log time of the state is unknown until a leader is elected";
            return self.backups.refuse_waiters(reason, false, cx);
        }
        let mut meta = next_meta(member, cx);
        // A node that has lost its genesis stores no entry, so it would never get past it.
        if meta.is_none() && self.rescue.is_due() {
            meta = member.raft.snapshot_point().and_then(|point| genesis_meta(point, cx));
        }
        let Some(meta) = meta.map(Box::new) else { return };
        let position = meta.position;
        self.schedule.started(position, !streams, cx.local.now);
        self.backups.set_streaming(streams);
        if streams {
            return cx.local.push(Job::TakeSnapshot { meta, is_stream: true });
        }
        self.rescue.snapshot_started(cx.space());
        // A checkpoint syncs a durable state machine's own files. Without free space it stalls or
        // stops the node, so it runs before a snapshot that may fill the disk.
        if !self.schedule.can_store(cx.space()) {
            member.checkpoint_all(&mut cx.local);
        }
        cx.local.emit(Event::SnapshotStarted { position });
        cx.local.push(Job::TakeSnapshot { meta, is_stream: false });
        // The log is compacted only up to a durable state machine's checkpoint.
        member.checkpoint(&mut cx.local);
    }

    /// Handles the result of a snapshot, stub or stream that this node started. Fails only if the
    /// store has failed permanently.
    pub(crate) fn taken(
        &mut self,
        position: Position,
        result: Result<Box<SnapshotInfo>, NotKept>,
        member: &mut Member,
        cx: &mut Context,
    ) -> Result<(), ReplicaError> {
        // Only the snapshot in progress counts. `bytes` is the size of the entries between the
        // previous snapshot and this one.
        let Some(bytes) = self.schedule.finish(position) else { return Ok(()) };
        let now = cx.local.now;
        let is_stub = self.schedule.is_stubbing();
        // The demand for a full snapshot ends even after a failure or a stream: a peer that still
        // needs one asks again. A stub is of no use to a peer, so it leaves the demand in place.
        if !is_stub {
            self.demand.set_wanted(false);
        }
        // This ends the rescue, or after a failure makes it due again, but only if the rescue was
        // told of this snapshot's start. `take` does not tell it of a stream, which therefore never
        // counts. A stub does count: none starts while the state machine's files are displaced.
        self.rescue.snapshot_ended(result.is_ok());
        match result {
            // A stream is not stored, so the core must not compact its log for it. Its error only
            // refuses the waiters, because the store had no part in it. A snapshot that became due
            // meanwhile starts with the next batch or tick.
            result if self.backups.is_streaming() => {
                self.backups.stream_ready(result, cx);
                // A stream serves only one backup, so other waiters need a further snapshot. Here
                // and below, `false` becomes `was_there` in the response to a snapshot request: the
                // snapshot is new.
                self.serve_waiters(false, member, cx);
            }
            Ok(info) => {
                let size = info.size;
                // `newest` is still the previous snapshot, until `succeeded` replaces it.
                let has_shrunk = info.size < self.newest().size / 2;
                // `succeeded` returns the length of the trailing window. The core needs it before
                // `SnapshotTaken`, on which it compacts its log.
                member.raft.set_keep_entries(self.schedule.succeeded(*info, bytes, cx));
                if !is_stub {
                    cx.local.emit(Event::SnapshotTaken { position, size });
                    // A stub must not replace the snapshot before the peer that wanted it asks
                    // again.
                    self.demand.retain_snapshot(cx);
                    // Transfers that failed because there was only a stub can succeed now.
                    retry_transfers(member, cx);
                }
                member.raft.step(now, core::Input::SnapshotTaken { position });
                // Only the previous snapshot may have kept the log after a transfer beyond its limit.
                self.limit_retained_log(member, cx);
                if has_shrunk && !is_stub && cx.space().is_low() {
                    // The disk is low on space, and the previous snapshot, more than twice as
                    // large, stays until a second small one displaces it. That needs a new entry,
                    // so a leader appends a no-op; any other node's core rejects it. The zero token
                    // belongs to no request, and the core raises a zero time to that of its last
                    // entry. After the no-op, `should_reclaim_space` makes the second snapshot due,
                    // if snapshots are automatic.
                    let token = Token::ZERO;
                    let payload = Payload::Noop;
                    let time = LogTime::ZERO;
                    member.raft.step(now, core::Input::Propose { token, payload, time });
                }
                // Only one snapshot runs at a time, so the next may have waited for this one.
                self.serve_waiters(false, member, cx);
                self.take_if_due(member, cx);
            }
            Err(NotKept { recoverable: true, reason }) => {
                // `failed` delays the next attempt. A stub fails if the state machine's files were
                // deleted or replaced, and that must not delay the full snapshot that saves the
                // state.
                if !(is_stub && self.rescue.is_displaced()) {
                    self.schedule.failed(&cx.local);
                    // The space may have returned already, and a sleeping group measures rarely.
                    self.space_measured(cx.space());
                }
                // The waiters get the error. Backups keep waiting instead, and `serve_waiters` tries
                // a stream for them.
                self.backups.refuse_waiters(&reason, true, cx);
                self.serve_waiters(false, member, cx);
                cx.local.emit(Event::SnapshotAborted { position, reason });
                if self.rescue.is_due() {
                    self.take_if_due(member, cx);
                }
            }
            Err(NotKept { reason, .. }) => return Err(store_failed(reason)),
        }
        Ok(())
    }

    /// Retakes the newest snapshot if it is the unreadable one: members and a restart need it.
    /// Backups of older snapshots lose their files and must start again.
    fn replace_unreadable(&mut self, position: Position, member: &mut Member, cx: &mut Context) {
        if self.newest().meta.position == position {
            self.backups.release_before(position.index);
            let reason = "a transfer or a backup of it has failed".to_owned();
            self.fault_found(DataFault::Snapshot { position, reason }, Some(member), cx);
            self.tick_backups(Some(member), cx);
        }
    }

    /// Releases the log that slow members and backups retain beyond the limit.
    fn limit_retained_log(&mut self, member: &mut Member, cx: &mut Context) {
        let limit = self.schedule.retained_log_limit(cx);
        // The limit is in bytes of disk space, but the core counts only the entries' own size.
        let entries = cx.space().without_padding(limit).try_into().unwrap_or(usize::MAX);
        let newest = self.newest().meta.position.index;
        let mut released = member.raft.limit_retained_log(entries);
        if !cx.local.settings.snapshots_on_demand || !self.schedule.is_due(member.submitted(), cx) {
            // The log after the newest snapshot stays in any case.
            released = released.min(newest);
        } else if released > newest {
            // A stub is due, and the full snapshot that delays it retains too much log.
            self.demand.release();
        }
        if cx.space().is_short() {
            self.backups.release_before(released);
        }
        // A follower could not continue from such a snapshot, because the entries after it may be
        // compacted.
        for TransferStatus { node, position, .. } in self.transfers() {
            if position.index < released {
                let reason = format!(
                    "the log retained for {} exceeds the limit of {limit} bytes; the transfer \
                     restarts with a newer snapshot. If this repeats, raise the snapshot rate or \
                     the retained log limit",
                    View::of(&member.raft).name_of(node)
                );
                let ended = self.sender.abort(node, reason, &mut cx.local);
                self.transfer_ended(ended, Some(member), cx);
            }
        }
    }
}

/// The metadata of a snapshot of the submitted entries, if one can be taken.
fn next_meta(member: &Member, cx: &Context) -> Option<SnapshotMeta> {
    meta_at(member.raft.snapshot_point()?, member, cx)
}

fn meta_at(point: core::SnapshotPoint, member: &Member, cx: &Context) -> Option<SnapshotMeta> {
    let time = member.state_time()?;
    // The genesis has a format of its own, without sessions, and a snapshot at its position would
    // be read in that format.
    if point.position == GENESIS {
        return None;
    }
    Some(meta_with_time(point, time, cx))
}

/// The metadata for storing the genesis again, if that is still the state.
fn genesis_meta(point: core::SnapshotPoint, cx: &Context) -> Option<SnapshotMeta> {
    let can_store = point.position == GENESIS;
    can_store.then(|| meta_with_time(point, LogTime::ZERO, cx))
}

fn meta_with_time(point: core::SnapshotPoint, time: LogTime, cx: &Context) -> SnapshotMeta {
    let format = &cx.local.settings.machine;
    SnapshotMeta {
        instance: cx.local.instance(),
        position: point.position,
        time,
        membership: point.membership,
        terms: point.terms,
        machine_version: format.version,
        codec: format.codec.clone(),
    }
}

#[cfg(test)]
mod tests {
    use skiff_storage::DiskSpace;

    use super::*;
    use crate::testing::{commit, context, jobs, member};

    #[test]
    fn a_checkpoint_precedes_a_snapshot_on_a_full_disk() {
        let mut cx = context();
        let mut member = member();
        cx.local.settings.marks.kept = true;
        commit(&mut member, &mut cx);
        // An older checkpoint is in flight.
        member.checkpoint(&mut cx.local);
        commit(&mut member, &mut cx);
        jobs(&mut cx);
        cx.log.space_measured(Some(DiskSpace::default()), 0, &mut cx.local);
        Snapshots::default().take(false, &mut member, &mut cx);
        let mut jobs = jobs(&mut cx);
        jobs.retain(|job| matches!(job, Job::Checkpoint { .. } | Job::TakeSnapshot { .. }));
        assert!(matches!(jobs[..], [Job::Checkpoint { .. }, Job::TakeSnapshot { .. }]), "{jobs:?}");
    }
}
