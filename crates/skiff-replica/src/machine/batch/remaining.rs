//! The entries that a batch has yet to pass on, and the early end of a slow batch.
//!
//! # The problem
//!
//! Responses and progress are reported when a batch ends. A batch is limited by its bytes, so 300
//! small commands of 20 ms each would hold back the first response for six seconds, and look like a
//! stall.
//!
//! # The design
//!
//! The entries are passed on in *windows*. After each window, the batch asks its driver whether it
//! is overdue, and if so ends there. Reading a clock costs as much as a quick command, so windows
//! double from one entry to [`WINDOW_MAX`]. For example, with commands of 20 ms and a limit of 50 ms,
//! the checks follow commands 1, 2 and 4, and the batch ends at the third check.
//!
//! An engine may have read the batch's last position in advance, and so must agree to an early end.
//! So must each type that wraps the engine.

use std::{panic::RefUnwindSafe, slice};

use skiff_core::{Entry, Index, Position};

const WINDOW_MAX: usize = 16;

/// Whether a batch has used up its time. The replica has no clock of its own. The bounds keep the
/// auto traits of the public `Batch`.
pub(crate) type IsOverdue<'a> = &'a (dyn Fn() -> bool + Sync + RefUnwindSafe);

#[derive(Clone, Copy, PartialEq, Eq)]
enum EarlyEnd {
    /// A wrapper has lent the batch without agreeing.
    Forbidden,
    /// The state machine that has the batch has not agreed yet.
    Possible,
    Allowed,
}

pub(crate) struct Remaining<'a> {
    /// All entries of the batch, which have consecutive indexes.
    all: &'a [Entry],
    /// The rest of the current window, and the offset of its end in `all`.
    window: slice::Iter<'a, Entry>,
    window_end: usize,
    early_end: EarlyEnd,
    is_overdue: IsOverdue<'a>,
}

impl<'a> Remaining<'a> {
    pub(crate) fn new(all: &'a [Entry], is_overdue: IsOverdue<'a>) -> Self {
        let early_end = EarlyEnd::Possible;
        Self { all, window: all.iter(), window_end: all.len(), early_end, is_overdue }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len() - self.taken()
    }

    fn taken(&self) -> usize {
        self.window_end - self.window.len()
    }

    pub(super) fn allow_early_end(&mut self) {
        if self.early_end == EarlyEnd::Possible {
            self.early_end = EarlyEnd::Allowed;
            self.open_window(1);
        }
    }

    /// Moves the entries to the batch of a wrapped state machine.
    pub(super) fn lend(&mut self) -> Self {
        let is_allowed = self.early_end == EarlyEnd::Allowed;
        let early_end = if is_allowed { EarlyEnd::Possible } else { EarlyEnd::Forbidden };
        let window = self.all[self.taken()..].iter();
        let lent = Self { window, window_end: self.all.len(), early_end, ..*self };
        *self = Self::new(&[], self.is_overdue);
        lent
    }

    /// The next entry, unless a check of the time precedes it.
    #[inline]
    pub(super) fn peek(&self) -> Option<&'a Entry> {
        self.window.as_slice().first()
    }

    /// Passes the entry that [`peek`](Self::peek) has returned.
    #[inline]
    pub(super) fn skip(&mut self) {
        self.window.next();
    }

    /// Takes the next entry. If the batch ends early instead, its new end is stored in `last`.
    #[inline]
    pub(super) fn next(&mut self, last: &mut Position) -> Option<&'a Entry> {
        if self.window.len() == 0 && self.window_end < self.all.len() {
            self.end_window(last);
        }
        self.window.next()
    }

    fn end_window(&mut self, last: &mut Position) {
        if (self.is_overdue)() {
            self.truncate(self.window_end, last);
        } else {
            self.open_window(self.window_end.min(WINDOW_MAX));
        }
    }

    fn open_window(&mut self, length: usize) {
        let start = self.taken();
        self.window_end = (start + length).min(self.all.len());
        self.window = self.all[start..self.window_end].iter();
    }

    pub(super) fn end_after(&mut self, index: Index, last: &mut Position) {
        self.truncate(self.all.partition_point(|entry| entry.index <= index), last);
    }

    fn truncate(&mut self, length: usize, last: &mut Position) {
        self.all = &self.all[..length];
        self.window = [].iter();
        self.window_end = length;
        if let Some(entry) = self.all.last() {
            *last = entry.position();
        }
    }
}
