//! Does the I/O for the copy of a held feed, which a member needs for the entries before its log.
//!
//! The *feed* delivers the applied commands to consumers, with the *items* that they emitted. A
//! node builds it from its log and its *history*, which records the items and the entries that
//! executed no command.
//!
//! A feed *hold* makes every member keep the feed after a consumer's position.
//! For example, with a hold at index 100, a member that joins from a snapshot at index 500 lacks
//! the entries 101 to 500. It copies their commands from its peers.
//!
//! The *replica*, the node's logic without I/O, decides what to copy, and from which peer. That
//! peer reads the range like any consumer, so a [`Chunk`] has the executed commands with their
//! items, and needs neither the log nor the history. Each chunk is one segment in the store of
//! [copies](FeedStore::copies), named by its first index. It also records its *instance*, the
//! lifetime of the cluster that it belongs to, because a restore or a recovery starts a new one.
//!
//! A *host* runs the nodes of many clusters, called *groups*, in one process. It allows only a few
//! reads for peers at once, and each of those permits is a *turn*.

mod chunk;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use skiff_replica::{
    CopiedChunk, FeedResult, FeedTask, Index, Input, InstanceId,
    storage::{FeedStore, StoreError},
    transport::{FeedChunk, FeedFetch},
};
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};
use tracing::warn;

pub(crate) use self::chunk::{Chunk, CopiedCommand};
use super::Driver;
use crate::{
    FeedError, FeedItem,
    feed::{Halt, Reader as FeedReader},
};

/// A chunk has at most this many bytes, or one command.
const CHUNK_BYTES: usize = 1 << 20;
/// A read that gets no turn on its host within this time is answered as busy.
const TURN_TIMEOUT: Duration = Duration::from_secs(1);
/// A turn lasts this long after the read of a full chunk. The disk is faster than the network, so
/// the chunks would otherwise overflow the queue of the connection that the groups share.
const SEND_TIME: Duration = Duration::from_millis(100);

impl Driver {
    /// Starts a task of the replica in the background. Its result arrives as an input, even after a
    /// failure, because the replica counts the task as in flight until then. All tasks run as
    /// `workers`, for which `Node::stop` waits, so none uses the files after a successful stop.
    pub(super) fn run_feed_task(&self, task: FeedTask) {
        match task {
            FeedTask::List { instance } => self.on_copies(move |store| {
                // `Listed(None)` says that this store can never keep copies. After `ListFailed`,
                // the replica tries again.
                let Some(store) = store else { return FeedResult::Listed(None) };
                match or_warn("list", list(store, instance)) {
                    Some(chunks) => FeedResult::Listed(Some(chunks)),
                    None => FeedResult::ListFailed,
                }
            }),
            FeedTask::Store { instance, chunk } => self.on_copies(move |store| {
                FeedResult::Stored(store.and_then(|store| write(store, instance, &chunk)))
            }),
            FeedTask::Remove { firsts } => self.on_copies(move |store| {
                for first in firsts {
                    // A failure is only logged. The chunk is no longer needed, and the listing
                    // after the next start finds it again.
                    store.and_then(|store| or_warn("delete", store.remove(first)));
                }
                FeedResult::Removed
            }),
            // The history is in the feed's own store, and not among the copies.
            FeedTask::MeasureHistory => {
                let mailbox = self.mailbox.clone();
                let store = self.storage.feed();
                self.storage.workers().spawn_blocking(move || {
                    let result = FeedResult::HistoryMeasured(segment_sizes(&*store));
                    mailbox.input(Input::FeedTaskDone(result));
                });
            }
            // The other side of a copy: a peer has asked this node for a chunk.
            FeedTask::Read { peer, fetch } => {
                let mailbox = self.mailbox.clone();
                let log = self.machine.applied_log();
                // The reader gets its entries through requests to this driver, so it needs a task
                // of its own: the driver would wait for itself.
                let reader = FeedReader::for_peer(log, mailbox.clone(), fetch.first);
                // Only a group has a `share` of a host, and so needs a turn.
                let turns = self.share.as_ref().map(|share| Arc::clone(&share.budgets.feed_reads));
                self.storage.workers().spawn(async move {
                    let read = read_for_peer(reader, fetch);
                    let chunk = match turns {
                        Some(turns) => read_in_turn(turns, read).await,
                        None => read.await,
                    };
                    mailbox.input(Input::FeedTaskDone(FeedResult::Read { peer, chunk }));
                });
            }
        }
    }

    /// Runs a blocking job with the store of copies, if there is one.
    fn on_copies(&self, job: impl FnOnce(Option<&dyn FeedStore>) -> FeedResult + Send + 'static) {
        let store = self.storage.feed().copies();
        let mailbox = self.mailbox.clone();
        self.storage.workers().spawn_blocking(move || {
            mailbox.input(Input::FeedTaskDone(job(store.as_deref())));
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

/// Verifies every chunk. A corrupt one is removed, so that it is copied again. An error proves
/// nothing about a chunk, which may be the last copy, so it fails the whole listing.
fn list(store: &dyn FeedStore, instance: InstanceId) -> Result<Vec<CopiedChunk>, StoreError> {
    let mut chunks = Vec::new();
    for first in store.list()? {
        match read(store, instance, first) {
            Ok(Some(chunk)) => chunks.push(chunk.summary()),
            Ok(None) | Err(StoreError::Corrupt { .. }) => store.remove(first)?,
            Err(error) => return Err(error),
        }
    }
    Ok(chunks)
}

/// Validates and stores a peer's chunk. `None` if it is malformed or cannot be written. Blocks.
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

/// Runs a group's read in one of its host's turns.
async fn read_in_turn(
    turns: Arc<Semaphore>,
    read: impl Future<Output = Option<FeedChunk>>,
) -> Option<FeedChunk> {
    let Ok(turn) = timeout(TURN_TIMEOUT, turns.acquire_owned()).await else {
        return Some(FeedChunk::busy());
    };
    let chunk = read.await?;
    let send_time = SEND_TIME.mul_f64(chunk.content.len() as f64 / CHUNK_BYTES as f64);
    tokio::spawn(async move {
        sleep(send_time).await;
        drop(turn);
    });
    Some(chunk)
}

/// Reads one chunk from the start of the requested range. The chunk covers no entry, which is a
/// refusal, if the node lacks even the first. `None` if that entry could not be read this time.
async fn read_for_peer(mut reader: FeedReader, fetch: FeedFetch) -> Option<FeedChunk> {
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
                // A command that does not fit is not consumed, so the chunk ends just before it.
                if bytes > CHUNK_BYTES && !chunk.commands.is_empty() {
                    break;
                }
                chunk.commands.push_back(copied);
                reader.consume(at.index);
            }
            // A stop or an I/O error does not show that the entry is missing, so the peer must not
            // get a refusal.
            Err(Halt::Stopped) if reader.passed() < fetch.first => return None,
            Err(Halt::Failed(FeedError::Store(error)))
                if reader.passed() < fetch.first && !error.is_damage() =>
            {
                warn!(target: "skiff::feed", %error, "cannot read a held feed to copy it");
                return None;
            }
            // The peer gets what precedes the gap, and asks another member for the rest.
            Ok(_) | Err(_) => break,
        }
    }
    chunk.last = reader.passed().min(fetch.last);
    Some(chunk.to_message())
}

/// A segment that cannot be measured counts as empty. It may have been removed since the listing.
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

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;
    use crate::host::share::FEED_READS_MAX;

    #[tokio::test(start_paused = true)]
    async fn a_host_reads_few_chunks_at_once_and_tells_the_other_peers_that_it_is_busy() {
        let turns = Arc::new(Semaphore::new(FEED_READS_MAX));
        let content = vec![0; CHUNK_BYTES].into();
        let chunk = FeedChunk { first: Index(1), last: Index(1), content };
        let reads =
            (0..1000).map(|_| read_in_turn(Arc::clone(&turns), async { Some(chunk.clone()) }));
        let answers = join_all(reads).await;
        let served = answers.iter().flatten().filter(|chunk| !chunk.is_busy()).count();
        assert!(answers.iter().all(Option::is_some));
        assert!((FEED_READS_MAX..=11 * FEED_READS_MAX).contains(&served), "{served}");
    }
}
