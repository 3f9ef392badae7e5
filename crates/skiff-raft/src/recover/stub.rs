//! Turns a stub into a full snapshot, from the durable state machine of a stopped node.

use std::path::Path;

use skiff_replica::{
    Applier, Apply, Index, Opened, Snapshots,
    core::{Entry, Payload},
    storage::{SnapshotMeta, StoreError},
    write_snapshot,
};
use skiff_wal::backup::{LockedDirectory, Survivor};

use super::{RecoverError, export::advance, lock, read};

/// Copies the state of a stopped node that uses
/// [snapshots on demand](crate::Builder::snapshots_on_demand) into its data directory, which
/// [`backup`](super::backup) and earlier releases can then read. `machine` is the node's own state
/// machine, and is only read. Does nothing if the directory has a full snapshot.
///
/// # Errors
///
/// If a node uses the directory, its log is corrupt, `machine` does not hold its state, or the
/// snapshot cannot be written.
pub fn store_snapshot<M: Snapshots>(machine: M, dir: &Path) -> Result<(), RecoverError> {
    read(dir)?;
    let locked = lock(dir)?;
    replace(machine, &read(dir)?, &locked, false)
}

/// With `salvages`, the state is stored even if the log lacks entries that it reflects. The
/// snapshot then lacks their effects on the sessions, so only a new instance may use it.
pub(super) fn replace<M: Snapshots>(
    machine: M,
    survivor: &Survivor,
    locked: &LockedDirectory,
    salvages: bool,
) -> Result<(), RecoverError> {
    let stub = &survivor.snapshot().info().meta;
    if !stub.is_stub() {
        return Ok(());
    }
    let Opened::At { mark, .. } = machine.opened_at() else { return Err(unusable("it is empty")) };
    if mark.instance != stub.instance || stub.machine_codec() != M::CODEC {
        return Err(unusable("it belongs to another cluster"));
    } else if mark.position.index < stub.position.index {
        let (found, needed) = (mark.position.index, stub.position.index);
        return Err(unusable(format!("its checkpoint is at entry {found}, before {needed}")));
    } else if mark.version > M::VERSION {
        let (found, known) = (mark.version, M::VERSION);
        return Err(unusable(format!("its data has version {found}, which is above {known}")));
    }
    let mut applier = Applier::new(machine);
    let (applied, codec) = (applier.applied(), M::CODEC.to_owned());
    let mut meta = SnapshotMeta { machine_version: M::VERSION, codec, ..stub.clone() };
    // The state machine has these entries already, so they only update the sessions.
    let mut replay = |entry: Entry, meta: &mut SnapshotMeta| {
        advance(meta, &entry);
        let apply = Apply { entries: vec![entry], tokens: Vec::new() };
        applier.apply(&apply, &mut Vec::new()).map(drop).map_err(unusable)
    };
    survivor
        .entries(|entry| if entry.index <= applied { replay(entry, &mut meta) } else { Ok(()) })?;
    if meta.position.index < applied {
        if !salvages {
            return Err(ends_early(meta.position.index, applied));
        }
        let (term, time) = (meta.position.term.max(mark.position.term), meta.time);
        replay(Entry { term, index: applied, time, payload: Payload::Noop }, &mut meta)?;
    }
    let view = applier.view(applied).map_err(unusable)?;
    let written = write_snapshot(&locked.snapshots(), &meta, view, &|| true);
    written.map(drop).map_err(|error| StoreError::Other(error.reason).into())
}

fn ends_early(last: Index, applied: Index) -> RecoverError {
    RecoverError::Corrupt(format!(
        "the log is readable up to entry {last}, but the state machine has applied {applied}"
    ))
}

fn unusable(reason: impl ToString) -> RecoverError {
    RecoverError::UnusableMachine(reason.to_string())
}
