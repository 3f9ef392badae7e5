//! Serves backups straight from the state machine when the node cannot store a snapshot.
//!
//! A backup begins with the snapshot's size and checksum, so the state is captured twice at the
//! same entry: one view is measured, and the other is encoded as the client reads.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;
use skiff_replica::{
    Input, NotKept, Position, SnapshotWriter,
    storage::{SnapshotInfo, SnapshotMeta, measure},
};

use crate::{driver::mailbox::Mailbox, view_stream::ViewStream};

/// Each stream holds a view of the state. A further one replaces the least recently read.
const STREAMS_MAX: usize = 4;
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

struct Stream {
    position: Position,
    content: ViewStream,
    /// The offset of the last read.
    offset: u64,
    read_at: Instant,
}

#[derive(Clone, Default)]
pub(crate) struct BackupStreams(Arc<Mutex<Vec<Stream>>>);

impl BackupStreams {
    /// Opens a stream from two calls of `view`, and reports to the replica once it is measured.
    pub(crate) fn open(
        self,
        view: impl Fn() -> Result<SnapshotWriter, String>,
        meta: SnapshotMeta,
        mailbox: Mailbox,
    ) {
        let position = meta.position;
        let views = view().and_then(|first| Ok([first, view()?]));
        tokio::task::spawn_blocking(move || {
            let result = views.and_then(|views| self.measure(meta, views, &mailbox));
            let result =
                result.map(Box::new).map_err(|reason| NotKept { recoverable: true, reason });
            mailbox.input(Input::SnapshotTaken { position, result });
        });
    }

    /// Encodes one view to learn its size and checksum, and keeps the other as a stream. Blocks.
    fn measure(
        &self,
        meta: SnapshotMeta,
        [measured, served]: [SnapshotWriter; 2],
        mailbox: &Mailbox,
    ) -> Result<SnapshotInfo, String> {
        let mut measured = ViewStream::spawn(measured)?;
        let (size, checksum) = measure(|offset| match mailbox.is_closed() {
            true => Err("the node stopped".to_owned()),
            false => measured.read_at(offset, usize::MAX),
        })?;
        let position = meta.position;
        let mut content = ViewStream::spawn(served)?;
        // A writer may prepare for longer than a client waits for a chunk.
        content.read_at(0, 1)?;
        let mut streams = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        streams.sort_by_key(|stream| std::cmp::Reverse(stream.read_at));
        streams.truncate(STREAMS_MAX - 1);
        streams.push(Stream { position, content, offset: 0, read_at: Instant::now() });
        Ok(SnapshotInfo { meta, size, checksum })
    }

    /// Reads from the stream of this position that is closest before `offset`. Blocks.
    ///
    /// Several backups of one position may run at once, and a stream cannot be rewound.
    pub(crate) fn read(
        &self,
        position: Position,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Bytes, String> {
        let mut streams = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let usable =
            streams.iter_mut().filter(|one| one.position == position && one.offset <= offset);
        // A stream whose last read was at this very offset may be another client's, which is one
        // chunk ahead. It is used only if there is no other, as for a repeated request.
        let stream = usable
            .max_by_key(|stream| (stream.offset < offset, stream.offset))
            .ok_or("the backup stream has expired")?;
        stream.offset = offset;
        stream.read_at = Instant::now();
        stream.content.read_at(offset, bytes_max)
    }

    /// Whether there is no stream. Does not block: a read that holds the lock counts as a stream.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.try_lock().is_ok_and(|streams| streams.is_empty())
    }

    /// Drops the streams that no client reads any more. Does not block.
    pub(crate) fn expire(&self) {
        if let Ok(mut streams) = self.0.try_lock() {
            streams.retain(|stream| stream.read_at.elapsed() < IDLE_TIMEOUT);
        }
    }
}
