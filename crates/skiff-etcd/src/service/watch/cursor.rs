//! Reads the events of one watch from the history.
//!
//! The *history* is the store's list of puts and deletes, called *changes*. The changes of one
//! write share a *revision*, and a *position* counts the changes since the store was created. A
//! watch's *cursor* is the position of the next change to examine. An etcd *compaction* makes the
//! revisions before a given one unreadable, and the store *releases* (frees) their changes some
//! time later.
//!
//! A client's stream carries many watches, and reads them from a `View`, an unchanging copy of the
//! history. For each watch, `Filter::step` chooses a bounded range of positions, and
//! `Filter::responses` then builds the messages for that range. Both find the watch's changes through
//! the view's `Blocks`, and skip the others.

use std::ops::Range;

use prost::Message;

use super::{
    blocks::{Search, Visit},
    events::{Response, event},
    hub::View,
};
use crate::{
    key_range::KeyRange,
    proto::{ResponseHeader, WatchCreateRequest, WatchResponse, watch_create_request::FilterType},
    service::DEFAULT_REQUEST_BYTES,
    store::{Change, Record},
};

/// A stream examines about this many changes at a time. A revision that takes more is a large one.
const STEP_CHANGES: u64 = 2048;
/// A stream encodes about this many bytes of events at a time.
const STEP_BYTES: u64 = 64 << 10;
/// The bytes of a fragment that are left for its header. Fragments have the size of the default
/// limit on requests, because etcd also splits watch responses at its limit on requests.
const FRAGMENT_MARGIN: usize = 1024;

/// The work of one stream between two writes to its connection.
pub(super) struct Budget {
    changes: u64,
    bytes: u64,
}

impl Budget {
    pub(super) const fn new() -> Self {
        Self { changes: 0, bytes: 0 }
    }

    pub(super) const fn is_spent(&self) -> bool {
        self.changes >= STEP_CHANGES || self.bytes >= STEP_BYTES
    }
}

/// The next part of the history for a watch. It has all of the watch's events of a revision or none,
/// because clients resume after the revision of their last event.
pub(super) enum Step {
    Changes {
        positions: Range<u64>,
        has_events: bool,
    },
    /// One revision that is too large to encode on the runtime.
    LargeRevision(Range<u64>),
    /// The history no longer has the next changes.
    Compacted,
}

/// The revision whose events a step is collecting.
struct OpenRevision {
    revision: i64,
    /// The position of its first event.
    start: u64,
    /// The number of changes that the step had examined by then.
    examined: u64,
}

/// The changes that a watch reports, and their form.
pub(super) struct Filter {
    id: i64,
    key: Vec<u8>,
    range_end: Vec<u8>,
    start_revision: i64,
    /// The compacted revision when the watch was created.
    compacted: i64,
    skips_puts: bool,
    skips_deletes: bool,
    wants_previous: bool,
    may_fragment: bool,
}

impl Filter {
    pub(super) fn new(request: &WatchCreateRequest) -> Self {
        let has = |filter| request.filters().any(|one| one == filter);
        Self {
            id: 0,
            // An empty key means the smallest one.
            key: if request.key.is_empty() { vec![0] } else { request.key.to_vec() },
            range_end: request.range_end.to_vec(),
            start_revision: 0,
            compacted: 0,
            skips_puts: has(FilterType::Noput),
            skips_deletes: has(FilterType::Nodelete),
            wants_previous: request.prev_kv,
            may_fragment: request.fragment,
        }
    }

    pub(super) fn range(&self) -> KeyRange<'_> {
        KeyRange::new(&self.key, &self.range_end)
    }

    /// Starts the watch at `revision`, or after the view if that is 0. Returns its cursor, if it
    /// starts in the past.
    pub(super) fn start(&mut self, id: i64, revision: i64, view: &View) -> Option<u64> {
        self.id = id;
        self.compacted = view.compacted;
        self.start_revision = if revision == 0 { view.revision + 1 } else { revision };
        let is_past = self.start_revision <= view.revision;
        is_past.then(|| view.history.position_at(self.start_revision - 1))
    }

    /// Chooses the changes from `position` on that the watch handles next, and charges them to
    /// `budget`. It takes at least one change if there is any, so that the watch always advances.
    pub(super) fn step(&self, view: &View, position: u64, budget: &mut Budget) -> Step {
        let history = &view.history;
        // The watch fails if changes that it needs were released, or if its start was already
        // compacted when it was created. Released changes precede the compacted revision, so a
        // watch that starts at or after that revision misses none.
        let has_missed = position < history.first() && self.start_revision < view.compacted;
        if has_missed || self.start_revision < self.compacted {
            return Step::Compacted;
        }
        let start = position.max(history.first());
        let mut search = self.search(view, start..history.end());
        let spent_before = budget.changes;
        let mut first_event = None;
        let mut open: Option<OpenRevision> = None;
        let mut end = history.end();
        while let Some(Visit { position, change }) = search.next() {
            budget.changes = spent_before + search.examined;
            let revision = change.or_else(|| history.get(position)).map(|one| one.revision);
            open.take_if(|open| Some(open.revision) != revision);
            match &open {
                // A step must not end between two events of a revision.
                None if position > start && budget.is_spent() => {
                    end = position;
                    break;
                }
                Some(large) if search.examined - large.examined >= STEP_CHANGES => {
                    if first_event == Some(large.start) {
                        let end = history.position_at(large.revision);
                        return Step::LargeRevision(large.start..end);
                    }
                    // The earlier events go first, and the next step starts with this revision.
                    end = large.start;
                    break;
                }
                _ => {}
            }
            if let Some(change) = change.filter(|change| self.selects(change)) {
                budget.bytes += change.cost() + self.previous(change).map_or(0, Record::cost);
                first_event.get_or_insert(position);
                open.get_or_insert(OpenRevision {
                    revision: change.revision,
                    start: position,
                    examined: search.examined,
                });
            }
        }
        let positions = first_event.unwrap_or(end)..end;
        Step::Changes { positions, has_events: first_event.is_some() }
    }

    /// Builds the responses for the changes at `positions`, which `step` has chosen in this view.
    /// There is none if the watch selects no change.
    ///
    /// If the client allows it, large responses are split into *fragments*. All but the last have
    /// the `fragment` flag, and the client joins them again, so a split may fall inside a revision.
    pub(super) fn responses(
        &self,
        view: &View,
        positions: Range<u64>,
        mut header: ResponseHeader,
    ) -> Vec<Response> {
        // The header arrives with the view's newest revision. Some clients resume after the
        // header's revision, so it is lowered if later changes have yet to be sent.
        if let Some(next) = view.history.get(positions.end) {
            header.revision = next.revision - 1;
        }
        let empty = || WatchResponse {
            header: Some(header),
            watch_id: self.id,
            ..WatchResponse::default()
        };
        let selected = || {
            let changes = self.search(view, positions.clone()).changes();
            changes.filter(|(_, change)| self.selects(change))
        };
        // If several watches need the view's newest changes, each event is encoded once for all of
        // them. Their total size is limited to less than a fragment, so they need no splitting.
        if let Some(shared) = view.events.as_ref().filter(|shared| shared.covers(&positions)) {
            let encoded = |(position, change)| shared.get(position, change, self.previous(change));
            let events: Vec<_> = selected().map(encoded).collect();
            return if events.is_empty() {
                Vec::new()
            } else {
                vec![Response { message: empty(), shared: events }]
            };
        }
        let mut responses = Vec::<Response>::new();
        // The size of the events in the last response.
        let mut bytes = 0;
        for (_, change) in selected() {
            let event = event(change, self.previous(change));
            // The 8 bytes allow for the protobuf tag and length before each event. For a watch that
            // allows no fragments, events count as empty, so that all go into one response.
            let size = if self.may_fragment { event.encoded_len() + 8 } else { 0 };
            bytes += size;
            match responses.last_mut().map(|last| &mut last.message) {
                Some(last) if bytes < DEFAULT_REQUEST_BYTES - FRAGMENT_MARGIN => {
                    last.events.push(event)
                }
                // This is the first event, or the last response is full. A new response takes the
                // event whatever its size, because an event cannot be split.
                last => {
                    if let Some(last) = last {
                        last.fragment = true;
                    }
                    bytes = size;
                    responses.push(WatchResponse { events: vec![event], ..empty() }.into());
                }
            }
        }
        responses
    }

    fn search<'a>(&'a self, view: &'a View, positions: Range<u64>) -> Search<'a> {
        view.blocks.search(&view.history, self.range(), positions)
    }

    /// Whether the watch reports a change that is in its range.
    const fn selects(&self, change: &Change) -> bool {
        let is_skipped = if change.is_delete() { self.skips_deletes } else { self.skips_puts };
        !is_skipped && change.revision >= self.start_revision
    }

    /// The key's record before the change, if the event is to carry it as `prev_kv`. The state
    /// before the compacted revision cannot be read, so the events of that revision have none. A
    /// *stub*, a record that has lost its value to a later compaction, is left out too.
    fn previous<'a>(&self, change: &'a Change) -> Option<&'a Record> {
        let is_wanted = self.wants_previous && change.revision > self.compacted;
        change.previous().filter(|previous| is_wanted && !previous.is_stub())
    }
}
