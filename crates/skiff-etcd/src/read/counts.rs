//! Counts the keys in a range.
//!
//! Each page of a list reports the number of all keys from its start, so recounting them would make
//! paging quadratic. A count is instead derived from that of the previous page.

use std::{collections::VecDeque, sync::Mutex};

use crate::{
    key_range::KeyRange,
    lock,
    proto::Rejection,
    store::{Store, Work},
};

const ENTRIES_MAX: usize = 256;
/// A smaller count is not worth an entry.
const COUNT_MIN: u64 = 256;
/// A range with longer bounds gets no entry.
const BOUNDS_BYTES_MAX: usize = 4096;

/// Recent counts of one node, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Counts(Mutex<VecDeque<Entry>>);

/// The number of keys from `start` to `end` at a position of the history.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    start: Vec<u8>,
    end: Vec<u8>,
    position: u64,
    count: u64,
}

impl Counts {
    /// The number of keys at `position` in a range that is not empty.
    pub(super) fn count(
        &self,
        store: &Store,
        range: KeyRange<'_>,
        position: u64,
        work: &mut Work,
    ) -> Result<u64, Rejection> {
        let history = store.keys().history();
        // Deriving a count reads every change since the entry. Those changes must still exist, and
        // be fewer than the keys that a new count would examine.
        let is_usable = |entry: &&Entry| {
            (entry.end == range.end && *entry.start <= *range.key)
                && (history.first()..=position).contains(&entry.position)
                && position - entry.position < entry.count
        };
        let earlier = lock(&self.0).iter().filter(is_usable).max_by_key(|one| &one.start).cloned();
        let count = match &earlier {
            Some(earlier) => earlier.derive(store, range, position, work)?,
            None => scan(store, range, position, work)?,
        };
        if count >= COUNT_MIN && range.key.len() + range.end.len() <= BOUNDS_BYTES_MAX {
            let mut entries = lock(&self.0);
            // The new entry replaces that of the previous page, so a list occupies only one.
            entries.retain(|entry| Some(entry) != earlier.as_ref());
            if entries.len() == ENTRIES_MAX {
                entries.pop_front();
            }
            let start = range.key.to_vec();
            let end = range.end.to_vec();
            entries.push_back(Entry { start, end, position, count });
        }
        Ok(count)
    }
}

impl Entry {
    /// The count of a range with the same end, at a start and a position that are not earlier.
    fn derive(
        &self,
        store: &Store,
        range: KeyRange<'_>,
        position: u64,
        work: &mut Work,
    ) -> Result<u64, Rejection> {
        // Subtracts the keys before the new start, then applies the creations and deletions since.
        let mut count = self.count;
        if self.start != range.key {
            count -= scan(store, KeyRange::new(&self.start, range.key), self.position, work)?;
        }
        work.spend(position - self.position)?;
        let changes = store.keys().history().between(self.position..position);
        for change in changes.filter(|change| range.contains(change.key())) {
            count += u64::from(change.previous().is_none());
            count -= u64::from(change.is_delete());
        }
        Ok(count)
    }
}

fn scan(
    store: &Store,
    range: KeyRange<'_>,
    position: u64,
    work: &mut Work,
) -> Result<u64, Rejection> {
    let mut keys = store.keys().scan(range, position);
    keys.try_fold(0, |count, record| work.spend(1).map(|()| count + u64::from(record.is_some())))
}

#[cfg(test)]
mod tests {
    use skiff::{At, StateMachine};

    use super::*;
    use crate::{
        proto::{DeleteRangeRequest, PutRequest, RangeRequest, command::Kind},
        read::Reader,
    };

    fn key(number: u32) -> bytes::Bytes {
        format!("k{number:06}").into()
    }

    fn put(store: &mut Store, number: u32) {
        let put = PutRequest { key: key(number), ..PutRequest::default() };
        store.apply(Kind::Put(put).into(), At::default());
    }

    #[test]
    fn paging_under_writes_is_exact_and_linear() {
        for is_pinned in [true, false] {
            let mut store = Store::new();
            let counts = Counts::default();
            let mut rng = fastrand::Rng::with_seed(1);
            (0..5000).for_each(|number| put(&mut store, 2 * number));
            let revision = if is_pinned { store.revision() } else { 0 };
            let key = key(0);
            let range_end = "l".into();
            let mut request =
                RangeRequest { key, range_end, limit: 100, revision, ..RangeRequest::default() };
            let mut examined = 0;
            loop {
                let mut reader = Reader::new(&store, &counts, Work(u64::MAX));
                let page = reader.range(&request).unwrap();
                examined += u64::MAX - reader.work.0;
                let unlimited = RangeRequest { limit: 0, ..request.clone() };
                let all = reader.range(&unlimited).unwrap().kvs;
                assert_eq!(page.count, all.len() as i64);
                if !page.more {
                    break;
                }
                request.key = [&page.kvs[99].key[..], &[0]].concat().into();
                put(&mut store, rng.u32(..10_000));
                let key = self::key(rng.u32(..10_000));
                let delete = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
                store.apply(Kind::Delete(delete).into(), At::default());
            }
            // Recounting for each page would examine 125,000.
            assert!(examined < 20_000, "{examined}");
        }
    }
}
