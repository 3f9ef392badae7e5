//! Counts the bytes that a command writes to files, and refuses the writes beyond a budget.

use std::ops::Range;

/// The space that one run of a command may take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    /// In the write-ahead log, where a transaction keeps one copy of each changed page.
    pub(crate) log_bytes: u64,
    /// In the files for sorting and intermediate results that exist at one time.
    pub(crate) temporary_bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Meter {
    /// `None` outside a command.
    budget: Option<Budget>,
    /// The part of the write-ahead log that was written.
    log_extent: Option<Range<u64>>,
    temporary_bytes: u64,
    pub(crate) is_exceeded: bool,
}

impl Meter {
    pub(crate) fn new(budget: Budget) -> Self {
        Self { budget: Some(budget), ..Self::default() }
    }

    pub(crate) fn log_bytes(&self) -> u64 {
        self.log_extent.as_ref().map_or(0, |extent| extent.end - extent.start)
    }

    /// Counts a write to the write-ahead log, and returns whether it may happen.
    pub(crate) fn admits_to_log(&mut self, written: Range<u64>) -> bool {
        let Some(budget) = self.budget else { return true };
        let extent = self.log_extent.get_or_insert_with(|| written.clone());
        *extent = extent.start.min(written.start)..extent.end.max(written.end);
        self.is_exceeded |= self.log_bytes() > budget.log_bytes;
        !self.is_exceeded
    }

    /// Counts the growth of a temporary file, and returns whether it may happen.
    pub(crate) const fn admits_temporary(&mut self, growth: u64) -> bool {
        let Some(budget) = self.budget else { return true };
        self.temporary_bytes += growth;
        self.is_exceeded |= self.temporary_bytes > budget.temporary_bytes;
        !self.is_exceeded
    }

    pub(crate) const fn temporary_closed(&mut self, bytes: u64) {
        self.temporary_bytes = self.temporary_bytes.saturating_sub(bytes);
    }
}
