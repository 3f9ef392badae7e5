//! Simulates a durable state machine, such as an embedded database. A crash may lose any suffix of
//! the batches committed since the last checkpoint.

use std::{
    io::Read,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use skiff_replica::{
    Batch, Checkpoint, Index, LogTime, MachineError, Opened, Position, SnapshotWriter, Snapshots,
    StateMachine,
};

/// The state machine's storage, which survives a process restart.
#[derive(Clone, Debug, Default)]
pub(crate) struct Store(Arc<Mutex<Contents>>);

#[derive(Debug, Default)]
struct Contents {
    /// The last checkpoint, which survives any crash.
    checkpointed: Option<Checkpointed>,
    /// The later batches, oldest first.
    batches: Vec<CommittedBatch>,
}

/// A checkpoint in the store.
#[derive(Clone, Debug)]
struct Checkpointed {
    /// The serialized state at the checkpoint.
    state: Bytes,
    /// The checkpoint's metadata.
    mark: Checkpoint,
}

/// A batch that was committed to the store after the last checkpoint.
#[derive(Debug)]
struct CommittedBatch {
    /// The serialized state after the batch.
    state: Bytes,
    /// The batch's `Batch::stored` record.
    stored: Bytes,
}

/// Wraps a state machine with an optional store and injected divergence.
pub(crate) struct SimMachine<M> {
    machine: M,
    store: Option<Store>,
    /// Whether the next batch makes the state diverge.
    will_diverge: AtomicBool,
    /// The entry at which the state diverged. Restoring a snapshot clears it.
    diverged_at: Option<Index>,
}

impl Store {
    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the latest state and the metadata of the last checkpoint.
    fn newest(&self) -> Option<(Bytes, Checkpoint)> {
        let contents = self.lock();
        let Checkpointed { state, mark } = contents.checkpointed.clone()?;
        Some((contents.batches.last().map_or(state, |batch| batch.state.clone()), mark))
    }

    /// Returns the log position of the last checkpoint.
    pub(crate) fn checkpoint(&self) -> Option<Position> {
        self.lock().checkpointed.as_ref().map(|it| it.mark.position)
    }

    /// Returns the number of batches committed since the last checkpoint.
    pub(crate) fn batches(&self) -> usize {
        self.lock().batches.len()
    }

    /// Simulates a crash that keeps only the first `batches` batches after the last checkpoint.
    pub(crate) fn crash(&self, batches: usize) {
        self.lock().batches.truncate(batches);
    }

    /// Erases the store.
    pub(crate) fn wipe(&self) {
        *self.lock() = Contents::default();
    }
}

impl<M: Snapshots> SimMachine<M> {
    /// Opens the state machine, restoring the latest state in `store`, if any.
    pub(crate) fn open(mut machine: M, store: Option<Store>) -> Result<Self, MachineError> {
        if let Some((state, mark)) = store.as_ref().and_then(Store::newest) {
            machine.restore(&mut &state[..], mark.version, mark)?;
        }
        Ok(Self { machine, store, will_diverge: AtomicBool::new(false), diverged_at: None })
    }

    /// Makes the state diverge at the next batch and returns `true`. If the state machine has no
    /// digest, divergence would be undetectable, so this does nothing and returns `false`.
    pub(crate) fn diverge(&self) -> bool {
        let has_digest = self.machine.digest().is_some();
        self.will_diverge.store(has_digest, Ordering::Relaxed);
        has_digest
    }

    /// Returns `true` if the state has diverged or will diverge at the next batch.
    pub(crate) fn is_diverging(&self) -> bool {
        self.diverged_at.is_some() || self.will_diverge.load(Ordering::Relaxed)
    }

    /// The entry at which the state diverged, if it has.
    pub(crate) const fn diverged_at(&self) -> Option<Index> {
        self.diverged_at
    }

    pub(crate) const fn machine(&self) -> &M {
        &self.machine
    }

    fn state(&self) -> Result<Bytes, MachineError> {
        let mut state = Vec::new();
        self.machine.snapshot()?(&mut state)?;
        Ok(state.into())
    }
}

impl<M: Snapshots> StateMachine for SimMachine<M> {
    type Command = M::Command;
    type Response = M::Response;
    const EMITS: bool = M::EMITS;
    const VERSION: u32 = M::VERSION;
    const IS_REJECTION: Option<fn(&M::Response) -> bool> = M::IS_REJECTION;

    fn timer(&self) -> Option<(LogTime, M::Command)> {
        self.machine.timer()
    }

    fn digest(&self) -> Option<u64> {
        // An injected divergence changes only the digest, so that the other checkers still hold.
        self.machine.digest().map(|digest| digest ^ u64::from(self.diverged_at.is_some()))
    }
}

impl<M: Snapshots> Snapshots for SimMachine<M> {
    const CODEC: &'static str = M::CODEC;

    fn apply_batch(&mut self, mut batch: Batch<'_, Self>) -> Result<(), MachineError> {
        self.machine.apply_batch(batch.lend())?;
        if self.will_diverge.swap(false, Ordering::Relaxed) {
            self.diverged_at = Some(batch.last().index);
        }
        if let Some(store) = &self.store {
            let record = CommittedBatch { state: self.state()?, stored: batch.stored()? };
            store.lock().batches.push(record);
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        self.machine.snapshot()
    }

    fn restore(
        &mut self,
        from: &mut dyn Read,
        version: u32,
        mark: Checkpoint,
    ) -> Result<(), MachineError> {
        self.machine.restore(from, version, mark.clone())?;
        self.diverged_at = None;
        self.checkpoint(mark)
    }

    fn opened_at(&self) -> Opened {
        let Some(store) = &self.store else { return self.machine.opened_at() };
        let contents = store.lock();
        let Some(Checkpointed { mark, .. }) = &contents.checkpointed else { return Opened::Empty };
        let stored = contents.batches.iter().map(|batch| batch.stored.clone()).collect();
        Opened::At { mark: Box::new(mark.clone()), stored }
    }

    fn checkpoint(&mut self, mark: Checkpoint) -> Result<(), MachineError> {
        let Some(store) = &self.store else { return self.machine.checkpoint(mark) };
        let state = self.state()?;
        let mut contents = store.lock();
        contents.checkpointed = Some(Checkpointed { state, mark });
        contents.batches.clear();
        Ok(())
    }
}
