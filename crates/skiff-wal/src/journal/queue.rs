//! The changes that wait for the journal's thread, and that thread's loop.
//!
//! The *journal* is the one log that all Raft groups of a host share. Its thread takes the changes
//! for one *flush*, makes them durable, normally with one sync, and calls the groups back. Between
//! two flushes it does a bounded amount of upkeep, so that upkeep delays no write for long. There
//! are three kinds:
//!
//! - *Sealing* follows the last flush of an idle journal with a summary of the groups' states, so
//!   that corruption of that flush can be traced to the groups that it affects.
//! - The *watermark* records outside the journal how far it was synced before the last flush, so
//!   that a loss of that data is detected.
//! - *Reclaiming* frees the oldest file, after copying what is still needed from it to the end.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    sync::{MutexGuard, mpsc},
    thread,
    time::{Duration, Instant},
};

use skiff_storage::{Done, StoreError, StoreReserve};

use super::{
    reclaim::Reclaimer,
    writer::{Change, Writer},
};
use crate::{
    disk::files::FileDisk,
    write::queue::{Pending, Waiting, WriterQueue, fail_all},
};

/// A flush takes no further change beyond this size, so that it usually is one batch.
const FLUSH_BYTES: usize = 768 << 10;
/// A flush of this many groups lasts at least `BUSY_FLUSH_MIN`, so that more writes share the next
/// sync.
const BUSY_GROUPS: usize = 4;
const BUSY_FLUSH_MIN: Duration = Duration::from_millis(2);
/// The least that one step of reclaiming copies. A step after a larger flush copies more.
const RECLAIM_BYTES: usize = 256 << 10;
/// The most, so that a step takes little of the space that is reserved for a full volume, and
/// delays writes only briefly.
const RECLAIM_BYTES_MAX: usize = 2 << 20;
/// The pause after a failed step of reclaiming.
const RECLAIM_RETRY: Duration = Duration::from_secs(5);
/// An idle journal looks this often whether another program has taken the free space.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The journal is sealed after this long without a change.
const SEAL_DELAY: Duration = Duration::from_millis(50);
/// Each update of the watermark costs a sync, so it does not follow every flush.
const WATERMARK_INTERVAL: Duration = Duration::from_millis(250);

/// A change of one group, and the callback for its result.
pub(super) struct Queued {
    pub(super) group: u64,
    pub(super) change: Change,
    pub(super) done: Done,
}

/// The changes that share a sync.
struct Flush {
    changes: Vec<Queued>,
    bytes: usize,
}

pub(super) type Queue = WriterQueue<PendingChanges>;

/// The changes that wait for the journal's thread.
#[derive(Default)]
pub(super) struct PendingChanges {
    changes: VecDeque<Queued>,
    /// How often the changes of all groups were revoked (failed without being written), and how
    /// often those of a single group.
    revocations: u64,
    group_revocations: BTreeMap<u64, u64>,
    /// When the thread began its present work; `None` while it waits for a change.
    busy_since: Option<Instant>,
    /// The writer's reserve, as of the end of its last work.
    reserve: StoreReserve,
    /// The number of [rounds](super::rounds) in progress.
    open_rounds: usize,
    /// Whether all `changes` are writes that wait for the end of a round.
    awaits_round: bool,
}

impl PendingChanges {
    /// How often a group's queued changes were revoked, because they may depend on a failed one.
    pub(super) fn revocations(&self, group: u64) -> u64 {
        self.revocations + self.group_revocations.get(&group).unwrap_or(&0)
    }
}

impl Pending for PendingChanges {
    fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    fn is_due(&self) -> bool {
        !self.is_empty() && !self.awaits_round
    }

    fn revoke(&mut self) -> Vec<Done> {
        self.revocations += 1;
        self.changes.drain(..).map(|queued| queued.done).collect()
    }
}

impl Queue {
    /// For how long the thread has been in one flush and its upkeep.
    pub(super) fn busy_for(&self) -> Duration {
        let waiting = self.lock();
        // A failed journal has no thread, and must not count as hung.
        if waiting.check().is_err() {
            return Duration::ZERO;
        }
        waiting.pending.busy_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    pub(super) fn reserve(&self) -> StoreReserve {
        self.lock().pending.reserve
    }

    pub(super) fn push(
        &self,
        mut waiting: MutexGuard<'_, Waiting<PendingChanges>>,
        queued: Queued,
    ) -> Result<(), StoreError> {
        waiting.check()?;
        let pending = &mut waiting.pending;
        // Any other change has a thread that is blocked until the change is durable.
        let may_wait = pending.open_rounds > 0 && matches!(queued.change, Change::Write(_));
        pending.awaits_round = may_wait && !pending.is_due();
        pending.changes.push_back(queued);
        if pending.is_due() {
            self.unlock_and_wake(waiting);
        }
        Ok(())
    }

    pub(super) fn begin_round(&self) {
        self.lock().pending.open_rounds += 1;
    }

    /// Makes all queued writes due. The rounds of several threads may overlap without a break, so
    /// a write cannot wait for all of them.
    pub(super) fn end_round(&self) {
        let mut waiting = self.lock();
        waiting.pending.open_rounds -= 1;
        waiting.pending.awaits_round = false;
        if waiting.pending.is_due() {
            self.unlock_and_wake(waiting);
        }
    }

    /// Blocks until the change is durable.
    pub(super) fn commit(&self, group: u64, change: Change) -> Result<(), StoreError> {
        let (sender, result) = mpsc::sync_channel(1);
        let done = Done::new(move |result| drop(sender.send(result)));
        self.push(self.lock(), Queued { group, change, done })?;
        result.recv().unwrap_or_else(|_| Err(panicked()))
    }

    /// The body of the journal's thread. After a failure or a panic, every change is refused.
    /// `on_recovery` is called when a shortage of space ends, before a write benefits from that.
    pub(super) fn run(&self, mut writer: Writer<FileDisk>, on_recovery: &dyn Fn()) {
        self.supervise(|| self.serve(&mut writer, on_recovery), panicked);
    }

    /// Alternates between flushes and upkeep until the queue is closed and empty, and then seals
    /// the journal. Fails once the directory is poisoned, for example by a failed sync of a flush,
    /// or if the final seal fails.
    fn serve(
        &self,
        writer: &mut Writer<FileDisk>,
        on_recovery: &dyn Fn(),
    ) -> Result<(), StoreError> {
        let mut reclaimer = Reclaimer::default();
        let mut reclaim_at = Instant::now();
        let mut watermark_at = Instant::now();
        // How long the thread may wait for a change before upkeep is due.
        let mut delay = Duration::ZERO;
        let mut was_short = false;
        while let Some(flush) = self.take(delay, writer.space().for_groups()) {
            // Twice the flush, so that reclaiming gains on the writes even if half of what it frees
            // must be copied.
            let reclaim_bytes = (2 * flush.bytes).clamp(RECLAIM_BYTES, RECLAIM_BYTES_MAX);
            // The writer refuses large changes while the journal is short of space, so it measures
            // before each flush. `on_recovery` refreshes the figures that the groups see.
            writer.update_space();
            if was_short && !writer.space().is_short() {
                on_recovery();
            }
            was_short = writer.space().is_short();
            // The errors that are ignored below either poison the directory, which ends the loop,
            // or are retried by a later iteration.
            if !flush.changes.is_empty() {
                self.write_paced(writer, flush);
            } else if !delay.is_zero() {
                // The wait has timed out, so the journal is idle. With a zero delay the thread has
                // not waited, and an empty flush proves nothing.
                let _retried = writer.seal();
            }

            let now = Instant::now();
            if now >= watermark_at {
                watermark_at = now + WATERMARK_INTERVAL;
                let _retried = writer.record_watermark();
            }

            delay = if writer.is_sealed() { IDLE_INTERVAL } else { SEAL_DELAY };
            if now >= reclaim_at {
                match reclaimer.step(writer, reclaim_bytes) {
                    // There may be more to reclaim, so the next iteration does not wait.
                    Ok(true) => delay = Duration::ZERO,
                    Ok(false) => {}
                    Err(error) => {
                        tracing::warn!(%error, "cannot reclaim space in the journal; retrying");
                        reclaim_at = now + RECLAIM_RETRY;
                    }
                }
            }
            writer.log.directory.check()?;
        }
        writer.seal()
    }

    /// Waits up to `delay` for a flush's changes. `None` once the queue is closed and empty.
    fn take(&self, delay: Duration, reserve: StoreReserve) -> Option<Flush> {
        let mut waiting = self.lock();
        waiting.pending.reserve = reserve;
        waiting.pending.busy_since = None;
        let mut waiting = self.wait(waiting, Some(delay))?;
        let pending = &mut waiting.pending;
        pending.busy_since = Some(Instant::now());
        // A record is built from the group's durable state, so a flush ends before a group's second
        // change. A node has one write in flight, so that rarely shortens it.
        let mut groups = BTreeSet::new();
        let mut bytes = 0;
        for queued in &pending.changes {
            if bytes >= FLUSH_BYTES || !groups.insert(queued.group) {
                break;
            }
            bytes += queued.change.size();
        }
        let changes = pending.changes.drain(..groups.len()).collect();
        Some(Flush { changes, bytes })
    }

    fn write_paced(&self, writer: &mut Writer<FileDisk>, flush: Flush) {
        let began = Instant::now();
        let is_busy = flush.changes.len() >= BUSY_GROUPS && flush.bytes < FLUSH_BYTES;
        self.write(writer, flush.changes);
        if is_busy {
            thread::sleep(BUSY_FLUSH_MIN.saturating_sub(began.elapsed()));
        }
    }

    fn write(&self, writer: &mut Writer<FileDisk>, changes: Vec<Queued>) {
        let mut records = Vec::new();
        let mut callbacks = Vec::new();
        for Queued { group, change, done } in changes {
            match writer.prepare(group, change) {
                Ok(record) => {
                    records.push(record);
                    callbacks.push(done);
                }
                Err(error) => self.revoke_group(group, done, &error),
            }
        }
        // Followers retry refused writes all the time, and empty flushes would use up the reserve.
        if records.is_empty() {
            return;
        }
        let appended = writer.flush(records, None);
        for done in callbacks.drain(..appended.durable) {
            done.call(Ok(()));
        }
        if let Some(error) = appended.error {
            self.revoke(callbacks, &error);
        }
    }

    /// Fails a change, and the queued changes of its group that follow it.
    fn revoke_group(&self, group: u64, done: Done, error: &StoreError) {
        let mut failed = vec![done];
        let mut waiting = self.lock();
        let pending = &mut waiting.pending;
        *pending.group_revocations.entry(group).or_default() += 1;
        // Rarely true, and rebuilding the queue for each of many refusals would be slow.
        if pending.changes.iter().any(|queued| queued.group == group) {
            for queued in mem::take(&mut pending.changes) {
                if queued.group == group {
                    failed.push(queued.done);
                } else {
                    pending.changes.push_back(queued);
                }
            }
        }
        drop(waiting);
        fail_all(failed, error);
    }

    /// Fails these changes and all queued ones, which may follow them in their groups' logs.
    fn revoke(&self, mut failed: Vec<Done>, error: &StoreError) {
        let mut waiting = self.lock();
        failed.extend(waiting.pending.revoke());
        drop(waiting);
        fail_all(failed, error);
    }
}

fn panicked() -> StoreError {
    StoreError::Poisoned { reason: "the journal's thread panicked".to_owned() }
}
