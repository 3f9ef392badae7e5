//! Where a node gets its machine from.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use skiff_replica::{Applier, Input, MachineError, NotMended, Opened, Snapshots};
use tokio::{
    sync::{RwLock, oneshot},
    task::spawn_blocking,
};

use super::{
    erased::{MachineType, SharedMachine},
    task::MachineHandle,
};
use crate::{driver::mailbox::Mailbox, error::StartError};

type Open = Box<dyn FnOnce() -> Result<(SharedMachine, Opened), MachineError> + Send>;

/// Opens the state machine.
pub(crate) struct MachineSource {
    pub(crate) machine_type: MachineType,
    open: Open,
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
        let failed = |reason: String| StartError::Machine { reason };
        let opened =
            if self.may_block { spawn_blocking(self.open).await } else { Ok((self.open)()) };
        let opened = opened.map_err(|error| failed(format!("opening it panicked: {error}")))?;
        opened.map_err(|error| failed(error.reason))
    }
}

/// Where a node's machine is, from when it is opened until the node has ended, if it keeps files open: another node may
/// need them then, whoever still has a handle of this one.
#[derive(Clone)]
pub(crate) struct MachineSlot(Arc<Mutex<Slot>>);

struct Slot {
    machine: Option<SharedMachine>,
    /// The node has ended: one that is only opened now does not stay.
    is_closed: bool,
}

impl MachineSlot {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(Slot { machine: None, is_closed: false })))
    }

    fn lock(&self) -> MutexGuard<'_, Slot> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn get(&self) -> Option<SharedMachine> {
        self.lock().machine.clone()
    }

    /// Puts the machine in its place.
    pub(crate) fn put(&self, machine: SharedMachine) -> SharedMachine {
        let mut slot = self.lock();
        if !slot.is_closed {
            slot.machine = Some(Arc::clone(&machine));
        }
        machine
    }

    /// The node has ended. To let go of the machine may block.
    pub(crate) fn close(&self) {
        let machine = {
            let mut slot = self.lock();
            slot.is_closed = true;
            slot.machine.take()
        };
        drop(machine);
    }
}

/// A machine that is opened when all else in the node's directory was set aside.
pub(crate) struct DeferredOpen {
    /// That has been done, with these remarks.
    pub(crate) quarantined: oneshot::Receiver<Vec<String>>,
    pub(crate) source: MachineSource,
    pub(crate) slot: MachineSlot,
    pub(crate) mailbox: Mailbox,
}

impl DeferredOpen {
    /// Opens it in its time, and lets it work until the node ends.
    pub(crate) async fn open(
        self,
        spawn_task: impl FnOnce(SharedMachine) -> MachineHandle,
    ) -> Result<(), String> {
        let Ok(remarks) = self.quarantined.await else { return Ok(()) };
        match self.source.open().await {
            Ok((machine, opened)) => {
                let end = spawn_task(self.slot.put(machine));
                self.mailbox.input(Input::BegunAnew { result: Ok((remarks, opened)) });
                end.await.unwrap_or(Ok(()))
            }
            Err(error) => {
                let (recoverable, damaged, reason) = (false, false, error.to_string());
                let result = Err(NotMended { recoverable, damaged, reason });
                self.mailbox.input(Input::BegunAnew { result });
                Ok(())
            }
        }
    }
}
