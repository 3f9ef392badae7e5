//! Turns a survivor's directory into that of the only member of a new instance.
//!
//! This is the way back after a cluster has lost its quorum for good. The *survivor* is a remaining
//! node, and an *instance* is one lifetime of a cluster, whose ID keeps the nodes of other
//! instances out.
//!
//! 1. The new files are written under staged names. A crash leaves the directory as it was.
//! 2. `IDENTITY` is backed up and replaced by the new identity, marked as lost. From here on no
//!    node serves from the directory, and a second run continues the recovery.
//! 3. The original files are quarantined, except the state machine's if the new snapshot is a stub.
//!    The staged report is moved there last, which shows a second run that this step is complete.
//! 4. The staged files get their real names, `IDENTITY` last.
//!
//! A *staged* name has a prefix that nodes ignore. To *quarantine* a file is to rename it instead
//! of deleting it. A *stub* is a snapshot without content, whose state is in the state machine's
//! own files.

use std::{fmt, io, mem, sync::Arc};

use skiff_core::{HardState, Index, Payload, Position, Write};
use skiff_storage::{Identity, SnapshotSource, Standing, StoreError};

use super::{Backup, Restore, Survivor, restore::create_member, staging::Staging};
use crate::{
    directory::{
        Directory,
        files::MACHINE_PREFIX,
        former_members,
        quarantine::{self, QUARANTINE},
        successor,
    },
    disk::{self, Disk, files::FileDisk},
    format::identity::{self, IdentityFile},
    snapshot::{self, Snapshots},
    write::log::Log,
};

/// Describes the recovery. It is kept with the original files.
const REPORT: &str = "RECOVERY";
/// The log is copied in writes of about this size.
const WRITE_BYTES: usize = 1 << 20;

/// A locked data directory, which no node can open while this value exists.
pub struct LockedDirectory<D: Disk = FileDisk>(Arc<Directory<D>>);

impl<D: Disk> fmt::Debug for LockedDirectory<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<D: Disk> LockedDirectory<D> {
    /// Locks the directory.
    ///
    /// # Errors
    ///
    /// If a node uses it.
    pub fn lock(disk: D) -> Result<Self, StoreError> {
        Directory::lock(disk).map(Arc::new).map(Self)
    }

    /// The directory's snapshot store, which shares the lock.
    #[must_use]
    pub fn snapshots(&self) -> Snapshots<D> {
        Snapshots::new(Arc::clone(&self.0))
    }

    /// Makes `member` the only member of a new instance with the survivor's data. Membership
    /// entries and the entries in `skip` become no-ops. The log must be readable up to `last`.
    /// Returns the prefix under which the original files and `report` are kept.
    ///
    /// # Errors
    ///
    /// If the disk fails. The directory is then unchanged, or
    /// [interrupted](is_recovery_interrupted).
    pub fn recover(
        &self,
        survivor: &Survivor<D>,
        last: Position,
        skip: &[Index],
        member: &Restore,
        report: &str,
    ) -> Result<String, StoreError> {
        let disk = self.0.disk();
        let staging = Staging(self.0.disk().clone());
        if is_recovery_interrupted(disk) {
            return Err(StoreError::Misuse("an interrupted recovery must be finished".to_owned()));
        }
        // An earlier attempt may have crashed while it staged its files.
        staging.clear().map_err(|error| self.failed(error))?;
        let staged = stage(&staging, survivor, last, skip, member).inspect_err(|_| {
            let _cleared_by_the_next_run = staging.clear();
        })?;
        identity::replace(&staging, REPORT, &[report.as_bytes()])?;
        let number = self.last_quarantine()? + 1;
        // Written even if empty: its name reserves the number.
        let original = identity::content(disk).unwrap_or_default();
        identity::replace(disk, &format!("{QUARANTINE}{number}-{}", identity::NAME), &[&original])?;
        // Once this identity is written, the recovery must be completed. Its log ID equals the
        // staged one, by which a second run recognises the interruption.
        let identity = Identity { standing: Standing::Lost, ..staged };
        identity::write(
            disk,
            &IdentityFile { identity, log: member.options.fresh_log, ..IdentityFile::default() },
        )?;
        self.finish_recovery()
    }

    /// Completes an [interrupted](is_recovery_interrupted) recovery. Returns the prefix of the
    /// original files.
    ///
    /// # Errors
    ///
    /// If there is none, or the disk fails.
    pub fn finish_recovery(&self) -> Result<String, StoreError> {
        let disk = self.0.disk();
        let staging = Staging(self.0.disk().clone());
        if !is_recovery_interrupted(disk) {
            return Err(StoreError::Misuse("no recovery was interrupted".to_owned()));
        }
        let number = self.last_quarantine()?;
        let prefix = format!("{QUARANTINE}{number}-");
        // A process that was killed may have left its last step unsynced.
        let staged = disk.sync_dir().and_then(|()| staging.list());
        let staged = staged.map_err(|error| self.failed(error))?;
        // The report stays staged until all original files are quarantined.
        let has_originals = staged.iter().any(|name| name == REPORT);
        if has_originals {
            // A stub stands for the state machine's files.
            let keeps_machine = has_stub(&staging, &staged)?;
            let stays = |name: &str| keeps_machine && name.starts_with(MACHINE_PREFIX);
            quarantine::finish_except(disk, number, stays)?;
        }
        let publish = || {
            if has_originals {
                // This move is durable before any new file gets its real name. Otherwise a run
                // after a power cut could take the new files for originals, and quarantine them.
                staging.publish(REPORT, &format!("{prefix}{REPORT}"))?;
                disk.sync_dir()?;
            }
            for name in staged.iter().filter(|name| *name != REPORT && *name != identity::NAME) {
                staging.publish(name, name)?;
            }
            // Replacing IDENTITY ends the recovery, so a power cut must not keep that rename and
            // lose others.
            disk.sync_dir()?;
            staging.publish(identity::NAME, identity::NAME)?;
            disk.sync_dir()
        };
        publish().map_err(|error| self.failed(error))?;
        Ok(prefix)
    }

    /// Clears the mark that a node sets when a peer reports its data as stale. Returns whether the
    /// directory had the mark.
    ///
    /// # Errors
    ///
    /// If `IDENTITY` cannot be read or written, or a recovery was interrupted.
    pub fn clear_lost_mark(&self) -> Result<bool, StoreError> {
        let disk = self.0.disk();
        if is_recovery_interrupted(disk) {
            return Err(StoreError::Misuse("an interrupted recovery must be finished".to_owned()));
        }
        let stored =
            identity::read(disk)?.filter(|stored| stored.identity.standing == Standing::Lost);
        let Some(mut stored) = stored else { return Ok(false) };
        stored.identity.standing = Standing::Member;
        identity::write(disk, &stored).map(|()| true)
    }

    /// Overrides the mark of a superseded node. Returns whether the directory had the mark.
    ///
    /// # Errors
    ///
    /// If `SUCCESSOR` cannot be read or written.
    pub fn clear_superseded_mark(&self) -> Result<bool, StoreError> {
        let found = successor::read(self.0.disk())?.filter(|found| !found.is_overridden);
        let Some(mut found) = found else { return Ok(false) };
        found.is_overridden = true;
        successor::write(self.0.disk(), found).map(|()| true)
    }

    fn last_quarantine(&self) -> Result<u64, StoreError> {
        let number =
            |name: &String| name.strip_prefix(QUARANTINE)?.split_once('-')?.0.parse::<u32>().ok();
        let names = self.0.disk().list().map_err(|error| self.failed(error))?;
        Ok(names.iter().filter_map(number).max().map_or(0, u64::from))
    }

    fn failed(&self, error: io::Error) -> StoreError {
        disk::failed("recover", self.0.disk().path(""), error)
    }
}

/// Returns `true` if a recovery began to replace the directory's files and did not finish.
pub fn is_recovery_interrupted<D: Disk>(disk: &D) -> bool {
    match (identity::read(disk), identity::read(&Staging(disk.clone()))) {
        (Ok(Some(current)), Ok(Some(staged))) => current.log == staged.log,
        _ => false,
    }
}

/// Whether the staged snapshot is a stub, which has no content of its own.
fn has_stub<D: Disk>(staging: &Staging<D>, names: &[String]) -> Result<bool, StoreError> {
    let Some(name) = names.iter().find(|name| snapshot::Name::parse(name).is_some()) else {
        return Ok(false);
    };
    Ok(Backup::of(staging.clone(), name)?.info().meta.is_stub())
}

/// Writes the new directory under staged names. Returns its identity.
///
/// The new log has the survivor's entries from its snapshot to `last`, committed or not: the old
/// leader may have acknowledged any of them. `skip` lists the commands that the operator wants
/// dropped, such as one that crashes the state machine.
fn stage<D: Disk>(
    staging: &Staging<D>,
    survivor: &Survivor<D>,
    last: Position,
    skip: &[Index],
    member: &Restore,
) -> Result<Identity, StoreError> {
    let changed = || StoreError::Other("the directory changed during the recovery".to_owned());
    // A membership records the feature level: the set of protocol features that the cluster uses.
    // The level never falls. The membership entries become no-ops below, so a first pass finds the
    // last one, with the level that they reached and the members that the old instance had.
    //
    // `create_member` takes the higher of this level and the snapshot's. From level 5 on
    // (`INHERITED_LEVEL` in `restore`), the data may contain feed holds, which earlier releases
    // cannot read, so the new membership inherits the level to keep those releases out. Below that,
    // it starts without a level, like that of a new cluster.
    let mut latest = None;
    survivor.entries(|entry| {
        if let Payload::Membership(members) = entry.payload {
            latest = Some(*members);
        }
        Ok::<(), StoreError>(())
    })?;
    // This creates an empty log, and copies the snapshot with `member` as its only member. `None`
    // means that the staged directory has another owner, although the caller has cleared it.
    let mut opened =
        create_member(staging.clone(), survivor.snapshot(), latest, member)?.ok_or_else(changed)?;
    // A node that is recovered again while it is alone knows its former peers only by this record.
    if former_members::read(staging)?.is_none()
        && let Ok(Some(former)) = former_members::read(&staging.0)
    {
        former_members::record(staging, &former)?;
    }
    // The survivor's own term and vote concern only the old instance. The new term must not be
    // below that of the last entry.
    let hard_state = HardState { term: member.term.max(last.term), vote: None };
    let mut copied = survivor.snapshot().info().meta.position;
    // The empty log is made to begin after the snapshot.
    append(&mut opened.log, Write { hard_state, begin_after: Some(copied), ..Write::default() })?;
    let mut entries = Vec::new();
    let mut bytes = 0;
    // `entries` visits the entries after the snapshot, and stops by itself at the end of the log or
    // at the first entry that is lost or in doubt. The caller has found `last` in the same way.
    survivor.entries(|mut entry| {
        // An old membership would bring back the lost members. A digest entry only makes the
        // members compare their states, and needs a feature level that the new membership may not
        // have inherited.
        let is_obsolete = matches!(entry.payload, Payload::Membership(_) | Payload::Digest);
        // A no-op keeps the indexes of all later entries unchanged.
        if is_obsolete || skip.contains(&entry.index) {
            entry.payload = Payload::Noop;
        }
        copied = entry.position();
        bytes += entry.size();
        entries.push(entry);
        if bytes < WRITE_BYTES && copied != last {
            return Ok(());
        }
        bytes = 0;
        append(
            &mut opened.log,
            Write { hard_state, entries: mem::take(&mut entries), ..Write::default() },
        )
    })?;
    // If the log now ends elsewhere, the copy is not what the caller has examined, and its last
    // entries may be unwritten.
    if copied != last {
        return Err(changed());
    }
    // Every append was synced. Closing only records that, in `IDENTITY` and with a marker in the
    // log, so its failure costs no data.
    opened.log.close();
    Ok(opened.identity)
}

fn append<D: Disk>(log: &mut Log<D>, write: Write) -> Result<(), StoreError> {
    log.append(&[write]).error.map_or(Ok(()), Err)
}
