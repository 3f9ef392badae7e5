//! On-disk locations, alignment and log IDs.

use std::fmt;

/// The alignment of batches in format 1.
pub(crate) const SECTOR: u64 = 512;
/// The unit that an interrupted write can destroy, and the alignment of batches since format 2.
pub(crate) const PAGE: u64 = 4_096;
pub(crate) static ZERO_PAGE: [u8; 4_096] = [0; 4_096];

/// A location in the log's files.
#[doc(alias = "location")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Place {
    /// The number of the segment.
    pub segment: u64,
    /// The byte offset in the segment.
    pub offset: u64,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.segment, self.offset)
    }
}

/// `length` rounded up to whole sectors.
pub(crate) const fn whole_sectors(length: u64) -> u64 {
    length.div_ceil(SECTOR).saturating_mul(SECTOR)
}

/// `length` rounded up to whole pages.
pub(crate) const fn whole_pages(length: u64) -> u64 {
    length.div_ceil(PAGE).saturating_mul(PAGE)
}

/// The boundary to which a batch is padded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Alignment {
    /// Segments of format 1, and repair files, which are never appended to.
    Sector,
    Page,
}

impl Alignment {
    pub(crate) const fn round_up(self, length: u64) -> u64 {
        match self {
            Self::Sector => whole_sectors(length),
            Self::Page => whole_pages(length),
        }
    }

    /// The offset of the first batch in a segment, which follows the padded segment header.
    pub(crate) const fn first_batch(self) -> u64 {
        self.round_up(1)
    }
}

/// Identifies a log: 128 random bits chosen at its creation, so that another log's data is never
/// mistaken for its own.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct LogId(pub u128);

impl fmt::Debug for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}
