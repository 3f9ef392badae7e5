//! Tells the replica when a durable state machine's files are displaced, and when they are back.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use skiff_replica::{DataFault, Notice};

use super::erased::Machine;
use crate::driver::mailbox::Mailbox;

/// Shared by the driver, which requests checks, and the state machine's task, which runs them.
#[derive(Default)]
pub(crate) struct FileCheck {
    /// Keeps the queue of a stuck state machine from growing.
    is_requested: AtomicBool,
    /// The last result. Only changes are sent, so that a check wakes no sleeping group.
    is_displaced: AtomicBool,
}

impl FileCheck {
    /// Returns whether the caller must queue the check, because none is waiting.
    pub(super) fn request(&self) -> bool {
        !self.is_requested.swap(true, Relaxed)
    }

    pub(super) fn run_requested(&self, machine: &dyn Machine, mailbox: &Mailbox) {
        self.is_requested.store(false, Relaxed);
        self.run(machine, mailbox);
    }

    pub(super) fn run(&self, machine: &dyn Machine, mailbox: &Mailbox) {
        let result = machine.check_files();
        if self.is_displaced.swap(result.is_err(), Relaxed) == result.is_err() {
            return;
        }
        let fault = match result {
            Ok(()) => DataFault::MachineInPlace,
            Err(error) => DataFault::MachineDisplaced { reason: error.reason },
        };
        mailbox.notify(Notice::DataFault(fault));
    }
}
