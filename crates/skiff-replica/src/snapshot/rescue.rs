//! Saves the state of a node that finds its stored data corrupt or displaced.
//!
//! A running node has its whole state in its state machine, whatever has happened to its files. A
//! restart would lose that copy. So every finding has the same consequences:
//!
//! 1. The node takes a full snapshot at once, and retries until one is durable.
//! 2. Until then it compacts nothing, because any old entry may help a restart or a recovery.
//! 3. Until then its [status](RescueStatus) says that a restart may lose data.
//!
//! Two findings have a further consequence. A corrupt entry is compacted once a snapshot covers it,
//! and the held feed before it is saved. And no stub is stored while the state machine's files are
//! displaced, since a stub stands for them.
//!
//! For example, entry 8 is corrupt and entry 22 is applied. The node stores a snapshot at 22 and
//! compacts its log up to 8. A follower that needs entry 8 now gets the snapshot.
//!
//! An unapplied entry cannot be saved this way. The node then saves what it has applied, and takes
//! a second snapshot once it has applied that entry from its cache or installed a peer's snapshot.
//! If it fails to read the entry instead, it stops, and its next start repairs the log from a peer.
//!
//! A backup or a transfer of an older snapshot would delay the new snapshot, so the node ends it.
//!
//! The rescue lasts until there is space for the held feed too. A node that restarts before then
//! needs another member for the held commands that it has not saved.
//!
//! # Displaced files
//!
//! A node may have acknowledged writes to files that were already deleted. Those writes are in the
//! state machine too, so the snapshot saves them. What follows depends on the files:
//!
//! - **The snapshot's file.** The new snapshot replaces it, and writes resume. That is impossible
//!   for a snapshot that the node had received but not yet loaded, so that its status shows
//!   `applied` below `snapshot`. After a restart, that node rejoins.
//! - **The whole directory.** The node stores no snapshot in another directory that has taken the
//!   same path.
//! - **The state machine's file.** SQLite puts its file back by itself. With redb, all snapshots
//!   are full until a restart. The restarted node replays its log on the file that it finds, or
//!   restores the snapshot if that file is missing or too old.
//!
//! # Detection
//!
//! | Finding | When the node notices |
//! |---|---|
//! | A log entry is corrupt | When it is read for a member or a feed, or a host reclaims space |
//! | The newest snapshot is missing, or its header is corrupt | Within a second |
//! | The snapshot's content is corrupt | When the snapshot is sent to a member |
//! | The state machine's file was deleted or replaced | Within a second, and at each checkpoint |

use skiff_core::{Index, Instant};

use super::{Snapshots, genesis_meta, meta_at};
use crate::{
    apply::Member,
    context::Context,
    data_fault::{DataFault, FinalState, RescueStatus},
    log_io::Space,
};

/// A failed attempt is retried at once when the free space has grown by this fraction.
const GROWTH_DIVISOR: u64 = 8;

#[derive(Debug, Default)]
pub(super) struct Rescue {
    save: Save,
    /// Describes the latest finding.
    cause: String,
    /// The last unreadable entry, until it has left the log.
    corrupt: Option<Index>,
    /// The newest snapshot was reported as corrupt, and is not replaced yet.
    is_snapshot_corrupt: bool,
    /// Why the state machine's files are displaced.
    displaced: Option<String>,
    /// When to continue at the latest. A sleeping group has no other timer.
    continue_at: Option<Instant>,
    /// The entries that the last failed read has made this node compact.
    skipped: Option<Skipped>,
    /// The [space](space_for_snapshot) when the last attempt to save the state began.
    space_at_attempt: u64,
}

#[derive(Clone, Copy, Debug)]
struct Skipped {
    through: Index,
    count: u64,
}

/// The snapshot that must follow a finding. One that started earlier does not count: it may lack
/// entries that have been applied since, or be a stub for files that are gone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Save {
    #[default]
    Done,
    Due,
    InProgress,
}

impl Rescue {
    pub(super) fn is_due(&self) -> bool {
        self.save == Save::Due
    }

    pub(super) const fn is_displaced(&self) -> bool {
        self.displaced.is_some()
    }

    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.continue_at
    }

    pub(super) fn snapshot_started(&mut self, space: &Space) {
        if self.save == Save::Due {
            self.save = Save::InProgress;
            self.space_at_attempt = space_for_snapshot(space);
        }
    }

    pub(super) fn snapshot_ended(&mut self, is_durable: bool) {
        if self.save != Save::InProgress {
            return;
        }
        if is_durable {
            self.save = Save::Done;
            self.is_snapshot_corrupt = false;
        } else {
            self.save = Save::Due;
        }
    }

    /// A node without a running core can take no snapshot.
    pub(super) const fn suspend(&mut self) {
        self.continue_at = None;
    }

    /// Tells the core what it may compact, and notices when a corrupt entry has left the log.
    pub(super) fn advance(&mut self, member: &mut Member, cx: &Context) {
        if self.continue_at.is_none() && !self.is_unsaved() {
            return;
        }
        let submitted = member.submitted();
        let raft = &mut member.raft;
        // A leader may have truncated the entry.
        self.corrupt = self.corrupt.map(|index| index.min(raft.last().index));
        let uncovered = self.corrupt.filter(|index| *index > raft.snapshot().index);
        // The first snapshot ended before the corrupt entry. The state machine has that entry now,
        // so a second snapshot can cover it.
        if self.save == Save::Done && uncovered.is_some_and(|index| index <= submitted) {
            self.save = Save::Due;
        }
        raft.pause_compaction(self.save != Save::Done || uncovered.is_some());
        raft.compact_corrupt(self.corrupt);
        self.corrupt = self.corrupt.filter(|index| *index > raft.base().index);

        let next = cx.local.now.after(cx.local.timeouts.election);
        self.continue_at = self.is_unsaved().then_some(next);
    }

    /// The last entry to compact after a failed read that started at `from`, at most `submitted`.
    ///
    /// The failure does not tell which entry of the read is corrupt, or how many are. A follower
    /// that already has entry `from` makes the leader read again just after it. One entry at a time
    /// would cost a snapshot each, so every consecutive failure skips twice as many.
    fn skip_unreadable(&mut self, from: Index, submitted: Index) -> Index {
        let count = match self.skipped {
            // The compaction for an earlier failure is still to come.
            Some(skipped) if from <= skipped.through => return from,
            Some(skipped) if from == skipped.through.next() => skipped.count.saturating_mul(2),
            _ => 1,
        };
        let through = Index(from.0.saturating_add(count - 1)).min(submitted);
        self.skipped = Some(Skipped { through, count });
        through
    }

    pub(super) fn is_unsaved(&self) -> bool {
        self.save != Save::Done || self.corrupt.is_some()
    }
}

/// The free space, or zero while the disk is full: under a quota, the measurement is misleading.
fn space_for_snapshot(space: &Space) -> u64 {
    if space.why_full().is_some() {
        return 0;
    }
    space.room().map_or(u64::MAX, |room| room.free)
}

impl Snapshots {
    pub(crate) fn rescue_status(&self) -> RescueStatus<'_> {
        let rescue = &self.rescue;
        RescueStatus {
            unsaved: rescue.is_unsaved().then_some(rescue.cause.as_str()),
            displaced: rescue.displaced.as_deref(),
        }
    }

    /// Records a finding, and starts the snapshot if the finding is new.
    pub(crate) fn fault_found(
        &mut self,
        fault: DataFault,
        member: Option<&mut Member>,
        cx: &mut Context,
    ) {
        let Some(cause) = self.record(fault, member.as_deref()) else { return };
        self.save_soon(cause, cx.local.now);
        if let Some(member) = member {
            self.take_if_due(member, cx);
        }
    }

    /// Records that the log cannot be read from the submitted entry `from` on.
    pub(crate) fn read_failed(&mut self, from: Index, member: &mut Member, cx: &mut Context) {
        let through = self.rescue.skip_unreadable(from, member.submitted());
        self.fault_found(DataFault::Log { through }, Some(member), cx);
    }

    /// Makes a snapshot due with the next tick, even if an earlier one has just failed.
    pub(crate) fn save_soon(&mut self, cause: String, now: Instant) {
        self.rescue.save = Save::Due;
        self.rescue.cause = cause;
        self.rescue.continue_at = Some(now);
        self.schedule.retry_now();
    }

    /// The store has its files or more space again, so a failed snapshot may now succeed.
    pub(crate) fn retry_rescue(&mut self) {
        if self.rescue.is_due() {
            self.schedule.retry_now();
        }
    }

    /// Unsaved state must not wait for the delay after a snapshot that lacked space.
    ///
    /// The comparison is with the start of that snapshot. One that fills the disk and is removed
    /// therefore does not cancel its own delay.
    pub(crate) fn space_measured(&mut self, space: &Space) {
        let before = self.rescue.space_at_attempt;
        if space_for_snapshot(space) > before.saturating_add(before / GROWTH_DIVISOR) {
            self.retry_rescue();
        }
    }

    pub(crate) fn final_state(&self, member: &Member, cx: &Context) -> FinalState {
        // A state machine that is ahead of the submitted entries does not match its sessions.
        let is_replayed = member.submitted() >= member.stored();
        let point = member.raft.snapshot_point_at(member.submitted()).filter(|_| is_replayed);
        let meta = point.and_then(|point| {
            genesis_meta(point.clone(), cx).or_else(|| meta_at(point, member, cx))
        });
        let newest = &self.newest().meta;
        let rescue = &self.rescue;
        let is_uncovered = rescue.corrupt.is_some_and(|index| index > newest.position.index);
        let is_unsaved = rescue.save != Save::Done || is_uncovered;
        FinalState {
            meta,
            newest: newest.position,
            is_stub: newest.is_stub(),
            unsaved: is_unsaved.then(|| rescue.cause.clone()),
            was_displaced: rescue.is_displaced(),
            stopped_at: None,
        }
    }

    /// Returns the description of a finding that is new and still matters.
    fn record(&mut self, fault: DataFault, member: Option<&Member>) -> Option<String> {
        let newest = self.newest().meta.position;
        let rescue = &mut self.rescue;
        match fault {
            DataFault::Log { through } => {
                // Without a core, the log is being loaded or repaired, which finds the same.
                let base = member?.raft.base().index;
                if through <= rescue.corrupt.unwrap_or(base) {
                    return None;
                }
                rescue.corrupt = Some(through);
                Some(format!("log entry {through} cannot be read"))
            }
            DataFault::Snapshot { position, reason } => {
                if member.is_none() || position != newest || rescue.is_snapshot_corrupt {
                    return None;
                }
                rescue.is_snapshot_corrupt = true;
                Some(format!("the snapshot at {position} cannot be read: {reason}"))
            }
            DataFault::MachineDisplaced { reason } => {
                let is_new = rescue.displaced.is_none();
                rescue.displaced = Some(reason.clone());
                is_new.then_some(reason)
            }
            DataFault::MachineInPlace => {
                rescue.displaced = None;
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use skiff_storage::DiskSpace;

    use super::*;
    use crate::testing::context;

    /// Measures the free space in MiB. Returns whether the next attempt may start at once.
    fn retries_with(free: u64, snapshots: &mut Snapshots, cx: &mut Context) -> bool {
        let room =
            DiskSpace { free: free << 20, total: 1 << 40, step: 16 << 20, ..Default::default() };
        cx.log.space_measured(Some(room), 0, &mut cx.local);
        snapshots.space_measured(cx.space());
        snapshots.schedule.may_start(false, cx.local.now)
    }

    fn fail_attempt(snapshots: &mut Snapshots, cx: &Context) {
        snapshots.rescue.snapshot_started(cx.space());
        snapshots.rescue.snapshot_ended(false);
        snapshots.schedule.failed(&cx.local);
    }

    #[test]
    fn a_failed_attempt_is_retried_whenever_clearly_more_space_is_free() {
        let cx = &mut context();
        let snapshots = &mut Snapshots::default();
        snapshots.save_soon("a test".to_owned(), cx.local.now);
        assert!(retries_with(0, snapshots, cx));
        fail_attempt(snapshots, cx);
        assert!(!retries_with(50, snapshots, cx), "the disk is still full");
        assert!(retries_with(500, snapshots, cx));

        // This attempt fills the disk, and its file is removed.
        fail_attempt(snapshots, cx);
        assert!(!retries_with(0, snapshots, cx));
        assert!(!retries_with(510, snapshots, cx));
        assert!(retries_with(1000, snapshots, cx));
    }

    #[test]
    fn consecutive_failed_reads_skip_ever_more_entries() {
        let mut rescue = Rescue::default();
        let mut skip = |from| rescue.skip_unreadable(Index(from), Index(100)).0;
        assert_eq!([skip(2), skip(3), skip(5), skip(9)], [2, 4, 8, 16]);
        assert_eq!(skip(9), 9, "a repeated failure is no new finding");
        assert_eq!(skip(97), 97, "a failure elsewhere starts with one entry");
        assert_eq!([skip(98), skip(100)], [99, 100]);
    }
}
