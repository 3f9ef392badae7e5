//! Streams that send a fixed view of the store: RangeStream and Snapshot.
//!
//! Such a *download* reads a clone of the store, which later writes do not change. (A Snapshot in
//! Skiff's format forwards the node's backup instead.) The clone keeps data alive that the store
//! has since compacted, so a client that stops reading is cut off. A task builds one chunk at a
//! time, and reserves its memory from the budget for unread responses.

use std::{
    io::{self, BufWriter, Write},
    mem,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tokio::{
    io::AsyncReadExt,
    runtime::Handle,
    sync::mpsc,
    task::{spawn_blocking, yield_now},
    time::{sleep, timeout},
};
use tonic::Code;

use super::{INLINE_KEYS_MAX, Messages, Output, Service, User, blocking};
use crate::{
    Export, LOG_TARGET, SnapshotFormat, Store,
    error::Error,
    key_range::KeyRange,
    proto::{
        KeyValue, RangeRequest, RangeResponse, RangeStreamResponse, ResponseHeader,
        SnapshotResponse,
    },
    read::{Reader, is_streamable},
    snapshot_file::{Trailer, backup_length},
    store::{Record, validate},
};

/// The most snapshot downloads from one node.
pub(super) const SNAPSHOTS_MAX: usize = 4;
/// A download ends if its client reads nothing for this long, because it pins compacted data.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const CHUNK_BYTES: usize = 128 << 10;

/// The queue of a download. It has space for one chunk, which is encoded and has its reservation.
struct Chunks {
    queue: mpsc::Sender<Bytes>,
    output: Output,
}

impl Chunks {
    /// Waits until the client has taken the previous chunk. The next one is built only then.
    async fn ready(&self) -> Result<mpsc::Permit<'_, Bytes>, Error> {
        let place = timeout(READ_TIMEOUT, self.queue.reserve()).await;
        place.ok().and_then(Result::ok).ok_or(Error::Timeout)
    }
}

/// Runs `produce` as a task, so that a download ends even if its stream is never polled again.
fn download<F: Future<Output = Result<(), Error>> + Send + 'static>(
    output: Output,
    produce: impl FnOnce(Chunks) -> F,
) -> Messages {
    let (queue, mut received) = mpsc::channel(1);
    let task = tokio::spawn(produce(Chunks { queue, output }));
    let responses = stream::poll_fn(move |cx| received.poll_recv(cx)).map(Ok);
    let failure = stream::once(task)
        .filter_map(|result| async move { result.unwrap_or(Err(Error::Stopped)).err().map(Err) });
    responses.chain(failure).boxed()
}

/// Encodes a chunk of a range. `rest` has its fields other than the keys.
async fn encode_range(
    output: &Output,
    records: Vec<&Record>,
    keys_only: bool,
    rest: RangeResponse,
) -> Result<Bytes, Error> {
    let message = |record: &&Record| {
        let mut kv = record.to_message();
        if keys_only {
            kv.value.clear();
        }
        kv
    };
    let build = || {
        let chunk = RangeResponse { kvs: records.iter().map(message).collect(), ..rest.clone() };
        [RangeStreamResponse { range_response: Some(chunk) }]
    };
    output.built(build).await
}

impl Service {
    /// `requests` holds the memory reservation for the keys of `range`.
    pub(super) async fn range_stream(
        self: Arc<Self>,
        user: &User,
        range: RangeRequest,
        requests: Messages,
        output: Output,
    ) -> Result<Messages, Error> {
        validate::range(&range)?;
        if !is_streamable(&range) {
            let reason = "skiff: RangeStream neither sorts nor filters by revision; use Range";
            return Err(Error::other(Code::Unimplemented, reason));
        }
        let store = self.view(range.serializable).await?;
        store.auth().grants(user)?.read(&range.key, &range.range_end)?;
        store.check_not_corrupt()?;
        store.check_readable(range.revision)?;
        Ok(download(output, |chunks| async move {
            let sent = self.send_range(&store, range, &chunks).await;
            drop(requests);
            // This may be the last reference to much compacted data.
            spawn_blocking(|| drop(store));
            sent
        }))
    }

    /// Sends the keys of a range in chunks of about `CHUNK_BYTES`, as fast as the client reads.
    /// Only the last chunk has the header, `count` and `more`, and it is sent even without keys.
    ///
    /// The caller has checked the permissions, that the revision is readable, and that the request
    /// needs no sorting or filtering.
    async fn send_range(
        &self,
        store: &Arc<Store>,
        range: RangeRequest,
        chunks: &Chunks,
    ) -> Result<(), Error> {
        let encode = |records, rest| encode_range(&chunks.output, records, range.keys_only, rest);
        // A request without a revision reads the latest. A scan takes a *position*, which counts
        // single changes, whereas one revision covers all changes of a transaction.
        let revision = if range.revision > 0 { range.revision } else { store.revision() };
        let position = store.keys().history().position_at(revision);
        let records = store.keys().scan(KeyRange::new(&range.key, &range.range_end), position);
        // As in a Range response, the header has the store's revision and not the requested one.
        let header = self.backend.header(store.revision());
        let mut last = RangeResponse { header, ..RangeResponse::default() };
        // The place in the queue is taken before a chunk is collected, so that no finished chunk
        // waits for a slow client outside the queue.
        let mut place = chunks.ready().await?;
        let mut chunk = Vec::new();
        let mut bytes = 0;
        for (examined, record) in (1..).zip(records) {
            // The scan yields `None` for a key that does not exist at this revision. Such keys fill
            // no chunk, so without a yield the loop could occupy the runtime for long.
            if examined % INLINE_KEYS_MAX == 0 {
                yield_now().await;
            }
            let Some(record) = record else { continue };
            // This key exists but is not to be sent. `count` must cover the whole range even so,
            // and the rest of the scan is replaced by a count on a blocking thread.
            if range.count_only || (range.limit > 0 && last.count == range.limit) {
                last.count = self.count(store, &range).await?;
                last.more = !range.count_only;
                break;
            }
            let value = if range.keys_only { 0 } else { record.value().len() };
            // The message itself counts too, which bounds the number of tiny keys in a chunk.
            let size = size_of::<KeyValue>() + record.key().len() + value;
            // A key is never split, so one that exceeds the size gets a chunk of its own.
            if bytes > 0 && bytes + size > CHUNK_BYTES {
                place.send(encode(mem::take(&mut chunk), RangeResponse::default()).await?);
                place = chunks.ready().await?;
                bytes = 0;
            }
            bytes += size;
            last.count += 1;
            chunk.push(record);
        }
        place.send(encode(chunk, last).await?);
        Ok(())
    }

    async fn count(&self, store: &Arc<Store>, range: &RangeRequest) -> Result<i64, Error> {
        let store = Arc::clone(store);
        let counts = Arc::clone(&self.counts);
        let range = RangeRequest { count_only: true, ..range.clone() };
        let count = move || Reader::new(&store, &counts, store.work_limit()).range(&range);
        Ok(self.resources.large_job(count).await?.0.count)
    }

    /// Streams a backup in the configured format. Each download holds its `turn`, one of
    /// `SNAPSHOTS_MAX`, until its last chunk is queued or it fails.
    pub(super) async fn snapshot(&self, user: &User, output: Output) -> Result<Messages, Error> {
        let turn = Arc::clone(&self.downloads).try_acquire_owned();
        let turn = turn.map_err(|_| Error::TooManyRequests)?;
        let latest = self.latest_with_leader().await?;
        let is_local = latest.is_none();
        let store = match latest {
            Some(store) => store,
            None => self.backend.local().await?,
        };
        store.auth().grants(user)?.root()?;
        if is_local {
            tracing::warn!(
                target: LOG_TARGET, revision = store.revision(),
                "there is no leader, so the snapshot has only the writes that this member has applied"
            );
        }
        let node = self.backend.node.clone();
        let header = self.backend.header(store.revision());
        Ok(match self.settings.snapshot_format {
            SnapshotFormat::Skiff => download(output, |chunks| async move {
                let (writer, reader) = tokio::io::duplex(CHUNK_BYTES);
                let backup = async {
                    let written = if is_local {
                        node.backup_local_to(writer).await
                    } else {
                        node.backup_to(writer).await
                    };
                    written.map_err(failed)
                };
                let blobs = Blobs { chunks, header, remaining: 0 };
                tokio::try_join!(backup, blobs.forward(reader)).map(|_| drop(turn))
            }),
            SnapshotFormat::Etcd => download(output, |chunks| {
                blocking(move || {
                    let export = Export::new(&store).map_err(failed)?;
                    let blobs = Blobs { chunks, header, remaining: export.size() };
                    let mut to = BufWriter::with_capacity(CHUNK_BYTES, blobs);
                    let written = export.write(&mut to);
                    // Dropping the writer would wait for a stalled client again.
                    drop(to.into_parts());
                    written.map(|()| drop(turn)).map_err(failed)
                })
            }),
        })
    }

    /// The store with every acknowledged write; `None` if the node has no leader even after the time
    /// for an election. A snapshot of the survivor is the first step of etcd's own recovery.
    async fn latest_with_leader(&self) -> Result<Option<Store>, Error> {
        let node = &self.backend.node;
        let has_no_leader = async {
            sleep(node.options().max_election_timeout).await;
            node.watch().wait_for(|status| status.leader.is_none()).await;
        };
        tokio::select! {
            biased;
            latest = self.backend.latest() => match latest {
                Err(_) if node.leader().is_none() => Ok(None),
                latest => latest.map(Some),
            },
            () = has_no_leader => Ok(None),
        }
    }
}

/// Sends the parts of a snapshot file.
struct Blobs {
    chunks: Chunks,
    header: Option<ResponseHeader>,
    remaining: u64,
}

impl Blobs {
    async fn send(&mut self, blob: Vec<u8>) -> Result<(), Error> {
        self.remaining = self.remaining.saturating_sub(blob.len() as u64);
        let header = self.header;
        let remaining_bytes = self.remaining;
        let response = SnapshotResponse { header, remaining_bytes, blob: blob.into() };
        let place = self.chunks.ready().await?;
        place.send(self.chunks.output.one(response).await?);
        Ok(())
    }

    /// Sends a backup, followed by the trailer that etcd's clients expect.
    async fn forward(mut self, mut backup: impl AsyncReadExt + Unpin) -> Result<(), Error> {
        let mut trailer = Trailer::new();
        let mut is_first = true;
        while is_first || self.remaining > 0 {
            let mut chunk = Vec::new();
            let mut next = (&mut backup).take(2 * CHUNK_BYTES as u64);
            if next.read_to_end(&mut chunk).await.map_err(failed)? == 0 {
                return Err(failed("it ended early"));
            }
            // Each response reports the remaining bytes. The backup's header gives its length.
            if mem::take(&mut is_first) {
                self.remaining = backup_length(&chunk[..]).map_err(failed)?;
            }
            trailer.record(&chunk);
            self.send(chunk).await?;
        }
        self.send(trailer.finish()).await
    }
}

impl Write for Blobs {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let blob = &bytes[..bytes.len().min(CHUNK_BYTES)];
        let sent = Handle::current().block_on(self.send(blob.to_vec()));
        sent.map(|()| blob.len()).map_err(|_| io::Error::other("the client stopped reading"))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn failed(reason: impl std::fmt::Display) -> Error {
    Error::other(Code::Unavailable, format_args!("skiff: the backup failed: {reason}"))
}
