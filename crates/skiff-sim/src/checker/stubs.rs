//! A stub stands for a state that survives any crash, and leaves no older copy of it behind.

use skiff_replica::{Position, storage::SnapshotStore};

use crate::failure::{Verdict, must};

/// Checks a stub that has just become durable against the state machine's durable checkpoint.
pub(crate) fn check(
    stub: Position,
    checkpoint: Option<Position>,
    store: &dyn SnapshotStore,
) -> Verdict {
    must(checkpoint.is_some_and(|checkpoint| checkpoint.index >= stub.index), || {
        format!("the stub at {stub} is ahead of the checkpoint {checkpoint:?}")
    })?;
    let is_full = |at: &Position| store.open(*at).is_ok_and(|it| !it.info().meta.is_stub());
    let all = store.positions().unwrap_or_default().into_iter();
    let copy = all.filter(|at| at.index.0 > 1 && at.index <= stub.index).find(is_full);
    must(copy.is_none(), || format!("the stub at {stub} left the full snapshot {copy:?}"))
}
