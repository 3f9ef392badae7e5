//! The traits of a snapshot store. Snapshots are written and read as streams, so that a snapshot
//! never has to fit in memory.

use std::{
    fmt,
    io::{self, Read, Write},
};

use bytes::{Bytes, BytesMut};
use crc32c::crc32c_append;
use skiff_core::{Index, LogTime, Membership, Position, Term};

use crate::{error::StoreError, identity::InstanceId};

/// How much of a snapshot is read at once.
const PIECE: usize = 256 << 10;
/// Starts the codec of a stub. Earlier releases refuse a codec that they do not know.
const STUB_CODEC: &str = "on-demand-stub/";

/// The metadata of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The cluster instance.
    pub instance: InstanceId,
    /// The position of the last entry that the snapshot covers.
    pub position: Position,
    /// The log time at that entry.
    pub time: LogTime,
    /// The membership at that entry.
    pub membership: Membership,
    /// The first index of each term up to that entry, in ascending order. Old terms may be omitted.
    pub terms: Vec<(Index, Term)>,
    /// The version of the state machine's data.
    pub machine_version: u32,
    /// The name of the codec that encoded the state machine's data.
    pub codec: String,
}

impl SnapshotMeta {
    /// Whether the snapshot is a stub: it has no content, because the node's durable state machine
    /// has a checkpoint at or after its position. A store treats it like any other snapshot.
    #[must_use]
    pub fn is_stub(&self) -> bool {
        self.codec.starts_with(STUB_CODEC)
    }

    /// The metadata of the [stub](Self::is_stub) that replaces this snapshot.
    #[must_use]
    pub fn to_stub(&self) -> Self {
        Self { codec: format!("{STUB_CODEC}{}", self.machine_codec()), ..self.clone() }
    }

    /// The codec of the state machine, also for a [stub](Self::is_stub).
    #[must_use]
    pub fn machine_codec(&self) -> &str {
        self.codec.strip_prefix(STUB_CODEC).unwrap_or(&self.codec)
    }
}

/// The metadata, size and checksum of a complete snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// The metadata.
    pub meta: SnapshotMeta,
    /// The size of the state machine's data in bytes.
    pub size: u64,
    /// The CRC-32C of that data.
    pub checksum: u32,
}

/// Stores the snapshots of one node. All methods may be called concurrently.
///
/// A store keeps the two newest snapshots and the cluster's initial snapshot at index 1.
///
/// A new snapshot must atomically replace an existing snapshot at the same position, and may be
/// empty. For example, a node may replace its full snapshot at index 100 by a *stub*, an empty
/// snapshot at the same index.
///
/// A store that wraps another must also forward [`remove_initial`](Self::remove_initial), whose
/// default removes nothing.
pub trait SnapshotStore: Send + Sync {
    /// Starts writing a snapshot, which is invisible until it is [finished](SnapshotSink::finish).
    /// May block.
    ///
    /// # Errors
    ///
    /// [`StoreError::Busy`] if a snapshot at the same position is being written, or a storage
    /// error.
    fn create(&self, meta: &SnapshotMeta) -> Result<Box<dyn SnapshotSink>, StoreError>;

    /// Opens the snapshot at `position`. Verifies its header but not its content. May block.
    ///
    /// A node opens its newest snapshot about once a second, to notice if it is missing, so this
    /// method should be cheap.
    ///
    /// # Errors
    ///
    /// If it does not exist, or [`Corrupt`](StoreError::Corrupt) if its header is corrupt.
    fn open(&self, position: Position) -> Result<Box<dyn SnapshotSource>, StoreError>;

    /// Returns the positions of all snapshots, intact or corrupt, in ascending order. May block.
    ///
    /// # Errors
    ///
    /// If the storage fails.
    fn positions(&self) -> Result<Vec<Position>, StoreError>;

    /// Saves a snapshot from memory atomically, replacing any at the same position. Durable on
    /// return. May block.
    ///
    /// # Errors
    ///
    /// If the storage fails.
    fn save(&self, meta: &SnapshotMeta, content: &[u8]) -> Result<(), StoreError> {
        let mut sink = self.create(meta)?;
        sink.write(content)?;
        sink.finish(None).map(drop)
    }

    /// Deletes the snapshot at index 1, if it exists. Called for a large one that a newer snapshot
    /// covers. It need not be durable, and by default the snapshot stays. May block.
    ///
    /// # Errors
    ///
    /// If the storage fails.
    fn remove_initial(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Reads and verifies the newest snapshot. Returns `None` if there is none. May block.
    ///
    /// # Errors
    ///
    /// [`Corrupt`](StoreError::Corrupt) if the newest snapshot is corrupt.
    fn newest(&self) -> Result<Option<(SnapshotMeta, Bytes)>, StoreError> {
        let Some(position) = self.positions()?.last().copied() else { return Ok(None) };
        let source = self.open(position)?;
        let content = source.read_whole()?;
        Ok(Some((source.info().meta.clone(), content)))
    }
}

/// A snapshot that is being written. Dropping it before it is finished discards it.
pub trait SnapshotSink: Send {
    /// Appends to the content. May block.
    ///
    /// # Errors
    ///
    /// If the storage fails.
    fn write(&mut self, bytes: &[u8]) -> Result<(), StoreError>;

    /// Makes the snapshot durable, publishes it atomically and removes older snapshots. `expected`
    /// is the size and checksum that the content must have, if known. May block.
    ///
    /// # Errors
    ///
    /// [`StoreError::Other`] if the content does not match `expected`, in which case the snapshot
    /// is discarded; or a storage error.
    fn finish(self: Box<Self>, expected: Option<(u64, u32)>) -> Result<SnapshotInfo, StoreError>;
}

/// A stored snapshot, open for reading.
pub trait SnapshotSource: Send + Sync {
    /// Returns the snapshot's metadata, size and checksum.
    fn info(&self) -> &SnapshotInfo;

    /// Reads up to `bytes_max` bytes of content at `offset`, without verifying them. An empty
    /// result means the end of the content. May block.
    ///
    /// # Errors
    ///
    /// If the storage fails.
    fn read_at(&self, offset: u64, bytes_max: usize) -> Result<Bytes, StoreError>;

    /// Verifies the content against its checksum. May block.
    ///
    /// # Errors
    ///
    /// [`StoreError::Corrupt`] on a mismatch, or a storage error.
    fn verify(&self) -> Result<(), StoreError>;

    /// Verifies the content and reads all of it into memory. Intended for small snapshots.
    ///
    /// # Errors
    ///
    /// The same as for [`verify`](Self::verify).
    fn read_whole(&self) -> Result<Bytes, StoreError> {
        self.verify()?;
        let mut all = BytesMut::new();
        loop {
            let piece = self.read_at(all.len() as u64, PIECE)?;
            if piece.is_empty() {
                return Ok(all.freeze());
            }
            all.extend_from_slice(&piece);
        }
    }
}

/// Computes the size and CRC-32C of a stream. Calls `read` with successive offsets until it returns
/// an empty chunk.
///
/// # Errors
///
/// The first error from `read`.
pub fn measure<E>(mut read: impl FnMut(u64) -> Result<Bytes, E>) -> Result<(u64, u32), E> {
    let mut size = 0;
    let mut checksum = 0;
    loop {
        let piece = read(size)?;
        if piece.is_empty() {
            return Ok((size, checksum));
        }
        size += piece.len() as u64;
        checksum = crc32c_append(checksum, &piece);
    }
}

/// Adapts a [`SnapshotSource`] to [`Read`].
pub struct SnapshotStream<'a> {
    source: &'a dyn SnapshotSource,
    offset: u64,
    piece: Bytes,
}

impl fmt::Debug for SnapshotStream<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotStream").field("offset", &self.offset).finish_non_exhaustive()
    }
}

impl<'a> SnapshotStream<'a> {
    /// Creates a stream that starts at the beginning of the content.
    #[must_use]
    pub const fn new(source: &'a dyn SnapshotSource) -> Self {
        Self { source, offset: 0, piece: Bytes::new() }
    }
}

impl Read for SnapshotStream<'_> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        if self.piece.is_empty() {
            self.piece = self.source.read_at(self.offset, PIECE).map_err(io::Error::other)?;
            self.offset += self.piece.len() as u64;
        }
        let count = self.piece.len().min(to.len());
        let given = self.piece.split_to(count);
        to.get_mut(..count).unwrap_or_default().copy_from_slice(&given);
        Ok(count)
    }
}

/// Adapts a [`SnapshotSink`] to [`Write`], buffering the content into large chunks.
pub struct SnapshotContent<'a> {
    sink: &'a mut dyn SnapshotSink,
    waiting: Vec<u8>,
    failed: Option<StoreError>,
    /// Set during a call of the sink, so it stays set if that call panics.
    is_in_sink: bool,
    is_wanted: &'a dyn Fn() -> bool,
}

impl fmt::Debug for SnapshotContent<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotContent").field("failed", &self.failed).finish_non_exhaustive()
    }
}

impl<'a> SnapshotContent<'a> {
    /// Creates a writer for `sink`. Writing a chunk fails once `is_wanted` returns `false`.
    pub fn new(sink: &'a mut dyn SnapshotSink, is_wanted: &'a dyn Fn() -> bool) -> Self {
        let waiting = Vec::with_capacity(PIECE);
        Self { sink, waiting, failed: None, is_in_sink: false, is_wanted }
    }

    /// Writes the remaining buffered bytes to the sink.
    ///
    /// # Errors
    ///
    /// The sink's error, from this write or an earlier one.
    pub fn end(mut self) -> Result<(), StoreError> {
        match self.failed.take() {
            Some(error) => Err(error),
            None => self.sink.write(&self.waiting),
        }
    }

    /// Returns the sink's error if a write has failed.
    #[must_use]
    pub const fn failed(&self) -> Option<&StoreError> {
        self.failed.as_ref()
    }

    /// Whether a write has panicked in the sink. A caller that catches a panic can thus tell the
    /// store's from that of the code which produces the content.
    #[must_use]
    pub const fn has_sink_panicked(&self) -> bool {
        self.is_in_sink
    }
}

impl Write for SnapshotContent<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.waiting.extend_from_slice(bytes);
        if self.waiting.len() >= PIECE {
            self.flush()?;
            self.is_in_sink = true;
            let written = self.sink.write(&self.waiting);
            self.is_in_sink = false;
            self.waiting.clear();
            if let Err(error) = written {
                self.failed = Some(error.clone());
                return Err(io::Error::other(error));
            }
        }
        Ok(bytes.len())
    }

    /// Only checks for cancellation, which a writer can thus notice before it has any output.
    fn flush(&mut self) -> io::Result<()> {
        if (self.is_wanted)() {
            Ok(())
        } else {
            Err(io::Error::other("the snapshot was cancelled"))
        }
    }
}
