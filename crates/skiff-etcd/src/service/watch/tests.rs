//! Compares the events of watches with a plain scan, and counts the changes that they examine.

use std::{collections::BTreeMap, sync::Arc};

use fastrand::Rng;
use prost::Message;

use super::{
    Hub, Subscription,
    cursor::{Budget, Filter, Step},
    hub::View,
};
use crate::{
    Store,
    key_range::KeyRange,
    proto::{
        Event, ResponseHeader, WatchCreateRequest, WatchResponse, watch_create_request::FilterType,
    },
    service::output::Encode,
    store::History,
};

/// One watch on a stream of its own, which takes its steps as `WatchStream::deliver` does.
struct Watcher {
    request: WatchCreateRequest,
    filter: Filter,
    subscription: Subscription,
    cursor: Option<u64>,
    events: Vec<Event>,
    /// The revision in the header of the last response.
    reported: i64,
    is_compacted: bool,
}

impl Watcher {
    fn new(hub: &Arc<Hub>, request: WatchCreateRequest) -> Self {
        let mut filter = Filter::new(&request);
        let mut subscription = hub.subscribe();
        let view = subscription.add(0, filter.range()).unwrap();
        let cursor = filter.start(0, request.start_revision, &view);
        let events = Vec::new();
        Self { request, filter, subscription, cursor, events, reported: 0, is_compacted: false }
    }

    /// Takes one step. Returns whether the watch is still behind.
    fn step(&mut self) -> bool {
        let (view, changed) = self.subscription.take();
        let position = self.cursor.take().or_else(|| changed.get(&0).copied());
        let Some(position) = position.filter(|_| !self.is_compacted) else { return false };
        let positions = match self.filter.step(&view, position, &mut Budget::new()) {
            Step::Changes { positions, has_events: false } => positions.end..positions.end,
            Step::Changes { positions, .. } | Step::LargeRevision(positions) => positions,
            Step::Compacted => {
                self.is_compacted = true;
                return false;
            }
        };
        assert!(positions.end > position || position >= view.history.end(), "no progress");
        self.cursor = Some(positions.end).filter(|end| *end < view.history.end());
        if !positions.is_empty() {
            self.receive(&view, positions);
        }
        self.cursor.is_some()
    }

    fn receive(&mut self, view: &View, positions: std::ops::Range<u64>) {
        let header = ResponseHeader { revision: view.revision, ..ResponseHeader::default() };
        let responses = self.filter.responses(view, positions, header);
        assert_eq!(responses.len(), 1);
        let mut bytes = Vec::new();
        responses[0].write(&mut bytes);
        let response = WatchResponse::decode(&bytes[..]).unwrap();
        // A client resumes after its last event, or after the header's revision.
        let resumed_after = self.events.last().map_or(0, revision).max(self.reported);
        assert!(revision(&response.events[0]) > resumed_after, "a revision was split");
        self.reported = response.header.unwrap().revision;
        self.events.extend(response.events);
    }

    fn catch_up(&mut self) {
        while self.step() {}
    }

    /// The events that a plain scan of all changes gives.
    fn expected<'a>(&self, all: &'a [Event]) -> Vec<&'a Event> {
        let range = KeyRange::new(&self.request.key, &self.request.range_end);
        // Each filter has the number of the type of event that it removes.
        let is_wanted = |event: &&Event| {
            range.contains(&event.kv.as_ref().unwrap().key)
                && revision(event) >= self.request.start_revision
                && !self.request.filters.contains(&event.r#type)
        };
        all.iter().filter(is_wanted).collect()
    }
}

fn revision(event: &Event) -> i64 {
    event.kv.as_ref().unwrap().mod_revision
}

fn key(number: u32) -> String {
    format!("{number:06}")
}

/// A watch of the keys with these numbers, which is that of a single key if `end` is `None`.
fn request(start: u32, end: Option<u32>, start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest {
        key: key(start).into(),
        range_end: end.map(key).unwrap_or_default().into(),
        start_revision,
        ..WatchCreateRequest::default()
    }
}

fn random_request(rng: &mut Rng, keys: u32, store: &Store) -> WatchCreateRequest {
    let start = rng.u32(..keys);
    let width = rng.choice([None, Some(3), Some(40), Some(600), Some(keys)]).unwrap();
    let start_revision = rng.i64(store.compacted().max(1)..store.revision() + 3);
    let mut request = request(start, width.map(|width| start + width), start_revision);
    let filter = rng.choice([None, None, Some(FilterType::Noput), Some(FilterType::Nodelete)]);
    request.filters.extend(filter.unwrap().map(i32::from));
    request
}

#[tokio::test]
async fn events_equal_a_plain_scan_across_blocks_compactions_and_restores() {
    const KEYS: u32 = 6000;
    let mut outcomes = BTreeMap::new();
    for seed in 0..2 {
        let mut rng = Rng::with_seed(seed);
        let hub = Arc::<Hub>::default();
        let mut store = Store::new();
        let mut all = Vec::new();
        let mut watchers = Vec::new();
        for round in 1..=120 {
            let from = store.keys().history().end();
            let first = rng.u32(..KEYS);
            match rng.u8(..10) {
                0 => store.put_keys((first..first + rng.u32(1..5000)).map(key)),
                1 => store.delete_keys((first..first + rng.u32(1..5000)).map(key)),
                2..5 => (0..rng.u32(..1500)).for_each(|_| store.put_keys([key(rng.u32(..KEYS))])),
                _ => store.put_keys((0..rng.u32(1..4)).map(|offset| key(first + offset))),
            }
            let history = store.keys().history();
            all.extend(history.between(from..history.end()).map(|change| change.to_event()));
            if round % 55 == 0 {
                store.compact_and_sweep(rng.i64(store.compacted().max(1)..store.revision() / 2));
            }
            if round % 37 == 0 {
                store = store.restored();
            }
            // Sometimes the hub sees several rounds at once.
            if rng.u8(..4) == 0 {
                continue;
            }
            hub.advance(&store);
            watchers.push(Watcher::new(&hub, random_request(&mut rng, KEYS, &store)));
            // The first watchers are slow enough for a compaction to overtake them.
            for watcher in watchers.iter_mut().skip(10) {
                watcher.step();
            }
        }
        hub.advance(&store);
        for watcher in &mut watchers {
            watcher.catch_up();
            let mut expected = watcher.expected(&all);
            if watcher.is_compacted {
                assert!(watcher.request.start_revision < store.compacted());
                expected.truncate(watcher.events.len());
            }
            assert!(watcher.events.iter().eq(expected), "seed {seed}: {:?}", watcher.request);
            *outcomes.entry(watcher.is_compacted).or_insert(0) += 1;
        }
    }
    assert!(outcomes[&true] >= 2 && outcomes[&false] >= 100, "{outcomes:?}");
}

/// The number of changes in the tests of cost.
const CHANGES: u32 = 100_000;
const WATCHES: u32 = 1000;

/// Lets all watches catch up. Checks their number of events, and that the changes examined are those
/// of one pass over the history for each size of block, and a few for each watch and event.
fn assert_cheap(hub: &Hub, store: &Store, watchers: &mut [Watcher], events: u32) {
    let reads = History::count_reads(|| {
        hub.advance(store);
        watchers.iter_mut().for_each(Watcher::catch_up);
    });
    assert_eq!(watchers.iter().map(|one| one.events.len()).sum::<usize>(), events as usize);
    let limit = 4 * CHANGES + 300 * WATCHES + 40 * events;
    assert!(reads <= limit.into(), "{reads} changes were examined");
}

#[tokio::test]
async fn resumed_watches_examine_few_changes_besides_their_events() {
    let mut store = Store::new();
    // Consecutive writes go to distant keys, so every part of the history concerns many watches.
    (0..CHANGES).for_each(|number| store.put_keys([key(number * 7919 % CHANGES)]));
    for (first, width, events) in [(CHANGES, 1, 0), (0, 1, WATCHES), (0, 100, CHANGES)] {
        let hub = Arc::<Hub>::default();
        hub.advance(&store);
        let starts = (0..WATCHES).map(|number| first + 100 * number);
        let requests = starts.map(|start| request(start, Some(start + width), 1));
        let mut watchers: Vec<_> = requests.map(|one| Watcher::new(&hub, one)).collect();
        assert_cheap(&hub, &store, &mut watchers, events);
    }
}

#[tokio::test]
async fn a_mass_deletion_costs_each_watch_little_besides_its_events() {
    let mut full = Store::new();
    full.put_keys((0..CHANGES).map(key));
    // A range is deleted in one revision, and the keys of expired leases in one for each lease.
    let mut deleted = full.clone();
    deleted.delete_keys((0..CHANGES).map(key));
    let mut expired = full.clone();
    (0..CHANGES).for_each(|number| expired.delete_keys([key(number * 7919 % CHANGES)]));
    for store in [deleted, expired] {
        for (first, width, events) in [(CHANGES, 1, 0), (0, 1, WATCHES), (0, 100, CHANGES)] {
            let hub = Arc::<Hub>::default();
            hub.advance(&full);
            let starts = (0..WATCHES).map(|number| first + 100 * number);
            let requests = starts.map(|start| request(start, Some(start + width), 0));
            let mut watchers: Vec<_> = requests.map(|one| Watcher::new(&hub, one)).collect();
            assert_cheap(&hub, &store, &mut watchers, events);
        }
    }
}
