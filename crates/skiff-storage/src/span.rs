//! The range of indexes in a log, and the check that a write continues that range.

use skiff_core::{Entry, Index, Run, Write};

use crate::error::StoreError;

/// The range of indexes in a log.
#[doc(alias = "index range")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    /// The log begins after this index.
    pub base: Index,
    /// The index of the last entry; `base` if the log is empty.
    pub last: Index,
}

impl Span {
    /// Returns the range after applying `write`.
    ///
    /// # Errors
    ///
    /// [`StoreError::Misuse`] if the write would leave a gap, or compacts or truncates outside the
    /// permitted range.
    pub fn after(self, write: &Write) -> Result<Self, StoreError> {
        let mut span = match write.begin_after {
            Some(base) => Self { base: base.index, last: base.index },
            None => self,
        };
        if let Some(base) = write.compact_to {
            if base.index < span.base || base.index > span.last {
                let text = format!(
                    "cannot compact to index {}: the log begins after {} and ends at {}",
                    base.index, span.base, span.last
                );
                return Err(StoreError::Misuse(text));
            }
            span.base = base.index;
        }
        if let Some(from) = write.truncate_from {
            if from <= span.base {
                let text = format!(
                    "cannot truncate from index {from}: the log begins after {}",
                    span.base
                );
                return Err(StoreError::Misuse(text));
            }
            span.last = span.last.min(from.prev());
        }
        span.after_entries(&write.entries)
    }

    /// Returns the range after appending `run`. The indexes of a uniform run are consecutive, so
    /// only its first entry needs a check.
    pub(crate) fn after_run(self, run: &Run) -> Result<Self, StoreError> {
        match &run[..] {
            [_, .., last] if run.is_uniform() => {
                Ok(Self { last: last.index, ..self.after_entries(&run[..1])? })
            }
            entries => self.after_entries(entries),
        }
    }

    fn after_entries(mut self, entries: &[Entry]) -> Result<Self, StoreError> {
        for entry in entries {
            if entry.index != self.last.next() {
                let text =
                    format!("cannot append entry {}: the log ends at {}", entry.index, self.last);
                return Err(StoreError::Misuse(text));
            }
            self.last = entry.index;
        }
        Ok(self)
    }

    /// Checks that the log contains `index`.
    ///
    /// # Errors
    ///
    /// [`StoreError::Compacted`] if it precedes the log, [`StoreError::Missing`] if it follows it.
    pub fn check(self, index: Index) -> Result<(), StoreError> {
        if index <= self.base {
            Err(StoreError::Compacted { index })
        } else if index > self.last {
            Err(StoreError::Missing { index })
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use skiff_core::{LogTime, Payload, Position, Term};

    use super::*;

    fn entry(index: u64) -> Entry {
        let term = Term(1);
        let time = LogTime::ZERO;
        Entry { term, index: Index(index), time, payload: Payload::Noop }
    }

    fn span(base: u64, last: u64) -> Span {
        Span { base: Index(base), last: Index(last) }
    }

    #[test]
    fn span_applies_reset_truncation_and_append_in_order() {
        let write = Write {
            begin_after: Some(Position::new(1, 10)),
            truncate_from: Some(Index(11)),
            entries: vec![entry(11), entry(12)],
            ..Write::default()
        };
        assert_eq!(span(0, 3).after(&write).unwrap(), span(10, 12));
    }

    #[test]
    fn compaction_moves_the_beginning_within_the_log() {
        let to = |index| Write { compact_to: Some(Position::new(1, index)), ..Write::default() };
        assert_eq!(span(2, 5).after(&to(4)).unwrap(), span(4, 5));
        assert_eq!(span(2, 5).after(&to(5)).unwrap(), span(5, 5));
        for index in [1, 6] {
            let refused = span(2, 5).after(&to(index));
            assert!(matches!(refused, Err(StoreError::Misuse(_))), "{index}");
        }
    }

    #[test]
    fn truncation_beyond_the_end_removes_nothing() {
        let write = Write { truncate_from: Some(Index(9)), ..Write::default() };
        assert_eq!(span(0, 3).after(&write).unwrap(), span(0, 3));
    }

    #[test]
    fn noncontiguous_append_or_truncation_below_the_base_is_misuse() {
        let gap = Write { entries: vec![entry(5)], ..Write::default() };
        let again = Write { entries: vec![entry(3)], ..Write::default() };
        let torn = Write { entries: vec![entry(4), entry(6)], ..Write::default() };
        let below = Write { truncate_from: Some(Index(2)), ..Write::default() };
        for write in [gap, again, torn, below] {
            assert!(matches!(span(2, 3).after(&write), Err(StoreError::Misuse(_))), "{write:?}");
        }
    }
}
