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

/// Whether the store's files are in place, or why not. `None` after a panic, which shows neither that
/// the files are gone nor that they are back.
pub(super) fn presence(reader: &dyn LogReader) -> Option<Result<(), String>> {
    let checked = catch_unwind(AssertUnwindSafe(|| reader.check_present())).ok()?;
    Some(checked.map_err(|error| error.to_string()))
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

#[cfg(test)]
mod tests {
    use skiff_replica::{Index, core::Entry};

    use super::*;

    struct Panicking;

    impl LogReader for Panicking {
        fn read(&self, _: Index, _: Index, _: usize) -> Result<Vec<Entry>, StoreError> {
            Ok(Vec::new())
        }

        fn check_present(&self) -> Result<(), StoreError> {
            panic!("on purpose")
        }
    }

    #[test]
    fn a_panic_does_not_count_as_the_return_of_the_files() {
        assert_eq!(presence(&Panicking), None);
    }
}
