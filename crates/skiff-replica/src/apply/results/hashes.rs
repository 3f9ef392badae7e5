//! Finds the entries at which the results of two members agree or differ.

use std::borrow::Cow;

use skiff_core::Index;
use skiff_transport::{Digest, HashRange, Results};

use crate::{apply::tally::Difference, comparison::ComparisonSubject};

/// One member's known hashes for one subject, in log order.
#[derive(Debug)]
pub(super) struct Hashes<'r>(Cow<'r, [HashRange]>);

impl<'r> Hashes<'r> {
    /// The hashes in `results` that are comparable with this node's `own`.
    pub(super) fn of(results: &'r Results, subject: ComparisonSubject, own: &Results) -> Self {
        let range = |it: &Digest| HashRange { first: it.index, last: it.index, hash: it.value };
        Self(match subject {
            ComparisonSubject::Migration => results.migration.iter().map(range).collect(),
            _ if results.since == own.since => Cow::Borrowed(&results.rejections),
            _ => Cow::default(),
        })
    }

    pub(super) fn at(&self, index: Index) -> Option<u64> {
        let after = self.0.partition_point(|range| range.last < index);
        self.0.get(after).filter(|range| range.first <= index).map(|range| range.hash)
    }

    /// Wherever ranges overlap, the overlap begins at the start of one of them.
    pub(super) fn starts(&self) -> impl Iterator<Item = Index> {
        self.0.iter().map(|range| range.first)
    }

    pub(super) fn differs_at(&self, other: &Self, index: Index) -> bool {
        matches!((self.at(index), other.at(index)), (Some(one), Some(other)) if one != other)
    }

    /// The last entry at which both members are known to have the same hash.
    pub(super) fn last_agreement(&self, other: &Self) -> Option<Index> {
        let ends = self.0.iter().chain(&*other.0).map(|range| range.last);
        ends.filter(|end| self.at(*end).is_some_and(|hash| other.at(*end) == Some(hash))).max()
    }

    pub(super) fn difference(&self, other: &Self) -> Option<Difference> {
        let starts = self.starts().chain(other.starts());
        let mut index = starts.filter(|start| self.differs_at(other, *start)).min()?;
        let agreed = self.last_agreement(other).filter(|agreed| *agreed < index);
        if let Some(agreed) = agreed {
            // A member's range ends there, so that member has rejected the next entry. If the other
            // member's hash is unchanged, that entry is the first difference.
            let is_unchanged = |hashes: &Self| hashes.at(agreed.next()) == hashes.at(agreed);
            if is_unchanged(self) || is_unchanged(other) {
                index = agreed.next();
            }
        }
        Some(Difference { agreed, index })
    }
}

#[cfg(test)]
mod tests {
    use skiff_core::LogTime;

    use super::*;
    use crate::sessions::Rejections;

    /// The log has 1,000 entries in each second.
    fn hashes(applied: u64, rejects: impl Fn(u64) -> bool) -> Hashes<'static> {
        let mut record = Rejections::starting_after(Index(1));
        for index in (2..=applied).filter(|index| rejects(*index)) {
            record.add(Index(index), LogTime(index * 1_000_000));
        }
        Hashes(record.ranges(Index(applied)).into())
    }

    #[test]
    fn a_burst_of_rejections_is_traced_to_its_first_command() {
        let old = hashes(9_000, |index| index == 7 || index >= 1_234);
        let new = hashes(8_000, |index| index == 7);
        let expected = Some(Difference { agreed: Some(Index(1_233)), index: Index(1_234) });
        assert_eq!((old.difference(&new), new.difference(&old)), (expected, expected));
    }

    #[test]
    fn members_at_different_indexes_differ_only_if_a_result_does() {
        for step in [1, 2, 30, 700, 5_000] {
            let usual = |index: u64| index.is_multiple_of(step);
            for applied in [4_000, 6_543, 20_000] {
                let correct = hashes(applied, usual);
                assert_eq!(correct.difference(&hashes(9_876, usual)), None);
                for wrong in [2, 999, 1_000, 2_100, 3_999] {
                    let other = hashes(9_876, |index| usual(index) != (index == wrong));
                    let found = correct.difference(&other).expect("a difference");
                    let range = found.agreed.unwrap().0 + 1..=found.index.0;
                    assert!(range.contains(&wrong) && range.count() <= 1_000, "{found:?}");
                }
            }
        }
    }
}
