//! Scheduled faults, which are cleared when the simulated process ends.

use std::{io, ops::Range, sync::Arc};

use super::{Image, SimDisk};

#[derive(Clone, Debug, Default)]
pub(super) struct Faults {
    fail_sync: Option<u64>,
    lie_syncs: u64,
    fail_write: Option<u64>,
    refuse_write: Option<u64>,
    misdirect: Option<Misdirect>,
    fail_reads: u64,
    fail_read: Option<u64>,
    stale: Vec<Stale>,
    pub(super) halt_after: Option<u64>,
    pub(super) capacity: Option<u64>,
}

#[derive(Clone, Debug)]
struct Misdirect {
    nth: Option<u64>,
    name: Arc<str>,
    at: u64,
}

#[derive(Clone, Debug)]
struct Stale {
    file: u64,
    range: Range<u64>,
    content: Arc<Vec<u8>>,
    reads: Range<u64>,
}

impl SimDisk {
    /// Fails the `nth` file or directory sync from now, where 1 is the next. As on Linux, the
    /// affected changes stay visible but never become durable, even if later syncs succeed.
    pub fn fail_sync(&self, nth: u64) {
        self.state().faults.fail_sync = Some(nth);
    }

    /// Makes the next `count` file or directory syncs report success, although the affected changes
    /// never become durable.
    pub fn lie_syncs(&self, count: u64) {
        self.state().faults.lie_syncs = count;
    }

    /// Fails the `nth` write from now, where 1 is the next, after writing its first half.
    pub fn fail_write(&self, nth: u64) {
        self.state().faults.fail_write = Some(nth);
    }

    /// Refuses the `nth` write from now for lack of space, where 1 is the next. A
    /// copy-on-write file system can do that even within a preallocated file.
    pub fn refuse_write(&self, nth: u64) {
        self.state().faults.refuse_write = Some(nth);
    }

    /// Misdirects the `nth` write from now, where 1 is the next. Until a power failure it is
    /// visible at the intended location, but the durable image receives it at offset `at` of the
    /// file `name`. If that file does not exist, the write is lost.
    pub fn misdirect_write(&self, nth: u64, name: &str, at: u64) {
        self.state().faults.misdirect = Some(Misdirect { nth: Some(nth), name: name.into(), at });
    }

    /// Fails the next `count` reads of any file.
    pub fn fail_reads(&self, count: u64) {
        self.state().faults.fail_reads = count;
    }

    /// Fails the `nth` read of any file from now, where 1 is the next.
    pub fn fail_read(&self, nth: u64) {
        self.state().faults.fail_read = Some(nth);
    }

    /// Makes reads of the bytes `range` of a file return their content in the older `image`, or
    /// zeros where the file was shorter. `reads` selects which of the overlapping reads are
    /// affected, where 0 is the next. Returns `false` if the file is absent now or in the image.
    pub fn stale_reads(
        &self,
        name: &str,
        range: Range<u64>,
        image: &Image,
        reads: Range<u64>,
    ) -> bool {
        let mut state = self.state();
        let Some(file) = state.names.get(name).copied() else { return false };
        let Some(content) = image.files.get(&file).map(Arc::clone) else { return false };
        state.faults.stale.push(Stale { file, range, content, reads });
        true
    }

    /// Fails every modifying operation after the next `count`, as if the process had died.
    pub fn halt_after(&self, count: u64) {
        self.state().faults.halt_after = Some(count);
    }

    /// Clears all scheduled faults and the space limit. Faults that have occurred are not undone.
    pub fn forget_faults(&self) {
        self.state().faults = Faults::default();
    }

    /// Limits the total size of all files to `bytes`; `None` removes the limit. A write that
    /// exceeds the limit writes the bytes that fit and then fails.
    pub fn limit(&self, bytes: Option<u64>) {
        self.state().faults.capacity = bytes;
    }
}

impl Faults {
    /// Returns `true` if this sync takes effect, or `false` if it only reports success.
    pub(super) fn sync(&mut self) -> io::Result<bool> {
        if count_down(&mut self.fail_sync) {
            return Err(io::Error::other("the sync failed"));
        }
        let lies = self.lie_syncs > 0;
        self.lie_syncs = self.lie_syncs.saturating_sub(1);
        Ok(!lies)
    }

    pub(super) fn fails_write(&mut self) -> bool {
        count_down(&mut self.fail_write)
    }

    pub(super) fn refuses_write(&mut self) -> bool {
        count_down(&mut self.refuse_write)
    }

    /// Returns the destination of this write if it is misdirected.
    pub(super) fn misdirected(&mut self) -> Option<(Arc<str>, u64)> {
        let fault = self.misdirect.as_mut()?;
        if !count_down(&mut fault.nth) {
            return None;
        }
        self.misdirect.take().map(|fault| (fault.name, fault.at))
    }

    pub(super) fn fails_read(&mut self) -> bool {
        let fails = count_down(&mut self.fail_read) || self.fail_reads > 0;
        self.fail_reads = self.fail_reads.saturating_sub(1);
        fails
    }

    /// Overwrites `read` with old content where a stale read is scheduled.
    pub(super) fn make_stale(&mut self, file: u64, at: u64, read: &mut [u8]) {
        for stale in self.stale.iter_mut().filter(|stale| stale.file == file) {
            let start = stale.range.start.max(at);
            let end = stale.range.end.min(at + read.len() as u64);
            if start >= end {
                continue;
            }
            let is_stale = stale.reads.start == 0;
            stale.reads.start = stale.reads.start.saturating_sub(1);
            stale.reads.end = stale.reads.end.saturating_sub(1);
            if !is_stale {
                continue;
            }
            for byte in start..end {
                let index = usize::try_from(byte).unwrap_or(usize::MAX);
                let old = stale.content.get(index).copied().unwrap_or(0);
                read[usize::try_from(byte - at).unwrap_or(usize::MAX)] = old;
            }
        }
        self.stale.retain(|stale| !stale.reads.is_empty());
    }
}

/// Decrements the countdown and returns `true` if the fault triggers on this operation.
fn count_down(fault: &mut Option<u64>) -> bool {
    let Some(left) = fault else { return false };
    *left = left.saturating_sub(1);
    let now = *left == 0;
    if now {
        *fault = None;
    }
    now
}
