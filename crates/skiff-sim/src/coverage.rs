//! How strictly runs were checked, and which storage faults they met.

use serde::Serialize;

/// Counts that complement [`Totals`](crate::Totals).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Coverage {
    /// Runs with all safety checks enabled throughout.
    pub strict_seeds: u64,
    /// Runs in which a disk lied or was rolled back, or all disks were wiped. These faults disable
    /// most safety checks, so passing such a run is no evidence of safety.
    pub relaxed_seeds: u64,
    /// Pages destroyed by power cuts.
    pub pages_destroyed: u64,
    /// Corruptions of the last batch of a log.
    pub tails_corrupted: u64,
    /// Corruptions of a disk that was already corrupted since its node last started.
    pub repeated_corruptions: u64,
    /// Corruptions skipped because they would have removed all evidence of the last batch.
    pub undetectable_corruptions_skipped: u64,
    /// Connections between a member and a wiped node that was bootstrapped again.
    pub bootstraps_after_wipe: u64,
}

impl Coverage {
    pub(crate) const fn add(&mut self, other: &Self) {
        self.strict_seeds += other.strict_seeds;
        self.relaxed_seeds += other.relaxed_seeds;
        self.bootstraps_after_wipe += other.bootstraps_after_wipe;
        self.pages_destroyed += other.pages_destroyed;
        self.tails_corrupted += other.tails_corrupted;
        self.repeated_corruptions += other.repeated_corruptions;
        self.undetectable_corruptions_skipped += other.undetectable_corruptions_skipped;
    }
}
