//! Does the I/O for the copy of a held feed, which a member needs for the entries before its log.
//!
//! The replica decides what to copy, and from which peer. That peer reads the range like any
//! consumer, so a [`Chunk`] has the executed commands with their items, and needs neither the log
//! nor the history. Each chunk is one segment in the store of [copies](FeedStore::copies).

mod chunk;

use std::{collections::BTreeMap, sync::Arc};

use skiff_replica::{
    CopiedChunk, FeedResult, FeedTask, Index, InstanceId,
    storage::{FeedStore, StoreError},
    transport::{FeedChunk, FeedFetch},
};
use tracing::warn;

pub(crate) use self::chunk::{Chunk, CopiedCommand};
use super::{Driver, mailbox::Message};
use crate::{FeedItem, node::FeedReader};

/// A chunk has at most this many bytes, or one command.
const CHUNK_BYTES: usize = 1 << 20;

impl Driver {
    pub(super) fn run_feed_task(&self, task: FeedTask) {
        match task {
            FeedTask::List { instance } => self.on_copies(move |store| {
                let chunks = store.and_then(|store| or_warn("list", list(store, instance)));
                FeedResult::Listed(chunks)
            }),
            FeedTask::Store { instance, chunk } => self.on_copies(move |store| {
                FeedResult::Stored(store.and_then(|store| write(store, instance, &chunk)))
            }),
            FeedTask::Remove { firsts } => self.on_copies(move |store| {
                for first in firsts {
                    store.and_then(|store| or_warn("delete", store.remove(first)));
                }
                FeedResult::Removed
            }),
            FeedTask::MeasureHistory => {
                let mailbox = self.mailbox.clone();
                let store = self.storage.feed();
                self.storage.workers().spawn_blocking(move || {
                    let result = FeedResult::HistoryMeasured(segment_sizes(&*store));
                    mailbox.put(Message::Feed(Box::new(result)));
                });
            }
            FeedTask::Read { peer, fetch } => {
                let mailbox = self.mailbox.clone();
                let log = self.machine.applied_log();
                let reader = FeedReader::for_peer(log, mailbox.clone(), fetch.first);
                self.storage.workers().spawn(async move {
                    let chunk = read_for_peer(reader, fetch).await;
                    mailbox.put(Message::Feed(Box::new(FeedResult::Read { peer, chunk })));
                });
            }
        }
    }

    /// Runs a blocking job with the store of copies, if there is one.
    fn on_copies(&self, job: impl FnOnce(Option<&dyn FeedStore>) -> FeedResult + Send + 'static) {
        let store = self.storage.feed().copies();
        let mailbox = self.mailbox.clone();
        self.storage.workers().spawn_blocking(move || {
            mailbox.put(Message::Feed(Box::new(job(store.as_deref()))));
        });
    }
}

/// Reads the stored chunk that has the entry at `index`, if there is one. Blocks.
pub(super) fn find(
    store: Option<Arc<dyn FeedStore>>,
    instance: InstanceId,
    index: Index,
) -> Result<Option<Chunk>, StoreError> {
    let Some(store) = store else { return Ok(None) };
    let Some(first) = store.list()?.into_iter().filter(|first| *first <= index).max() else {
        return Ok(None);
    };
    Ok(read(&*store, instance, first)?.filter(|chunk| index <= chunk.last))
}

/// `None` if the chunk is corrupt, incomplete, or from another instance.
fn read(
    store: &dyn FeedStore,
    instance: InstanceId,
    first: Index,
) -> Result<Option<Chunk>, StoreError> {
    let frame = store.read(first)?.into_iter().next();
    let chunk = frame.and_then(|frame| Chunk::from_frame(frame, instance));
    Ok(chunk.filter(|chunk| chunk.first == first))
}

/// Verifies every chunk. One that cannot be read is removed, so that it is copied again.
fn list(store: &dyn FeedStore, instance: InstanceId) -> Result<Vec<CopiedChunk>, StoreError> {
    let mut chunks = Vec::new();
    for first in store.list()? {
        match or_warn("read", read(store, instance, first)).flatten() {
            Some(chunk) => chunks.push(chunk.summary()),
            None => store.remove(first)?,
        }
    }
    Ok(chunks)
}

fn write(store: &dyn FeedStore, instance: InstanceId, sent: &FeedChunk) -> Option<CopiedChunk> {
    let Some(chunk) = Chunk::from_message(sent.clone()) else {
        warn!(target: "skiff::feed", first = %sent.first, "a peer sent a malformed feed chunk");
        return None;
    };
    if or_warn("write", store.append(chunk.first, 0, &chunk.to_frame(instance))).is_none() {
        // The incomplete file takes space, and would hide a longer chunk that starts before it.
        let _may_not_exist = store.remove(chunk.first);
        return None;
    }
    Some(chunk.summary())
}

/// Reads the start of the range. The chunk is a refusal if even its first entry is unavailable.
async fn read_for_peer(mut reader: FeedReader, fetch: FeedFetch) -> FeedChunk {
    let mut chunk = Chunk::starting_at(fetch.first);
    let mut bytes = 0;
    while reader.passed() < fetch.last {
        match reader.peek().await {
            Ok(FeedItem::Progress) => {}
            Ok(FeedItem::Command { at, .. }) if at.index > fetch.last => break,
            Ok(FeedItem::Command { command, at, emitted: Some(emitted) }) => {
                let position = skiff_replica::Position { term: at.term, index: at.index };
                let copied = CopiedCommand { position, time: at.time, command, emitted };
                bytes += copied.size();
                if bytes > CHUNK_BYTES && !chunk.commands.is_empty() {
                    break;
                }
                chunk.commands.push_back(copied);
                reader.consume(at.index);
            }
            // The peer gets what precedes the gap, and asks another member for the rest.
            Ok(_) | Err(_) => break,
        }
    }
    chunk.last = reader.passed().min(fetch.last);
    chunk.to_message()
}

/// A segment that cannot be measured counts as empty, so it never causes the loss of a hold.
fn segment_sizes(store: &dyn FeedStore) -> BTreeMap<Index, u64> {
    let segments = store.list().unwrap_or_default().into_iter();
    segments.map(|segment| (segment, store.size(segment).unwrap_or(0))).collect()
}

fn or_warn<T>(action: &str, result: Result<T, StoreError>) -> Option<T> {
    if let Err(error) = &result {
        warn!(target: "skiff::feed", %error, "cannot {action} the copy of a held feed");
    }
    result.ok()
}
