//! The committed commands of an in-memory node without peers. The 2014 protocol has no log time, so
//! a command gets the time at which it is committed.

use skiff_original::{Entry, Output};

/// A read returns at most this many entries, and stops adding entries at this size.
const READ_ENTRIES: usize = 512;
const READ_BYTES: usize = 256 << 10;

/// Entries from index 1 with their times in milliseconds. They share their bytes with the log.
#[derive(Debug, Default)]
pub(super) struct History(Vec<(Entry, i64)>);

impl History {
    pub(super) fn record(&mut self, output: &Output, time: i64) {
        if let Output::Apply { entries, .. } = output {
            self.0.extend(entries.iter().map(|entry| (entry.clone(), time)));
        }
    }

    pub(super) fn time_at(&self, index: u64) -> Option<i64> {
        self.0.get(offset(index)?).map(|(_, time)| *time)
    }

    /// Returns a JSON array of `[entry, time]`.
    pub(super) fn read(&self, from: u64, through: u64) -> String {
        let range = offset(from).zip(offset(through));
        let entries = range.and_then(|(from, through)| self.0.get(from..=through));
        let mut bytes = 0;
        let fits = |(entry, _): &&(Entry, i64)| {
            let fits = bytes < READ_BYTES;
            bytes += entry.command.len();
            fits
        };
        let entries = entries.unwrap_or_default().iter().take(READ_ENTRIES).take_while(fits);
        serde_json::to_string(&entries.collect::<Vec<_>>()).expect("commands are JSON")
    }
}

fn offset(index: u64) -> Option<usize> {
    index.checked_sub(1)?.try_into().ok()
}
