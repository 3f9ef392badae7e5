//! A file of etcd's write-ahead log or a snapshot of it, as the import of a data directory reads them.

use skiff_etcd::{FormerMembers, WalSummary};

use crate::trace::trace;

/// The file is refused, or a database with fewer entries lacks a request whenever one with more does.
pub fn target(data: &[u8]) {
    let missing_after = |applied| {
        let mut summary = WalSummary::new(applied);
        summary.read_file(data).ok()?;
        let mut members = FormerMembers::default();
        trace(&summary.member_changes().iter().try_for_each(|change| members.apply(change)));
        Some(summary.later_requests().first().map(|entry| entry.index))
    };
    let results = [0, 3, u64::MAX].map(missing_after);
    trace(&results);
    match results {
        [None, None, None] => trace(&FormerMembers::of_snapshot(data)),
        [Some(early), Some(late), Some(None)] => {
            assert!(early.is_some() || late.is_none(), "{results:?}");
            assert!(late.is_none_or(|index| index > 3), "{results:?}");
        }
        _ => panic!("{results:?}"),
    }
}
