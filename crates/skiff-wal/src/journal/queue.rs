//! The changes that wait for the journal's thread, and that thread's loop.

use std::{
    collections::{BTreeSet, VecDeque},
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Condvar, Mutex, MutexGuard, PoisonError, mpsc},
    thread,
    time::{Duration, Instant},
};

use skiff_storage::{Done, StoreError};

use super::{
    lock,
    reclaim::Reclaimer,
    writer::{Change, Writer},
};
use crate::disk::files::FileDisk;

/// A round takes no further change beyond this size, so that it usually is one batch.
const ROUND_BYTES: usize = 768 << 10;
/// A round of this many groups lasts at least `BUSY_ROUND`, so that more writes share the next sync.
const BUSY_GROUPS: usize = 4;
const BUSY_ROUND: Duration = Duration::from_millis(2);
/// The least that one step of reclaiming copies. It keeps pace with larger rounds.
const RECLAIM_BYTES: usize = 256 << 10;
const RECLAIM_RETRY: Duration = Duration::from_secs(5);
/// The journal is sealed after this long without a change.
const SEAL_DELAY: Duration = Duration::from_millis(50);
const WATERMARK_INTERVAL: Duration = Duration::from_millis(250);

type Item = (u64, Change, Done);

#[derive(Default)]
pub(super) struct Queue {
    pub(super) waiting: Mutex<Waiting>,
    wake: Condvar,
}

#[derive(Default)]
pub(super) struct Waiting {
    changes: VecDeque<Item>,
    /// How often the queued changes were revoked, because they may depend on a failed one.
    pub(super) revocations: u64,
    /// The failure that has ended the journal.
    pub(super) failure: Option<StoreError>,
    is_closing: bool,
    is_idle: bool,
}

impl Queue {
    pub(super) fn push(
        &self,
        mut waiting: MutexGuard<'_, Waiting>,
        item: Item,
    ) -> Result<(), StoreError> {
        waiting.failure.clone().map_or(Ok(()), Err)?;
        waiting.changes.push_back(item);
        if mem::take(&mut waiting.is_idle) {
            drop(waiting);
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Blocks until the change is durable.
    pub(super) fn commit(&self, group: u64, change: Change) -> Result<(), StoreError> {
        let (sender, result) = mpsc::sync_channel(1);
        let done = Done::new(move |result| drop(sender.send(result)));
        self.push(lock(&self.waiting), (group, change, done))?;
        result.recv().unwrap_or_else(|_| Err(panicked()))
    }

    /// Makes the thread finish the queued changes and end.
    pub(super) fn close(&self) {
        lock(&self.waiting).is_closing = true;
        self.wake.notify_one();
    }

    pub(super) fn run(&self, mut writer: Writer<FileDisk>) {
        let result = catch_unwind(AssertUnwindSafe(|| self.serve(&mut writer)));
        if let Err(error) = result.unwrap_or_else(|_| Err(panicked())) {
            lock(&self.waiting).failure = Some(error.clone());
            self.revoke(Vec::new(), &error);
        }
    }

    fn serve(&self, writer: &mut Writer<FileDisk>) -> Result<(), StoreError> {
        let (mut reclaimer, mut delay) = (Reclaimer::default(), Duration::ZERO);
        let (mut reclaim_at, mut watermark_at) = (Instant::now(), Instant::now());
        while let Some((changes, bytes)) = self.take(delay) {
            // A failure either poisons the directory or is retried.
            if !changes.is_empty() {
                let (began, count) = (Instant::now(), changes.len());
                self.write(writer, changes);
                if count >= BUSY_GROUPS && bytes < ROUND_BYTES {
                    thread::sleep(BUSY_ROUND.saturating_sub(began.elapsed()));
                }
            } else if !delay.is_zero() {
                let _retried = writer.seal();
            }
            let now = Instant::now();
            if now >= watermark_at {
                watermark_at = now + WATERMARK_INTERVAL;
                let _retried = writer.record_watermark();
            }
            delay = if writer.is_sealed() { RECLAIM_RETRY } else { SEAL_DELAY };
            match (now >= reclaim_at).then(|| reclaimer.step(writer, bytes.max(RECLAIM_BYTES))) {
                Some(Ok(true)) => delay = Duration::ZERO,
                Some(Err(error)) => {
                    tracing::warn!(%error, "cannot reclaim space in the journal; retrying");
                    reclaim_at = now + RECLAIM_RETRY;
                }
                Some(Ok(false)) | None => {}
            }
            writer.log.directory.check()?;
        }
        writer.seal()
    }

    /// Waits up to `delay` for a round's changes, at most one of each group. A node has one write in
    /// flight, so groups take turns. `None` once the queue is closed and empty.
    fn take(&self, delay: Duration) -> Option<(Vec<Item>, usize)> {
        let waited = self.wake.wait_timeout_while(lock(&self.waiting), delay, |waiting| {
            waiting.is_idle = waiting.changes.is_empty() && !waiting.is_closing;
            waiting.is_idle
        });
        let (mut waiting, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let (mut groups, mut bytes) = (BTreeSet::new(), 0);
        for (group, change, _) in &waiting.changes {
            if bytes >= ROUND_BYTES || !groups.insert(*group) {
                break;
            }
            bytes += change.size();
        }
        (bytes > 0 || !waiting.is_closing)
            .then(|| (waiting.changes.drain(..groups.len()).collect(), bytes))
    }

    fn write(&self, writer: &mut Writer<FileDisk>, changes: Vec<Item>) {
        let (mut records, mut callbacks) = (Vec::new(), Vec::new());
        for (group, change, done) in changes {
            let record = change.into_record(group, &lock(&writer.logs.table));
            match record {
                Ok(record) => {
                    records.push(record);
                    callbacks.push(done);
                }
                Err(error) => done.call(Err(error)),
            }
        }
        let appended = writer.round(records, None);
        callbacks.drain(..appended.durable).for_each(|done| done.call(Ok(())));
        if let Some(error) = appended.error {
            self.revoke(callbacks, &error);
        }
    }

    fn revoke(&self, mut failed: Vec<Done>, error: &StoreError) {
        let mut waiting = lock(&self.waiting);
        waiting.revocations += 1;
        failed.extend(waiting.changes.drain(..).map(|(.., done)| done));
        drop(waiting);
        failed.into_iter().for_each(|done| done.call(Err(error.clone())));
    }
}

fn panicked() -> StoreError {
    StoreError::Poisoned { reason: "the journal's thread panicked".to_owned() }
}
