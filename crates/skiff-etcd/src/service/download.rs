//! Streams that send a fixed view of the store: RangeStream and Snapshot.

use std::{
    io::{self, BufWriter, Write},
    mem,
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use prost::Message;
use tokio::{
    io::AsyncReadExt,
    runtime::Handle,
    sync::mpsc,
    task::{spawn_blocking, yield_now},
};
use tonic::Code;

use super::{INLINE_KEYS_MAX, Messages, Output, Service, User, blocking};
use crate::{
    Export, SnapshotFormat, Store,
    error::Error,
    key_range::KeyRange,
    proto::{RangeRequest, RangeResponse, RangeStreamResponse, ResponseHeader, SnapshotResponse},
    read::{Reader, is_streamable},
    snapshot_file::{Trailer, backup_length},
    store::validate,
};

/// The most snapshot downloads from one node.
pub(super) const SNAPSHOTS_MAX: usize = 4;
/// A download ends if its client reads nothing for this long, because it pins compacted data.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const CHUNK_BYTES: usize = 128 << 10;

struct Chunks<M>(mpsc::Sender<M>);

impl<M> Chunks<M> {
    async fn send(&self, chunk: M) -> Result<(), Error> {
        self.0.send_timeout(chunk, READ_TIMEOUT).await.map_err(|_| Error::Timeout)
    }
}

/// Runs `produce` as a task, so that a download ends even if its stream is never polled again.
fn download<M: Message + 'static, F: Future<Output = Result<(), Error>> + Send + 'static>(
    output: Output,
    produce: impl FnOnce(Chunks<M>) -> F,
) -> Messages {
    let (chunks, mut received) = mpsc::channel(1);
    let task = tokio::spawn(produce(Chunks(chunks)));
    let responses = stream::poll_fn(move |cx| received.poll_recv(cx)).then(move |response| {
        let output = output.clone();
        async move { output.one(response).await }
    });
    let failure = stream::once(task)
        .filter_map(|result| async move { result.unwrap_or(Err(Error::Stopped)).err().map(Err) });
    responses.chain(failure).boxed()
}

impl Service {
    pub(super) async fn range_stream(
        self: Arc<Self>,
        user: &User,
        range: RangeRequest,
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
            // This may be the last reference to much compacted data.
            spawn_blocking(|| drop(store));
            sent
        }))
    }

    async fn send_range(
        &self,
        store: &Arc<Store>,
        range: RangeRequest,
        chunks: &Chunks<RangeStreamResponse>,
    ) -> Result<(), Error> {
        let send = |chunk| chunks.send(RangeStreamResponse { range_response: Some(chunk) });
        let revision = if range.revision > 0 { range.revision } else { store.revision() };
        let position = store.keys().history().position_at(revision);
        let records = store.keys().scan(KeyRange::new(&range.key, &range.range_end), position);
        let (mut chunk, mut bytes, mut count, mut more) = (RangeResponse::default(), 0, 0, false);
        for (examined, record) in (1..).zip(records) {
            if examined % INLINE_KEYS_MAX == 0 {
                yield_now().await;
            }
            let Some(record) = record else { continue };
            if range.count_only || (range.limit > 0 && count == range.limit) {
                (count, more) = (self.count(store, &range).await?, !range.count_only);
                break;
            }
            let mut kv = record.to_message();
            kv.value.truncate(if range.keys_only { 0 } else { usize::MAX });
            let size = size_of_val(&kv) + kv.key.len() + kv.value.len();
            if bytes > 0 && bytes + size > CHUNK_BYTES {
                send(mem::take(&mut chunk)).await?;
                bytes = 0;
            }
            (bytes, count) = (bytes + size, count + 1);
            chunk.kvs.push(kv);
        }
        send(RangeResponse { header: self.backend.header(store.revision()), more, count, ..chunk })
            .await
    }

    async fn count(&self, store: &Arc<Store>, range: &RangeRequest) -> Result<i64, Error> {
        let (store, counts) = (Arc::clone(store), Arc::clone(&self.counts));
        let range = RangeRequest { count_only: true, ..range.clone() };
        let count = move || Reader::new(&store, &counts, store.work_limit()).range(&range);
        Ok(self.resources.large_job(count).await?.0.count)
    }

    pub(super) async fn snapshot(&self, user: &User, output: Output) -> Result<Messages, Error> {
        let turn = Arc::clone(&self.downloads).try_acquire_owned();
        let turn = turn.map_err(|_| Error::TooManyRequests)?;
        let store = self.backend.latest().await?;
        store.auth().grants(user)?.root()?;
        let (node, header) = (self.backend.node.clone(), self.backend.header(store.revision()));
        Ok(match self.settings.snapshot_format {
            SnapshotFormat::Skiff => download(output, |chunks| async move {
                let (writer, reader) = tokio::io::duplex(CHUNK_BYTES);
                let backup = async { node.backup_to(writer).await.map_err(failed) };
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
}

/// Sends the parts of a snapshot file.
struct Blobs {
    chunks: Chunks<SnapshotResponse>,
    header: Option<ResponseHeader>,
    remaining: u64,
}

impl Blobs {
    async fn send(&mut self, blob: Vec<u8>) -> Result<(), Error> {
        self.remaining = self.remaining.saturating_sub(blob.len() as u64);
        let (header, remaining_bytes) = (self.header, self.remaining);
        self.chunks.send(SnapshotResponse { header, remaining_bytes, blob: blob.into() }).await
    }

    /// Sends a backup, followed by the trailer that etcd's clients expect.
    async fn forward(mut self, mut backup: impl AsyncReadExt + Unpin) -> Result<(), Error> {
        let (mut trailer, mut is_first) = (Trailer::new(), true);
        while is_first || self.remaining > 0 {
            let mut chunk = Vec::new();
            let mut next = (&mut backup).take(2 * CHUNK_BYTES as u64);
            if next.read_to_end(&mut chunk).await.map_err(failed)? == 0 {
                return Err(failed("it ended early"));
            }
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
