//! A backup made from a data directory, without a running node.
//!
//! A backup is a single snapshot. The directory has an older snapshot and the log after it, so the
//! state machine must replay that log before its state can be written. An `Applier` does that. It
//! wraps the state machine, and keeps the *sessions*, the replicated table that lets clients retry
//! a command without executing it twice. A backup includes that table, unless it is of the
//! cluster's initial state.

use std::{mem, path::Path};

use skiff_replica::{
    Applier, Apply, Checkpoint, MachineFormat, SnapshotWriter, Snapshots, Standing,
    core::{Entry, NodeId, Payload},
    storage::{SnapshotInfo, SnapshotMeta, SnapshotStream},
};
use skiff_wal::backup::BackupWriter;
use tracing::warn;

use super::{RecoverError, Recovery, read, require_full_snapshot};
use crate::{
    backup::{BackedUp, BackupError, check_machine_format, check_target, publish},
    view_stream::ViewStream,
};

/// Entries are applied in batches of about this size.
const BATCH_BYTES: usize = 1 << 20;

/// Writes a backup of a node's data directory to the file `to`, without a quorum and without
/// changing the directory. The snapshot and the whole log are replayed into `machine`, which must
/// be a scratch instance. The backup holds the data that a [recovery](super::Plan) would keep.
///
/// Logs the plan's [warnings](super::Plan::warnings), for example if the directory is stale or
/// superseded, or its node was removed. Such a backup may lack acknowledged writes.
///
/// # Errors
///
/// If the directory is corrupt, `machine` cannot replay it, or the file cannot be written or
/// exists and `replaces` is false. With snapshots on demand, call
/// [`store_snapshot`](super::store_snapshot) first.
pub fn backup<M: Snapshots>(
    machine: M,
    dir: &Path,
    to: &Path,
    replaces: bool,
) -> Result<BackedUp, RecoverError> {
    check_target(to, replaces)?;
    // The *survivor* is the directory's newest intact snapshot and the readable log after it.
    let survivor = read(dir)?;
    // With snapshots on demand, the snapshot may have no content to start the replay from.
    require_full_snapshot(&survivor, dir)?;
    // The plan is never executed. It supplies the cluster's name, the last readable entry and the
    // warnings. As in a recovery, entries count even if they may be uncommitted: the commit index
    // is not stored.
    let plan = Recovery::new(dir).plan_for(&survivor).map_err(|error| match error {
        // That error advises giving the name, which only a recovery can take.
        RecoverError::NoName(what) => RecoverError::Corrupt(format!(
            "cannot read the {what} name from {}",
            dir.join("IDENTITY").display()
        )),
        error => error,
    })?;
    if survivor.identity().is_some_and(|identity| identity.standing == Standing::Differs) {
        return Err(replay("its state diverged from the majority; back up another node"));
    }
    // `meta` follows the replay, and ends as the description of the backup.
    let mut meta = survivor.snapshot().info().meta.clone();
    check_machine_format(&MachineFormat::of::<M>(), &meta).map_err(replay)?;
    let mut applier = Applier::new(machine);
    // A restore tells the state machine which log position its new state has, and which version
    // wrote the content. No node will run on this scratch state, so the node ID is a placeholder.
    let mark =
        Checkpoint::new(meta.instance, NodeId::default(), meta.position, meta.membership.clone());
    let mut content = SnapshotStream::new(survivor.snapshot());
    applier.restore_from(&mut content, mark.with_version(meta.machine_version)).map_err(replay)?;
    let mut entries = Vec::new();
    let mut bytes = 0;
    // The plan has found the last readable entry, which ends the final batch.
    let corruption = survivor.entries(|entry| {
        advance(&mut meta, &entry);
        bytes += entry.size();
        entries.push(entry);
        if bytes >= BATCH_BYTES || meta.position == plan.last {
            bytes = 0;
            let apply = Apply { entries: mem::take(&mut entries), tokens: Vec::new() };
            applier.apply(&apply, &mut Vec::new()).map_err(replay)?;
            // No caller waits for the answers to session entries, so they are discarded.
            applier.take_answers();
        }
        Ok::<(), RecoverError>(())
    })?;
    // A recovery tolerates corruption with a warning, but a backup must be complete.
    if !corruption.is_empty() {
        return Err(RecoverError::Corrupt(corruption.join("; ")));
    }
    for warning in &plan.warnings {
        warn!(target: "skiff::recover", dir = %dir.display(),
            "writes may be missing from this backup: {warning}");
    }
    let index = meta.position.index;
    // A cluster's initial snapshot, at index 1, has no session table in its format, and a restore
    // expects none there. At any later index, the view writes the sessions and then the state.
    let view = if index.0 > 1 { applier.view(index) } else { applier.machine().snapshot() };
    // Record the lowest state machine version that can restore this state, which may differ from
    // that of the directory's snapshot.
    let machine_version = applier.machine().snapshot_version().min(M::VERSION);
    let meta = SnapshotMeta { machine_version, ..meta };
    write(to, replaces, &plan.cluster, meta, view.map_err(replay)?)
}

/// Writes a state to a backup file. `view` is the function that writes the state's bytes. The file
/// gets its name only once it is complete. An existing file is an error unless `replaces` is set.
pub(super) fn write(
    to: &Path,
    replaces: bool,
    cluster: &str,
    meta: SnapshotMeta,
    view: SnapshotWriter,
) -> Result<BackedUp, RecoverError> {
    let mut content = ViewStream::spawn(view).map_err(replay)?;
    let info = SnapshotInfo { meta, ..SnapshotInfo::default() };
    let mut writer = BackupWriter::create(to, cluster, &info).map_err(BackupError::from)?;
    loop {
        let chunk = content.read_at(writer.size(), usize::MAX).map_err(replay)?;
        if chunk.is_empty() {
            break;
        }
        writer.write(&chunk).map_err(BackupError::from)?;
    }
    let backed_up = BackedUp::of(writer.accept_content());
    let unfinished = writer.unfinished();
    let file = writer.complete().map_err(BackupError::from)?;
    // The rename replaces any file, and one may have appeared during a long replay or write.
    check_target(to, replaces)?;
    publish(file, &unfinished, to).map_err(BackupError::from)?;
    Ok(backed_up)
}

/// Makes `meta` describe the state after `entry`.
pub(super) fn advance(meta: &mut SnapshotMeta, entry: &Entry) {
    if entry.term != meta.position.term {
        meta.terms.push((entry.index, entry.term));
    }
    meta.position = entry.position();
    meta.time = entry.time;
    if let Payload::Membership(members) = &entry.payload {
        meta.membership.clone_from(members);
    }
}

fn replay(error: impl ToString) -> RecoverError {
    RecoverError::Replay(error.to_string())
}
