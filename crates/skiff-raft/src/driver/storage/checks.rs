//! Quick checks for corruption that only a restart would otherwise find. They may block.

use std::panic::{AssertUnwindSafe, catch_unwind};

use skiff_replica::{
    DataFault, Position,
    storage::{LogReader, MissingData, SnapshotStore, StoreError},
};

/// The corruption that the log store has found by itself.
pub(crate) fn log(reader: &dyn LogReader) -> Option<DataFault> {
    let through = catch_unwind(AssertUnwindSafe(|| reader.corrupt_through())).ok()??;
    Some(DataFault::Log { through })
}

/// The files that a restart would not find.
pub(crate) fn missing_data(reader: &dyn LogReader) -> Option<MissingData> {
    catch_unwind(AssertUnwindSafe(|| reader.missing_data())).ok()?
}

/// The corruption that a failed read has found.
pub(super) const fn read_error(error: &StoreError) -> Option<DataFault> {
    match error {
        StoreError::Corrupt { index: Some(index), .. } => Some(DataFault::Log { through: *index }),
        _ => None,
    }
}

/// Checks that the snapshot exists and has an intact header. Its content is too large to read.
pub(crate) fn snapshot(store: &dyn SnapshotStore, position: Position) -> Option<DataFault> {
    let check = || {
        let error = store.open(position).err()?;
        if error.is_damage() {
            return Some(error.to_string());
        }
        // Any other error, such as a lack of file descriptors, says nothing about the snapshot.
        let exists = store.positions().ok()?.contains(&position);
        (!exists).then(|| "it was deleted or moved".to_owned())
    };
    let reason = catch_unwind(AssertUnwindSafe(check)).ok()??;
    Some(DataFault::Snapshot { position, reason })
}
