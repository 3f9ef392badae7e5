//! Unsynced operations and their outcomes in a crash.

use std::{ops::Range, sync::Arc};

/// The unit in which a write can be torn.
pub const SECTOR: usize = 512;
/// The unit in which kernels and many disks write.
pub const PAGE: usize = 4_096;

/// An operation that has not been synced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unsynced {
    /// A write to a file.
    Write {
        /// The file's name when it was opened.
        name: Arc<str>,
        /// The byte offset.
        at: u64,
        /// The length in bytes.
        len: usize,
    },
    /// The creation of an empty file.
    Create {
        /// The name.
        name: Arc<str>,
    },
    /// A rename.
    Rename {
        /// Its old name.
        from: Arc<str>,
        /// Its new name.
        to: Arc<str>,
    },
    /// The removal of a file.
    Remove {
        /// The name.
        name: Arc<str>,
    },
}

impl Unsynced {
    /// Returns the number of sectors that a write touches, or 1 for any other operation.
    #[must_use]
    pub fn sectors(&self) -> usize {
        match self {
            Self::Write { at, len, .. } => sectors_of(*at, *len).count(),
            Self::Create { .. } | Self::Rename { .. } | Self::Remove { .. } => 1,
        }
    }

    /// Tears the operation at file offsets that are multiples of `unit`, [`SECTOR`] or [`PAGE`].
    /// `keeps` receives the index of each part and returns `true` if that part becomes durable. An
    /// operation other than a write has one part.
    #[must_use]
    pub fn tear(&self, unit: usize, mut keeps: impl FnMut(usize) -> bool) -> CrashOutcome {
        let per_part = (unit / SECTOR).max(1);
        let skew = match self {
            Self::Write { at, .. } => (at / SECTOR as u64) % per_part as u64,
            Self::Create { .. } | Self::Rename { .. } | Self::Remove { .. } => 0,
        };
        let skew = usize::try_from(skew).unwrap_or(0);
        let parts = (skew + self.sectors()).div_ceil(per_part);
        let kept = (0..parts).flat_map(|part| vec![keeps(part); per_part]);
        CrashOutcome::Tear(kept.skip(skew).take(self.sectors()).collect())
    }
}

/// The number of unsynced operations, by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnsyncedCount {
    /// File writes.
    pub writes: usize,
    /// Creations, renames and removals.
    pub names: usize,
}

/// The outcome of an unsynced operation in a crash.
#[doc(alias = "crash outcome")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CrashOutcome {
    /// The operation becomes durable.
    Keep,
    /// The operation is lost.
    Drop,
    /// For each sector of a write, `true` if it becomes durable. Any other operation becomes
    /// durable if the first element is `true`.
    Tear(Vec<bool>),
}

impl CrashOutcome {
    pub(super) fn keeps(&self, sector: usize) -> bool {
        match self {
            Self::Keep => true,
            Self::Drop => false,
            Self::Tear(kept) => kept.get(sector).copied().unwrap_or(false),
        }
    }
}

/// Splits `len` bytes at offset `at` on sector boundaries. The ranges are relative to `at`.
pub(super) fn sectors_of(at: u64, len: usize) -> impl Iterator<Item = Range<usize>> {
    let skew = usize::try_from(at % SECTOR as u64).unwrap_or(0);
    let count = if len == 0 { 0 } else { (skew + len).div_ceil(SECTOR) };
    (0..count).map(move |sector| {
        let start = (sector * SECTOR).saturating_sub(skew);
        start..((sector + 1) * SECTOR - skew).min(len)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(at: u64, len: usize) -> Unsynced {
        Unsynced::Write { name: "a".into(), at, len }
    }

    #[test]
    fn torn_pages_are_aligned_to_file_offsets() {
        // Sectors 6 to 17: two in the first page, eight in the second, two in the third.
        let write = write(6 * 512 + 100, 11 * 512);
        assert_eq!(write.sectors(), 12);
        let mut visited = Vec::new();
        let fate = write.tear(PAGE, |part| {
            visited.push(part);
            part != 1
        });
        assert_eq!(visited, [0, 1, 2]);
        let kept: Vec<bool> = (6..18).map(|sector| !(8..16).contains(&sector)).collect();
        assert_eq!(fate, CrashOutcome::Tear(kept));
    }

    #[test]
    fn sectors_are_torn_one_by_one() {
        let fate = write(1_000, 1_000).tear(SECTOR, |part| part == 2);
        assert_eq!(fate, CrashOutcome::Tear(vec![false, false, true]));
        assert_eq!(write(0, 0).tear(SECTOR, |_| true), CrashOutcome::Tear(Vec::new()));
    }

    #[test]
    fn non_write_operation_tears_as_one_unit() {
        let create = Unsynced::Create { name: "a".into() };
        for unit in [SECTOR, PAGE] {
            assert_eq!(create.tear(unit, |part| part == 0), CrashOutcome::Tear(vec![true]));
        }
    }
}
