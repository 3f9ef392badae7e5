//! Reads a state machine's snapshot in chunks while it is being encoded, without storing it.

use std::{
    io::{self, BufWriter, Write},
    sync::{
        Arc, Weak,
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
};

use bytes::Bytes;
use skiff_replica::SnapshotWriter;

const CHUNK: usize = 1 << 20;

/// An empty chunk marks the end.
type Chunk = Result<Bytes, String>;

/// The encoder runs on its own thread, one chunk ahead. Dropping the stream ends it.
pub(crate) struct ViewStream {
    chunks: Receiver<Chunk>,
    /// The last chunk and its offset. A reader that lost a reply can request it again.
    chunk: Bytes,
    offset: u64,
    /// The encoder holds a weak reference, which shows it that the stream was dropped.
    _alive: Arc<()>,
}

impl ViewStream {
    pub(crate) fn spawn(view: SnapshotWriter) -> Result<Self, String> {
        let (sender, chunks) = sync_channel(0);
        let alive = Arc::new(());
        let reader = Arc::downgrade(&alive);
        let encode = move || {
            let mut out = BufWriter::with_capacity(CHUNK, ChunkWriter(sender.clone()));
            let end = view(&mut Output { to: &mut out, reader }).and_then(|()| out.flush());
            let _reader_gone =
                sender.send(end.map(|()| Bytes::new()).map_err(|error| error.to_string()));
        };
        let spawned = thread::Builder::new().name("skiff-backup".to_owned()).spawn(encode);
        spawned.map_err(|error| format!("cannot start a thread: {error}"))?;
        Ok(Self { chunks, chunk: Bytes::new(), offset: 0, _alive: alive })
    }

    /// The next bytes from `offset`, which must not precede the last chunk; none at the end.
    /// Blocks.
    pub(crate) fn read_at(&mut self, offset: u64, bytes_max: usize) -> Chunk {
        loop {
            let start = offset.checked_sub(self.offset).ok_or("the stream cannot be rewound")?;
            let start = usize::try_from(start).unwrap_or(usize::MAX);
            if start < self.chunk.len() {
                return Ok(self
                    .chunk
                    .slice(start..self.chunk.len().min(start.saturating_add(bytes_max))));
            }
            let next = self.chunks.recv().map_err(|_| "the snapshot writer panicked")??;
            if next.is_empty() {
                return Ok(next);
            }
            self.offset += self.chunk.len() as u64;
            self.chunk = next;
        }
    }
}

/// Its `flush` only checks for cancellation: sending a chunk would pause a writer that is preparing.
struct Output<'a> {
    to: &'a mut BufWriter<ChunkWriter>,
    reader: Weak<()>,
}

impl Write for Output<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.to.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.reader.upgrade().map(drop).ok_or_else(|| io::ErrorKind::BrokenPipe.into())
    }
}

struct ChunkWriter(SyncSender<Chunk>);

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(chunk) = bytes.chunks(CHUNK).next() else { return Ok(0) };
        self.0.send(Ok(Bytes::copy_from_slice(chunk))).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
