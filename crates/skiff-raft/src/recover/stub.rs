//! Turns a stub into a full snapshot, from the durable state machine of a stopped node.

use std::path::Path;

use skiff_replica::{
    Applier, Apply, Index, MachineError, Opened, SnapshotWriter, Snapshots, Term,
    core::{Entry, Payload},
    inherit,
    storage::{SnapshotMeta, StoreError},
    write_snapshot,
};
use skiff_wal::backup::Survivor;

use super::{RecoverError, export::advance, lock, read};
use crate::driver::machine::Machine;

/// Copies the state of a stopped node that uses
/// [snapshots on demand](crate::Builder::snapshots_on_demand) into its data directory, which
/// [`backup`](super::backup) can then read. Once the directory is locked, `open` opens the node's
/// own state machine, which is only read. Does nothing if the directory has a full snapshot.
///
/// # Errors
///
/// If a node uses the directory, its log is corrupt, the state machine does not hold its state, or
/// the snapshot cannot be written.
pub fn store_snapshot<M: Snapshots>(
    open: impl FnOnce() -> Result<M, MachineError>,
    dir: &Path,
) -> Result<(), RecoverError> {
    if !read(dir)?.snapshot().info().meta.is_stub() {
        return Ok(());
    }
    // Read again under the lock, because a node may have changed the directory meanwhile.
    let locked = lock(dir)?;
    let survivor = read(dir)?;
    let mut state = State::open(open, &survivor)?;
    let (meta, view) = state.capture(&survivor, false)?;
    let written = write_snapshot(&locked.snapshots(), &meta, view, &|| true);
    written.map(drop).map_err(|error| StoreError::Other(error.reason).into())
}

/// The state machine of a stopped node.
pub(super) struct State<M: Snapshots> {
    applier: Applier<M>,
    /// The term and the feature level at its checkpoint.
    term: Term,
    level: u32,
}

impl<M: Snapshots> State<M> {
    /// Opens it, and checks that it continues the survivor's snapshot.
    pub(super) fn open(
        open: impl FnOnce() -> Result<M, MachineError>,
        survivor: &Survivor,
    ) -> Result<Self, RecoverError> {
        let base = &survivor.snapshot().info().meta;
        let machine = open().map_err(|error| unusable(error.reason))?;
        let mut opened = machine.opened_at();
        // After an earlier recovery, the checkpoint may still name the previous node and instance.
        if let Some(identity) = survivor.identity() {
            inherit(&mut opened, base.instance, identity.node);
        }
        let Opened::At { mark, .. } = opened else {
            let machine: &mut dyn Machine = &mut Applier::new(machine);
            return Err(unusable(machine.opening_failure().as_deref().unwrap_or("it is empty")));
        };
        if mark.instance != base.instance || base.machine_codec() != M::CODEC {
            return Err(unusable("it belongs to another cluster"));
        } else if survivor.identity().is_some_and(|identity| identity.node != mark.node) {
            return Err(unusable("it belongs to another node"));
        } else if base.is_stub() && mark.position.index < base.position.index {
            let found = mark.position.index;
            let needed = base.position.index;
            return Err(unusable(format!("its checkpoint is at entry {found}, before {needed}")));
        } else if mark.version > M::VERSION {
            let found = mark.version;
            let known = M::VERSION;
            return Err(unusable(format!("its data has version {found}, which is above {known}")));
        }
        let term = mark.position.term;
        let level = mark.membership.level;
        Ok(Self { applier: Applier::new(machine), term, level })
    }

    pub(super) const fn applied(&self) -> Index {
        self.applier.applied()
    }

    /// Returns a snapshot of the state at its applied index. The log's entries up to there supply
    /// the sessions and the membership.
    ///
    /// With `salvages`, the log may lack entries that the state reflects. The snapshot then lacks
    /// their effects on the sessions and the membership, so only a new instance may use it.
    pub(super) fn capture(
        &mut self,
        survivor: &Survivor,
        salvages: bool,
    ) -> Result<(SnapshotMeta, SnapshotWriter), RecoverError> {
        let applied = self.applied();
        let codec = M::CODEC.to_owned();
        let base = survivor.snapshot().info().meta.clone();
        let mut meta = SnapshotMeta { machine_version: M::VERSION, codec, ..base };
        // The state machine has these entries already, so they only update the sessions.
        let mut replay = |entry: Entry, meta: &mut SnapshotMeta| {
            advance(meta, &entry);
            let apply = Apply { entries: vec![entry], tokens: Vec::new() };
            self.applier.apply(&apply, &mut Vec::new()).map(drop).map_err(unusable)
        };
        survivor.entries(
            |entry| if entry.index <= applied { replay(entry, &mut meta) } else { Ok(()) },
        )?;
        if meta.position.index < applied {
            if !salvages {
                return Err(ends_early(meta.position.index, applied));
            }
            // A no-op at the applied index stands in for the missing entries.
            let term = meta.position.term.max(self.term);
            let time = meta.time;
            replay(Entry { term, index: applied, time, payload: Payload::Noop }, &mut meta)?;
            meta.membership.level = meta.membership.level.max(self.level);
        }
        Ok((meta, self.applier.view(applied).map_err(unusable)?))
    }
}

fn ends_early(last: Index, applied: Index) -> RecoverError {
    RecoverError::Corrupt(format!(
        "the log is readable up to entry {last}, but the state machine has applied {applied}"
    ))
}

fn unusable(reason: impl ToString) -> RecoverError {
    RecoverError::UnusableMachine(reason.to_string())
}
