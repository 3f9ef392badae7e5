//! Opens the state machine, and holds it while the node runs.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use skiff_replica::{Applier, Input, MachineError, NotMended, Opened, Snapshots, storage::Remark};
use tokio::{
    sync::{RwLock, oneshot},
    task::spawn_blocking,
};

use super::{
    access::ReadAccess,
    erased::{CommitReader, MachineType, SharedMachine},
    task::MachineHandle,
};
use crate::{
    driver::{mailbox::Mailbox, workers::Workers},
    error::StartError,
};

type Open = Box<dyn FnOnce() -> Result<(SharedMachine, Opened), MachineError> + Send>;

/// Opens the state machine.
pub(crate) struct MachineSource {
    pub(crate) machine_type: MachineType,
    open: Open,
    /// Whether `open` runs the application's open function, and so needs a blocking thread.
    may_block: bool,
}

impl MachineSource {
    pub(crate) fn ready<M: Snapshots>(machine: M) -> Self {
        Self { may_block: false, ..Self::opened_by(move || Ok(machine)) }
    }

    pub(crate) fn opened_by<M: Snapshots>(
        open: impl FnOnce() -> Result<M, MachineError> + Send + 'static,
    ) -> Self {
        let open: Open = Box::new(move || {
            let applier = Applier::new(open()?);
            let opened = applier.machine().opened_at();
            Ok((Arc::new(RwLock::new(applier)), opened))
        });
        Self { machine_type: MachineType::of::<M>(), open, may_block: true }
    }

    /// Returns the state machine and the log position that its data reflects.
    pub(crate) async fn open(self) -> Result<(SharedMachine, Opened), StartError> {
        let (machine, opened, ()) = self.open_holding(()).await?;
        Ok((machine, opened))
    }

    /// Like [`open`](Self::open), and returns `locks`. If this future is dropped, the opening
    /// continues, and `locks` is dropped only after the state machine has closed its files again.
    pub(crate) async fn open_holding<L: Send + 'static>(
        self,
        locks: L,
    ) -> Result<(SharedMachine, Opened, L), StartError> {
        let failed =
            |error: MachineError| StartError::Machine { reason: error.reason, kind: error.kind };
        let open = self.open;
        let job = move || (open(), locks);
        let done = if self.may_block { spawn_blocking(job).await } else { Ok(job()) };
        let (result, locks) = done.map_err(|error| {
            failed(MachineError::new(format!("the open function panicked: {error}")))
        })?;
        let (machine, opened) = result.map_err(failed)?;
        Ok((machine, opened, locks))
    }
}

/// Holds the open state machine. A durable one is released when the node stops, even if handles
/// remain, because another node may need its files.
#[derive(Clone)]
pub(crate) struct MachineSlot(Arc<Mutex<Slot>>);

struct Slot {
    machine: Option<SharedMachine>,
    commit_reader: Option<CommitReader>,
    /// The node has stopped, so a state machine that opens now is not retained.
    is_closed: bool,
    /// Present while a durable state machine is open, because a reader keeps its files open.
    readers: Option<Workers>,
}

impl MachineSlot {
    pub(crate) fn new(readers: Option<Workers>) -> Self {
        Self(Arc::new(Mutex::new(Slot {
            machine: None,
            commit_reader: None,
            is_closed: false,
            readers,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, Slot> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Access to the state machine, if it is open.
    pub(crate) fn get(&self) -> Option<ReadAccess> {
        let slot = self.lock();
        Some(ReadAccess {
            machine: slot.machine.clone()?,
            commit_reader: slot.commit_reader.clone(),
            _reading: slot.readers.clone(),
        })
    }

    pub(super) fn has_commit_reader(&self) -> bool {
        self.lock().commit_reader.is_some()
    }

    /// Stores the state machine, unless the slot is closed.
    pub(crate) fn put(&self, machine: SharedMachine) -> SharedMachine {
        // The state machine has no task yet, so its lock is free.
        let commit_reader = machine.try_read().ok().and_then(|machine| machine.commit_reader());
        let mut slot = self.lock();
        if !slot.is_closed {
            slot.commit_reader = commit_reader;
            slot.machine = Some(Arc::clone(&machine));
        }
        machine
    }

    /// Releases the state machine. May block.
    pub(crate) fn close(&self) {
        // Closing an engine can take long, so the state machine is dropped outside the lock.
        let machine = {
            let mut slot = self.lock();
            slot.is_closed = true;
            (slot.commit_reader.take(), slot.machine.take(), slot.readers.take())
        };
        drop(machine);
    }
}

/// A state machine that is opened after the node's old files have been quarantined.
pub(crate) struct DeferredOpen {
    /// Receives the store's warnings once the files are quarantined.
    pub(crate) quarantined: oneshot::Receiver<Vec<Remark>>,
    pub(crate) source: MachineSource,
    pub(crate) slot: MachineSlot,
    pub(crate) mailbox: Mailbox,
}

impl DeferredOpen {
    /// Waits for the quarantine, opens the state machine, and runs its task until the node stops.
    pub(crate) async fn open(
        self,
        spawn_task: impl FnOnce(SharedMachine) -> MachineHandle,
    ) -> Result<(), MachineError> {
        let Ok(remarks) = self.quarantined.await else { return Ok(()) };
        match self.source.open().await {
            Ok((machine, opened)) => {
                let end = spawn_task(self.slot.put(machine));
                self.mailbox.input(Input::BegunAnew { result: Ok((remarks, opened)) });
                end.await.unwrap_or(Ok(()))
            }
            Err(error) => {
                let recoverable = false;
                let damaged = false;
                let reason = error.to_string();
                let result = Err(NotMended { recoverable, damaged, reason });
                self.mailbox.input(Input::BegunAnew { result });
                Ok(())
            }
        }
    }
}
