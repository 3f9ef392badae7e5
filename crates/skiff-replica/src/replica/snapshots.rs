//! Taking snapshots of the own machine, and giving the machine one that was installed.

use std::collections::VecDeque;

use skiff_core::{self as core, Entry, Index, Instant, LogTime, Payload, Position, Token};
use skiff_storage::{SnapshotInfo, SnapshotMeta};

use super::{Phase, Replica};
use crate::{
    error::{NotKept, ReplicaError},
    event::Event,
    job::Job,
    types::GENESIS,
};

/// After a failure the next try waits for so many longest election timeouts, and for twice as long each
/// time up to so many doublings.
const PAUSE: u64 = 10;
const DOUBLINGS_MAX: u32 = 6;
/// Small writes take far more disk space than their entries. A snapshot is also due after this much
/// padding, or after padding has taken this fraction of the available space.
const PADDING_MAX: u64 = 256 << 20;
const PADDING_DIVISOR: u64 = 4;

/// The snapshots of a member.
#[derive(Debug, Default)]
pub(crate) struct Shelf {
    /// The newest that is durable.
    pub(super) newest: SnapshotInfo,
    /// The one that is being taken, and how much was applied since the one before.
    taking: Option<(Position, u64)>,
    /// So many bytes of entries were handed to the machine since the newest was taken.
    bytes: u64,
    /// The log's padding since the newest snapshot, in bytes.
    pub(super) padding: u64,
    /// After a failure: when to try again, and how often it has failed.
    again_at: Option<Instant>,
    failures: u32,
    /// Those that the machine is being given, in order.
    restoring: VecDeque<Position>,
    /// While the disk is full: the index and time of the last attempt to reclaim space.
    reclaimed: Option<(Index, Instant)>,
}

impl Shelf {
    pub(super) fn new(newest: SnapshotInfo) -> Self {
        Self { newest, ..Self::default() }
    }

    fn is_padded(&self, available: u64) -> bool {
        self.padding > PADDING_MAX.max(self.newest.size).min(available / PADDING_DIVISOR)
    }

    pub(super) const fn taking(&self) -> Option<Position> {
        match self.taking {
            Some((position, _)) => Some(position),
            None => None,
        }
    }

    /// A snapshot is durable here. One may take the place of another that covers as much.
    pub(super) fn has(&mut self, info: SnapshotInfo) {
        if info.meta.position.index >= self.newest.meta.position.index {
            self.newest = info;
        }
    }
}

impl Replica {
    /// These entries were handed to the machine: perhaps it is time for a snapshot.
    pub(super) fn handed(&mut self, entries: &[Entry]) {
        let Phase::Member(member) = &mut self.phase else { return };
        let bytes: usize = entries.iter().map(Entry::size).sum();
        member.shelf.bytes += bytes as u64;
        self.snapshot_if_due();
        self.grant_wishes(false);
    }

    /// Starts a snapshot if the policy calls for one. Also called when a snapshot completes and on
    /// every timeout, because a due snapshot may have to wait for the previous one, for a transfer
    /// or for a retry, and an idle node applies no entry that would trigger it.
    pub(super) fn snapshot_if_due(&mut self) {
        let Phase::Member(member) = &self.phase else { return };
        let Shelf { newest, bytes, .. } = &member.shelf;
        let count = member.given.0.saturating_sub(newest.meta.position.index.0);
        let policy = &self.settings.snapshots;
        let is_padded = policy.entries.or(policy.bytes).is_some()
            && member.shelf.is_padded(self.vacancy.available());
        if count > 0 && (is_padded || policy.is_due(count, *bytes, newest.size)) {
            self.take_snapshot(false);
        }
        self.reclaim_space();
    }

    /// Deleted data leaves the disk only through a snapshot, so a full node tries one whenever it
    /// has applied further entries.
    fn reclaim_space(&mut self) {
        let Phase::Member(member) = &mut self.phase else { return };
        let policy = &self.settings.snapshots;
        if !self.vacancy.is_low() || policy.entries.or(policy.bytes).is_none() {
            member.shelf.reclaimed = None;
            return;
        }
        let first = (member.shelf.newest.meta.position.index, self.now);
        let (index, at) = *member.shelf.reclaimed.get_or_insert(first);
        let is_due = self.now.since(at) >= PAUSE * self.settings.core.max_election_timeout;
        if is_due && member.given > index && member.shelf.taking.is_none() {
            member.shelf.again_at = None;
            self.take_snapshot(false);
        }
    }

    /// Whether the [`Job::TakeSnapshot`] in progress serves a backup and must not be stored. The
    /// driver reports its size and checksum as usual, and produces its content on demand for each
    /// [`Job::ReadPiece`] that [reads a stream](Self::reads_stream).
    #[must_use]
    pub const fn is_streaming(&self) -> bool {
        self.copies.streaming
    }

    /// A snapshot cannot be read. Members may need the newest: another is taken in its place. For that the files of
    /// older ones may go, also while they are copied; who copies them begins anew.
    pub(super) fn replace_snapshot(&mut self, position: Position) {
        if let Phase::Member(member) = &self.phase
            && member.shelf.newest.meta.position == position
        {
            self.copies.give_up_before(position.index);
            self.take_snapshot(false);
            self.tend_copies();
        }
    }

    /// Takes a snapshot of what the machine was handed so far, unless one is being taken, or that was
    /// just tried and nobody asks for it, or the file of one that is on its way to somebody would have to go.
    pub(super) fn take_snapshot(&mut self, is_asked_for: bool) {
        let (now, format) = (self.now, &self.settings.machine);
        let Phase::Member(member) = &mut self.phase else { return };
        let newest = member.shelf.newest.meta.position;
        let waits = !is_asked_for && member.shelf.again_at.is_some_and(|at| now < at);
        // What the core has ready comes to the machine after what is asked of it now.
        let stands = member
            .raft
            .mark_point()
            .is_some_and(|(at, _)| member.marks.stands_at(at.index) && at.index == member.given);
        let is_old = |position: Position| position.index < newest.index;
        let is_sent = self.transfers.positions().any(is_old) || self.copies.positions().any(is_old);
        let size = member.shelf.newest.size.saturating_add(member.shelf.bytes);
        let streams = self.policy.stream_backups
            && self.copies.awaits_backup()
            && (member.shelf.failures > 0 || !self.vacancy.holds_snapshot(size));
        if waits || !stands || (is_sent && !streams) || member.shelf.taking.is_some() {
            return;
        }
        let Some(time) = member.latest_time() else {
            if is_asked_for && member.raft.leader().is_none() {
                self.refuse_wishes(
                    "nobody leads, and until then it is not known of which time it is",
                );
            }
            return; // It is with the next entry.
        };
        let Some(point) = member.raft.snapshot_point() else { return };
        if point.position == GENESIS {
            return; // What a cluster begins with is told apart by its place, and has another form.
        }
        let meta = SnapshotMeta {
            instance: self.identity.instance.unwrap_or_default(),
            position: point.position,
            time,
            membership: point.membership,
            terms: point.terms,
            machine_version: format.version,
            codec: format.codec.clone(),
        };
        member.shelf.taking = Some((point.position, member.shelf.bytes));
        self.copies.streaming = streams;
        if streams {
            return self.jobs.push_back(Job::TakeSnapshot { meta: Box::new(meta) });
        }
        member.shelf.reclaimed = member.shelf.reclaimed.map(|_| (member.given, now));
        self.tell(Event::SnapshotStarted { position: point.position });
        self.jobs.push_back(Job::TakeSnapshot { meta: Box::new(meta) });
        // The log is compacted only as far as the machine has a mark.
        self.make_mark();
    }

    /// The snapshot that was being taken is durable, or is not and will not be.
    pub(super) fn snapshot_taken(
        &mut self,
        position: Position,
        result: Result<Box<SnapshotInfo>, NotKept>,
    ) {
        let (now, patience) = (self.now, self.settings.core.max_election_timeout);
        let Phase::Member(member) = &mut self.phase else { return };
        let shelf = &mut member.shelf;
        let Some((_, bytes)) = shelf.taking.take_if(|(taken, _)| *taken == position) else {
            return;
        };
        match result {
            result if self.copies.streaming => self.stream_ready(result),
            Ok(info) => {
                let shrank = info.size < shelf.newest.size / 2;
                // The trailing window is measured in entries, so it could keep all the padding.
                let mut keep = self.settings.core.keep_entries;
                if shelf.is_padded(self.vacancy.available()) || self.vacancy.is_low() {
                    let count = position.index.0.saturating_sub(shelf.newest.meta.position.index.0);
                    keep = keep.min(count / PADDING_DIVISOR);
                }
                member.raft.set_keep_entries(keep);
                shelf.padding = 0;
                shelf.bytes = shelf.bytes.saturating_sub(bytes);
                (shelf.again_at, shelf.failures) = (None, 0);
                let size = info.size;
                shelf.has(*info);
                self.tell(Event::SnapshotTaken { position, size });
                self.step_core(core::Input::SnapshotTaken { position });
                if shrank && self.vacancy.is_low() {
                    // The store keeps two snapshots. A further entry allows a second small one,
                    // which displaces the large one. Only a leader appends it.
                    let (token, payload, time) = (Token::ZERO, Payload::Noop, LogTime::ZERO);
                    self.step_core(core::Input::Propose { token, payload, time });
                }
                self.grant_wishes(false);
                self.snapshot_if_due();
            }
            Err(NotKept { recoverable: true, reason }) => {
                let pause = (PAUSE * patience) << shelf.failures.min(DOUBLINGS_MAX);
                shelf.again_at = Some(now.after(pause));
                shelf.failures = shelf.failures.saturating_add(1);
                self.snapshot_failed(&reason);
                self.tell(Event::SnapshotAborted { position, reason });
            }
            Err(NotKept { reason, .. }) => {
                self.fail(ReplicaError::Store { reason, damaged: false })
            }
        }
    }

    /// The machine is to be given the state of a snapshot that was installed.
    pub(super) fn restore_snapshot(&mut self, position: Position) -> Option<Job> {
        let Phase::Member(member) = &mut self.phase else { return None };
        member.shelf.restoring.push_back(position);
        member.hands_state(member.shelf.newest.meta.time);
        Some(Job::RestoreSnapshot { position, node: self.identity.node })
    }

    /// The machine has the state of a snapshot.
    pub(super) fn snapshot_restored(&mut self, result: Result<(), String>) {
        let Phase::Member(member) = &mut self.phase else { return };
        let Some(position) = member.shelf.restoring.pop_front() else { return };
        if let Err(reason) = result {
            if !member.shelf.restoring.is_empty() || member.raft.base().index > position.index {
                // The machine was so slow that the file had to go: the next is newer, and replaces all.
                return;
            }
            return self.fail(ReplicaError::MachineState { action: "take", reason });
        }
        member.applied = member.applied.max(position.index);
        member.given = member.given.max(position.index);
        member.shelf.bytes = 0;
        member.digests.forget_own();
        self.mark_restored(position);
        self.step_core(core::Input::SnapshotRestored { position });
        self.grant_wishes(true);
        self.calls.applied(position.index);
    }
}
