//! Blocking snapshot I/O for drivers: writing, restoring, and storing or reading chunks.

use std::io;

use bytes::Bytes;
use crc32c::crc32c_append;
use skiff_core::{NodeId, Position};
use skiff_storage::{
    SnapshotContent, SnapshotInfo, SnapshotMeta, SnapshotSink, SnapshotSource, SnapshotStore,
    SnapshotStream, StoreError,
};

use super::{Applier, Checkpoint, SnapshotWriter, Snapshots};
use crate::{
    error::NotKept,
    types::{Chunk, GENESIS, MachineError, catch},
};

/// Assembles an incoming snapshot from its chunks.
#[derive(Default)]
pub struct Incoming {
    partial: Option<Partial>,
    /// The checksum of the chunks that have arrived for the latest snapshot.
    checksum: u32,
}

/// A snapshot whose last chunk has not been stored.
struct Partial {
    /// The last entry that the snapshot covers.
    position: Position,
    /// Has the chunks so far, and takes the next.
    sink: Box<dyn SnapshotSink>,
}

impl std::fmt::Debug for Incoming {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let position = self.partial.as_ref().map(|partial| partial.position);
        f.debug_struct("Incoming").field("of", &position).finish()
    }
}

impl Incoming {
    /// Stores a chunk. After the last one, the snapshot is durable and verified.
    /// Returns the `upto` and the `result` of `Input::PieceKept`. After an error, the partial
    /// snapshot is discarded.
    pub fn store(
        &mut self,
        store: &dyn SnapshotStore,
        piece: &Chunk,
    ) -> (u64, Result<(), NotKept>) {
        let previous = if piece.offset == 0 { 0 } else { self.checksum };
        let is_continuous = piece.offset == 0 || self.partial.is_some();
        self.checksum = crc32c_append(previous, &piece.bytes);
        let result = self.try_keep(store, piece);
        // A sender takes a failure at the snapshot's full size for corruption of its own file. The
        // store's error cannot show that, since it may have a local cause. Only the content can.
        let is_corrupt = is_continuous && piece.is_last() && self.checksum != piece.info.checksum;
        let is_counted = result.is_ok() || is_corrupt;
        let upto = piece.offset + if is_counted { piece.bytes.len() as u64 } else { 0 };
        (upto, result.map_err(NotKept::from))
    }

    /// Leaves no sink after an error.
    fn try_keep(&mut self, store: &dyn SnapshotStore, piece: &Chunk) -> Result<(), StoreError> {
        let SnapshotInfo { meta, size, checksum } = &*piece.info;
        if piece.offset == 0 {
            self.partial = None;
            self.partial = Some(Partial { position: meta.position, sink: store.create(meta)? });
        }
        let begun = self.partial.take().filter(|partial| partial.position == meta.position);
        let Some(Partial { position, mut sink }) = begun else {
            return Err(StoreError::Busy(format!("a snapshot other than {}", meta.position)));
        };
        sink.write(&piece.bytes)?;
        if piece.is_last() {
            return sink.finish(Some((*size, *checksum))).map(drop);
        }
        self.partial = Some(Partial { position, sink });
        Ok(())
    }

    /// Discards the partial snapshot.
    pub fn forget(&mut self) {
        self.partial = None;
    }
}

/// Writes a state machine's view to the store as a snapshot. Aborts if `is_wanted` returns `false`.
/// A [stub](SnapshotMeta::is_stub) also turns the older snapshots into stubs, except the initial one.
///
/// # Errors
///
/// If the state machine fails or panics, or the store fails.
pub fn write_snapshot(
    store: &dyn SnapshotStore,
    meta: &SnapshotMeta,
    view: SnapshotWriter,
    is_wanted: &dyn Fn() -> bool,
) -> Result<Box<SnapshotInfo>, NotKept> {
    if meta.is_stub() {
        replace_older_with_stubs(store, meta.position)?;
    }
    let mut sink = store.create(meta)?;
    let mut content = SnapshotContent::new(&mut *sink, is_wanted);
    let written = catch(|| Ok(view(&mut content)?));
    // A large view calls the sink itself, so the panic may be the store's. Its state is then unknown.
    if content.has_sink_panicked() {
        let reason = "the snapshot store panicked".to_owned();
        return Err(NotKept { recoverable: false, reason });
    }
    // If the destination failed, the writer's error is only a consequence, and `end` returns the
    // cause. A failure of the state machine alone leaves the store usable.
    if let (Err(error), None) = (written, content.failed()) {
        return Err(NotKept { recoverable: true, reason: error.reason });
    }
    content.end()?;
    Ok(Box::new(sink.finish(None)?))
}

fn replace_older_with_stubs(store: &dyn SnapshotStore, newest: Position) -> Result<(), StoreError> {
    let is_older = |at: &Position| GENESIS.index < at.index && at.index < newest.index;
    for position in store.positions()?.into_iter().filter(is_older) {
        // An unreadable snapshot stays until newer ones displace it.
        let meta = store.open(position).ok().map(|source| source.info().meta.clone());
        if let Some(meta) = meta.filter(|meta| !meta.is_stub()) {
            store.save(&meta.to_stub(), &[])?;
        }
    }
    Ok(())
}

/// The first `limit` bytes of a view. The writer runs to its end, so it sees no error.
pub(super) fn prefix(view: SnapshotWriter, limit: usize) -> io::Result<Bytes> {
    struct Prefix(Vec<u8>, usize);

    impl io::Write for Prefix {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let Self(content, limit) = self;
            content.extend_from_slice(&bytes[..bytes.len().min(*limit - content.len())]);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    let mut prefix = Prefix(Vec::new(), limit);
    view(&mut prefix)?;
    Ok(prefix.0.into())
}

/// Reads a chunk of a stored snapshot.
///
/// # Errors
///
/// If the snapshot no longer exists or cannot be read.
pub fn read_piece(
    store: &dyn SnapshotStore,
    position: Position,
    offset: u64,
    bytes_max: usize,
) -> Result<Bytes, StoreError> {
    store.open(position)?.read_at(offset, bytes_max)
}

/// Verifies a stored snapshot, then restores the state machine from it.
///
/// # Errors
///
/// If the snapshot is corrupt or the state machine rejects it.
pub fn restore_snapshot<M: Snapshots>(
    applier: &mut Applier<M>,
    store: &dyn SnapshotStore,
    position: Position,
    node: NodeId,
) -> Result<(), MachineError> {
    let source = store.open(position).map_err(MachineError::new)?;
    restore_opened(applier, &*source, position, node)
}

/// Like [`restore_snapshot`], for a driver that opens the snapshot itself.
pub(super) fn restore_opened<M: Snapshots>(
    applier: &mut Applier<M>,
    source: &dyn SnapshotSource,
    position: Position,
    node: NodeId,
) -> Result<(), MachineError> {
    source.verify().map_err(MachineError::new)?;
    let SnapshotMeta { instance, membership, machine_version, .. } = source.info().meta.clone();
    let mark = Checkpoint::new(instance, node, position, membership).with_version(machine_version);
    applier.restore_from(&mut SnapshotStream::new(source), mark)
}

#[cfg(test)]
mod tests {
    use skiff_storage::{MemoryPersistence, OnLostData, Opening, Persistence};

    use super::*;
    use crate::testing::snapshot;

    #[test]
    fn only_a_failed_verification_is_reported_at_the_end_of_the_snapshot() {
        let cluster = "c".to_owned();
        let fresh_name = "a".to_owned();
        let on_lost_data = OnLostData::Refuse;
        let opening = Opening {
            cluster,
            name: None,
            fresh_name,
            fresh_node: NodeId(1),
            on_lost_data,
            rejoin: false,
        };
        let store = MemoryPersistence::new().open(&opening).unwrap().snapshots;
        // The first has a wrong checksum. The second is refused, because its start is missing.
        for (offset, bytes, expected) in [(0, "abcd", 4), (2, "cd", 2)] {
            let piece =
                Chunk { reception: 1, info: snapshot(5, 4).into(), offset, bytes: bytes.into() };
            let (upto, result) = Incoming::default().store(&*store, &piece);
            assert_eq!((upto, result.is_err()), (expected, true));
        }
    }

    /// A store that fails with an error of its own kind.
    struct Failing;

    impl SnapshotStore for Failing {
        fn create(&self, _: &SnapshotMeta) -> Result<Box<dyn SnapshotSink>, StoreError> {
            Err(StoreError::Other("an I/O error".to_owned()))
        }

        fn open(&self, _: Position) -> Result<Box<dyn SnapshotSource>, StoreError> {
            Err(StoreError::Other("an I/O error".to_owned()))
        }

        fn positions(&self) -> Result<Vec<Position>, StoreError> {
            Ok(Vec::new())
        }
    }

    #[test]
    fn a_failure_of_the_receivers_store_does_not_blame_the_sender() {
        let mut info = snapshot(5, 4);
        info.checksum = crc32c::crc32c(b"abcd");
        let piece = Chunk { reception: 1, info: info.into(), offset: 0, bytes: "abcd".into() };
        let (upto, result) = Incoming::default().store(&Failing, &piece);
        assert_eq!((upto, result.is_err()), (0, true));
    }
}
