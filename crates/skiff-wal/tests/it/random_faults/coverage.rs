//! Coverage counters of the random-fault test.

/// The number of events of each kind.
#[derive(Clone, Debug, Default)]
pub(crate) struct Coverage {
    pub(crate) crashes: u64,
    pub(crate) failed: u64,
    pub(crate) full: u64,
    pub(crate) failed_opens: u64,
    pub(crate) torn: u64,
    pub(crate) snapshots: u64,
    pub(crate) resets: u64,
}

impl Coverage {
    pub(crate) fn add(&mut self, other: &Self) {
        self.crashes += other.crashes;
        self.failed += other.failed;
        self.full += other.full;
        self.failed_opens += other.failed_opens;
        self.torn += other.torn;
        self.snapshots += other.snapshots;
        self.resets += other.resets;
    }
}
