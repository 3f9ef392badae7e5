//! A stub stands for a state that survives any crash, and leaves no older copy of it behind.
//!
//! A *stub* is a snapshot without content. It lets a node compact its log on the strength of a
//! durable state machine's own checkpoint, so a stub ahead of that checkpoint would lose entries in
//! a crash.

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
    // The genesis at index 1 is kept for nodes that have yet to join.
    let copy = all.filter(|at| at.index.0 > 1 && at.index <= stub.index).find(is_full);
    must(copy.is_none(), || format!("the stub at {stub} left the full snapshot {copy:?}"))
}
