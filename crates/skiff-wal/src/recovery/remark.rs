//! Writes recovery's warnings about defects in the log, and recognises them again.
//!
//! `Recovered::remarks` is released API and holds only text, but the simulator and `skiff log` must
//! know which defect a remark reports. They use the methods here instead of searching the text.
//! Writer and reader share each key phrase, so a phrase may be reworded. The tests fail if a remark
//! loses its own phrase, or gains that of another defect.

use std::path::Path;

use skiff_core::Index;
use skiff_storage::Gap;

use crate::{
    disk::Disk,
    format::{location::Place, segment, synced},
    inspect::Examined,
    recovery::open::Opened,
};

/// The key phrase of [`corruption`].
const CORRUPT: &str = "is corrupt";
/// The key phrase of [`torn_write`].
const TORN: &str = "torn";
/// Ends each remark about a dropped write.
const CAUSE: &str = "this is expected after a crash during a write; if the disk corrupted it \
                     instead, it may have been acknowledged";

/// Synced data is corrupt, and valid batches follow it.
pub(super) fn corruption(path: &Path, offset: u64, reason: &str) -> String {
    format!("{} {CORRUPT} at byte {offset}: {reason}", path.display())
}

/// SYNCED has no valid slot, and the log ends at `last`. The file's name is the key phrase.
pub(super) fn lost_watermark(last: Index) -> String {
    format!(
        "{} is missing or corrupt, so a loss of entries after index {last} cannot be ruled out; \
         starting the node recreates the file",
        synced::NAME
    )
}

/// The last batch has a valid header, but is dropped because of `defect`.
pub(super) fn torn_write(batch: u64, place: Place, defect: &str) -> String {
    format!(
        "the last write, batch {batch} at byte {} of {}, looks {TORN} ({defect}) and is dropped: \
         {CAUSE}",
        place.offset,
        segment::name(place.segment)
    )
}

/// Data without a valid header follows the last batch.
pub(super) fn fragments(place: Place) -> String {
    format!(
        "fragments of the last write at byte {} of {} are dropped: {CAUSE}",
        place.offset,
        segment::name(place.segment)
    )
}

fn reports_corruption(remark: &str) -> bool {
    remark.contains(CORRUPT) || remark.contains(synced::NAME)
}

fn reports_torn_write(remark: &str) -> bool {
    remark.contains(TORN)
}

/// A gap carries the location and the reason of the corruption that caused it.
fn reports_gap(remark: &str, gap: &Gap) -> bool {
    remark == corruption(&gap.path, gap.offset, &gap.reason)
}

impl<D: Disk> Opened<D> {
    /// The first remark about a corrupt segment or about SYNCED. A crash alone must cause neither.
    /// Internal; not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn corruption_remark(&self) -> Option<&str> {
        self.recovered.remarks.iter().map(String::as_str).find(|remark| reports_corruption(remark))
    }

    /// Whether recovery dropped a last batch that had a valid header. Internal; not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn has_dropped_torn_write(&self) -> bool {
        self.recovered.remarks.iter().any(|remark| reports_torn_write(remark))
    }
}

impl Examined {
    /// The remarks, except those that only repeat a gap. Internal; not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn remarks_without_gaps(&self) -> Vec<String> {
        let gaps = &self.recovered.holes;
        let mut remarks = self.recovered.remarks.clone();
        remarks.retain(|remark| !gaps.iter().any(|gap| reports_gap(remark, gap)));
        remarks
    }
}

#[cfg(test)]
mod tests {
    use skiff_core::Position;

    use super::*;

    #[test]
    fn each_remark_is_recognised_only_as_its_own_defect() {
        for remark in [corruption(Path::new("log-1"), 4_096, "a defect"), lost_watermark(Index(7))]
        {
            assert!(reports_corruption(&remark), "{remark}");
            assert!(!reports_torn_write(&remark), "{remark}");
        }

        let place = Place { segment: 1, offset: 4_096 };
        let remark = torn_write(3, place, "a defect");
        assert!(reports_torn_write(&remark), "{remark}");
        assert!(!reports_corruption(&remark), "{remark}");

        let remark = fragments(place);
        assert!(!reports_torn_write(&remark), "{remark}");
        assert!(!reports_corruption(&remark), "{remark}");
    }

    #[test]
    fn only_the_remark_that_repeats_a_gap_is_omitted() {
        let gap = Gap {
            first: Index(2),
            last: Position::new(1, 3),
            path: "log-1".into(),
            offset: 4_096,
            reason: "a defect".to_owned(),
        };
        let of_gap = corruption(&gap.path, gap.offset, &gap.reason);
        let repaired = corruption(&gap.path, 8_192, &gap.reason);
        let mut examined = Examined::default();
        examined.recovered.holes.push(gap);
        examined.recovered.remarks = vec![of_gap, repaired.clone()];
        assert_eq!(examined.remarks_without_gaps(), [repaired]);
    }
}
