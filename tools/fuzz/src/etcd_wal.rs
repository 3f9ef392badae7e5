//! A file of etcd's write-ahead log, as the import of a data directory reads it.

use skiff_etcd::WalSummary;

use crate::trace::trace;

/// The file is refused, or a database with fewer entries lacks a change whenever one with more does.
pub fn target(data: &[u8]) {
    let missing_after = |applied| {
        let mut summary = WalSummary::new(applied);
        summary.read_file(data).map(|()| summary.missing_change()).ok()
    };
    let results = [0, 3, u64::MAX].map(missing_after);
    trace(&results);
    match results {
        [None, None, None] => {}
        [Some(early), Some(late), Some(None)] => {
            assert!(early.is_some() || late.is_none(), "{results:?}");
            assert!(late.is_none_or(|index| index > 3), "{results:?}");
        }
        _ => panic!("{results:?}"),
    }
}
