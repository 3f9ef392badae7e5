//! Encodes a new event once for all its watchers.

use std::{ops::Range, sync::OnceLock};

use bytes::Bytes;
use prost::Message;

use crate::{
    proto::{Event, WatchResponse},
    service::output::Encode,
    store::{Change, History, Record},
};

/// The most bytes of shared events. They are encoded before a response reserves its memory, and
/// must fit into one fragment.
const SHARED_BYTES_MAX: u64 = 256 << 10;

/// The events of consecutive changes, each encoded by the first watch that sends it.
#[derive(Debug)]
pub(super) struct SharedEvents {
    first: u64,
    /// Without and with `prev_kv`.
    encodings: Vec<[OnceLock<Bytes>; 2]>,
}

/// A response and further events. Protobuf merges messages that are concatenated, so each event is
/// encoded as a response that has nothing else.
pub(super) struct Response {
    /// The part that is not encoded yet.
    pub(super) message: WatchResponse,
    /// The encoded events that follow it, which other watches may share.
    pub(super) shared: Vec<Bytes>,
}

pub(super) fn event(change: &Change, previous: Option<&Record>) -> Event {
    Event { prev_kv: previous.map(Record::to_message), ..change.to_event() }
}

impl SharedEvents {
    /// Covers as many of the changes from `first` on as the limit allows.
    pub(super) fn new(history: &History, first: u64) -> Self {
        let mut bytes = 0;
        let changes = history.between(first..history.end()).take_while(|change| {
            bytes += 2 * change.cost() + change.previous().map_or(0, Record::cost);
            bytes <= SHARED_BYTES_MAX
        });
        Self { first, encodings: changes.map(|_| Default::default()).collect() }
    }

    pub(super) fn covers(&self, positions: &Range<u64>) -> bool {
        self.first <= positions.start && positions.end <= self.first + self.encodings.len() as u64
    }

    /// The encoded event of the change at `position`, which must be covered.
    pub(super) fn get(&self, position: u64, change: &Change, previous: Option<&Record>) -> Bytes {
        let encode = || {
            let events = vec![event(change, previous)];
            WatchResponse { events, ..WatchResponse::default() }.encode_to_vec().into()
        };
        #[expect(clippy::cast_possible_truncation, reason = "it is less than a length")]
        let forms = &self.encodings[(position - self.first) as usize];
        forms[usize::from(previous.is_some())].get_or_init(encode).clone()
    }
}

impl From<WatchResponse> for Response {
    fn from(response: WatchResponse) -> Self {
        Self { message: response, shared: Vec::new() }
    }
}

impl Encode for Response {
    fn size(&self) -> usize {
        self.message.size() + self.shared.iter().map(Bytes::len).sum::<usize>()
    }

    fn write(&self, to: &mut Vec<u8>) {
        self.message.write(to);
        self.shared.iter().for_each(|event| to.extend_from_slice(event));
    }
}
