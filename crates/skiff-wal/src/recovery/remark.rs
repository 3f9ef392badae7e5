//! Recovery's warnings about the end of the log.

use skiff_core::Index;
use skiff_storage::{Gap, Remark};

use crate::{
    format::{location::Place, segment, synced},
    inspect::Examined,
};

/// Ends each remark about a dropped write.
const CAUSE: &str = "this is expected after a crash during a write; if the disk corrupted it \
                     instead, it may have been acknowledged";

/// SYNCED has no valid slot, and the log ends at `last`.
pub(super) fn lost_watermark(last: Index) -> Remark {
    Remark::UnverifiedEnd(format!(
        "{} is missing or corrupt, so a loss of entries after index {last} cannot be ruled out; \
         starting the node recreates the file",
        synced::NAME
    ))
}

/// The last batch has a valid header, but is dropped because of `defect`.
pub(super) fn torn_write(batch: u64, place: Place, defect: &str) -> Remark {
    Remark::TornWrite(format!(
        "the last write, batch {batch} at byte {} of {}, looks torn ({defect}) and is dropped: \
         {CAUSE}",
        place.offset,
        segment::name(place.segment)
    ))
}

/// Data without a valid header follows the last batch.
pub(super) fn fragments(place: Place) -> Remark {
    Remark::Other(format!(
        "fragments of the last write at byte {} of {} are dropped: {CAUSE}",
        place.offset,
        segment::name(place.segment)
    ))
}

/// A gap carries the location and the reason of the corruption that caused it.
fn reports_gap(remark: &Remark, gap: &Gap) -> bool {
    let Remark::Corruption { path, offset, reason } = remark else { return false };
    *path == gap.path && *offset == gap.offset && *reason == gap.reason
}

impl Examined {
    /// The remarks, except those that only repeat a gap.
    pub fn remarks_without_gaps(&self) -> impl Iterator<Item = &Remark> {
        let gaps = &self.recovered.holes;
        let remarks = self.recovered.remarks.iter();
        remarks.filter(|remark| !gaps.iter().any(|gap| reports_gap(remark, gap)))
    }
}

#[cfg(test)]
mod tests {
    use skiff_core::Position;

    use super::*;

    #[test]
    fn only_the_remark_that_repeats_a_gap_is_omitted() {
        let gap = Gap {
            first: Index(2),
            last: Position::new(1, 3),
            path: "log-1".into(),
            offset: 4_096,
            reason: "a defect".to_owned(),
        };
        let at = |offset| Remark::Corruption {
            path: gap.path.clone(),
            offset,
            reason: gap.reason.clone(),
        };
        let of_gap = at(gap.offset);
        let repaired = at(8_192);
        let mut examined = Examined::default();
        examined.recovered.holes.push(gap);
        examined.recovered.remarks = vec![of_gap, repaired.clone()];
        assert_eq!(Vec::from_iter(examined.remarks_without_gaps()), [&repaired]);
    }
}
