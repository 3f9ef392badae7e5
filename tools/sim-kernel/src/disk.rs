//! The speed and the faults of the device behind a machine's `/data`.

use fastrand::Rng;

use crate::{machine::Crash, types::Nanos};

/// The kinds of disk operations, for the injection of errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskOperation {
    /// Reads a file.
    Read,
    /// Writes, extends or truncates a file.
    Write,
    /// Creates, removes or renames a file or a directory.
    Name,
    /// Syncs a file or a directory. A file whose sync fails can lose its unsynced data at once.
    Sync,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedCrash {
    pub(crate) kind: Crash,
    /// Only operations of this kind count. With `None`, all but reads do.
    pub(crate) counted: Option<DiskOperation>,
    pub(crate) remaining: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Disk {
    /// The longest time that a sync takes on the healthy device.
    pub(crate) sync_max: Nanos,
    /// Until this time, a sync takes up to `slow_sync_max`.
    pub(crate) slow_until: Nanos,
    pub(crate) slow_sync_max: Nanos,
    /// Until this time, no operation but a read completes. Reads are served from the page cache.
    pub(crate) hung_until: Nanos,
    /// Until this time, no read completes either.
    pub(crate) reads_hung_until: Nanos,
    /// The next operation of each of these kinds fails.
    pub(crate) failures: Vec<DiskOperation>,
    pub(crate) crash: Option<PlannedCrash>,
}

impl Disk {
    /// The time at which an operation that begins now completes, unless it completes at once.
    pub(crate) fn completion(
        &self,
        now: Nanos,
        operation: DiskOperation,
        rng: &mut Rng,
    ) -> Option<Nanos> {
        let sync_max = if now < self.slow_until { self.slow_sync_max } else { self.sync_max };
        match operation {
            DiskOperation::Read => (now < self.reads_hung_until).then_some(self.reads_hung_until),
            DiskOperation::Sync => {
                Some(now.max(self.hung_until) + rng.u64(sync_max / 4..=sync_max))
            }
            DiskOperation::Write | DiskOperation::Name => {
                (now < self.hung_until).then_some(self.hung_until)
            }
        }
    }

    /// Returns `true` if this operation fails.
    pub(crate) fn take_failure(&mut self, operation: DiskOperation) -> bool {
        let position = self.failures.iter().position(|failing| *failing == operation);
        position.map(|position| self.failures.remove(position)).is_some()
    }

    /// Counts an operation, and returns the crash that takes its place.
    pub(crate) fn take_crash(&mut self, operation: DiskOperation) -> Option<Crash> {
        let crash = self.crash.as_mut()?;
        let counts = match crash.counted {
            Some(counted) => counted == operation,
            None => operation != DiskOperation::Read,
        };
        if !counts {
            return None;
        }
        if crash.remaining > 0 {
            crash.remaining -= 1;
            return None;
        }
        self.crash.take().map(|crash| crash.kind)
    }
}
