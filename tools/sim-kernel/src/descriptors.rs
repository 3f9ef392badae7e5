//! The open descriptors of all processes.
//!
//! One table serves all processes, because they share an address space: a thread that wakes a task
//! of another process writes to that process's `eventfd`.

use std::{collections::BTreeMap, ffi::c_int};

use crate::types::{Errno, Handle, ProcessId, SysResult};

/// Lower numbers belong to the real kernel, such as those of the standard streams.
const FIRST: c_int = 1 << 24;

pub(crate) const fn is_simulated(descriptor: c_int) -> bool {
    descriptor >= FIRST
}

#[derive(Clone, Copy, Debug)]
struct Descriptor {
    process: ProcessId,
    handle: Handle,
}

#[derive(Debug, Default)]
pub(crate) struct Descriptors {
    open: BTreeMap<c_int, Descriptor>,
    /// The number of descriptors for each object.
    references: BTreeMap<Handle, usize>,
    issued: c_int,
}

impl Descriptors {
    pub(crate) fn add(&mut self, process: ProcessId, handle: Handle) -> c_int {
        self.issued += 1;
        self.open.insert(FIRST + self.issued, Descriptor { process, handle });
        *self.references.entry(handle).or_default() += 1;
        FIRST + self.issued
    }

    pub(crate) fn get(&self, descriptor: c_int) -> SysResult<Handle> {
        self.open.get(&descriptor).map(|found| found.handle).ok_or(Errno(libc::EBADF))
    }

    /// Returns the object if this was its last descriptor.
    pub(crate) fn remove(&mut self, descriptor: c_int) -> Option<Handle> {
        let handle = self.open.remove(&descriptor)?.handle;
        let count = self.references.get_mut(&handle)?;
        *count -= 1;
        if *count > 0 {
            return None;
        }
        self.references.remove(&handle);
        Some(handle)
    }

    /// A process's files and sockets.
    pub(crate) fn files_and_sockets(&self, process: ProcessId) -> Vec<c_int> {
        let is_wanted = |found: &Descriptor| {
            found.process == process && matches!(found.handle, Handle::File(_) | Handle::Socket(_))
        };
        self.open.iter().filter(|(_, found)| is_wanted(found)).map(|(number, _)| *number).collect()
    }
}
