//! Recovery from a quorum that is permanently lost, or from an entry that stops every node.
//!
//! Recovery turns one stopped node's data directory into the only member of a new instance of the
//! cluster. It copies the snapshot and the log without decoding them, so it works for every state
//! machine. Members of the old instance can neither join nor disturb the new one.
//! A recovery is refused while one of them [reports a leader](Plan::check_members).
//!
//! ```no_run
//! # fn main() -> Result<(), skiff::recover::RecoverError> {
//! let plan = skiff::recover::Recovery::new("data").plan()?; // changes nothing
//! println!("{plan}");
//! let recovered = plan.execute()?;
//! println!("start a node on the directory: it leads instance {}", recovered.instance);
//! # Ok(()) }
//! ```
//!
//! All calls block. A state machine that stores data outside the directory must start empty
//! afterwards; the node rebuilds it. With snapshots on demand, the state machine's files must be in
//! the directory; otherwise use [`Plan::execute_with`].

// Terms in this file:
//
// - An *instance* is one lifetime of a cluster. Its ID is stored with the data, and nodes of
//   different instances reject each other, which is what fences the old members out.
// - The *identity* is the file with the node's name, node ID, cluster and *standing*: whether the
//   node is a member, or has been removed, has diverged or has lost data.
// - A *stub* is a snapshot without content, written with snapshots on demand. The state is then in
//   the state machine's own files, whose *checkpoint* records the node, instance and log position
//   that they belong to.
// - A *session* entry belongs to a client's session, and may carry a command.

mod export;
mod probe;
mod stub;

use std::{
    convert::Infallible,
    fmt,
    path::{Path, PathBuf},
};

use skiff_replica::{
    Index, InstanceId, Lineage, MachineError, Position, Snapshots, Standing, Term,
    core::{Membership, NodeId, Payload},
    heir_of,
    storage::StoreError,
};
use skiff_wal::{
    LogId, Options,
    backup::{Backup, LockedDirectory, Restore, Survivor, is_recovery_interrupted},
    disk::files::FileDisk,
    inspect::Inspection,
    journal::origin,
    portable,
};
use thiserror::Error;

use self::probe::Probe;
pub use self::{export::backup, stub::store_snapshot};
use crate::{
    backup::{BackupError, is_valid_name},
    clock::jump_from,
    random::random_u128,
};

/// The copy of a state machine during a recovery. Its sessions and membership may be stale, so the
/// old instance must never load it; a node ignores files with this prefix.
const SALVAGED: &str = "aside-salvaged";

/// Why a directory was not recovered or backed up. No error deletes an original file.
#[derive(Clone, Error)]
#[non_exhaustive]
pub enum RecoverError {
    /// The directory does not exist, or its node never was a member.
    #[error("{} holds no cluster data: name the data directory of a member", .0.display())]
    NoData(PathBuf),
    /// An entry to skip is not a command in the log after the snapshot.
    #[error(
        "cannot skip entry {index}: it is not a command in this log, which continues the snapshot at {snapshot} up to {last}; use the index from the node's error, on a node that stopped at it"
    )]
    #[non_exhaustive]
    NotSkippable {
        /// The entry.
        index: Index,
        /// The end of the snapshot.
        snapshot: Index,
        /// The end of the log.
        last: Index,
    },
    /// The name of the node or of the cluster is empty, or cannot be read from the directory.
    #[error("the {0} name is empty or cannot be read from the directory: give it explicitly")]
    NoName(&'static str),
    /// A new name contains a control character.
    #[error("invalid {what} name {name:?}: it must not contain control characters")]
    #[non_exhaustive]
    InvalidName {
        /// `node` or `cluster`.
        what: &'static str,
        /// The name as given.
        name: String,
    },
    /// The directory no longer matches the plan.
    #[error("{} changed after the recovery was planned: stop its node and try again", .0.display())]
    Changed(PathBuf),
    /// Another member has a leader, so the quorum is not lost.
    #[error(
        "{} has a leader, according to the node at {address}: a recovery would create a second live cluster; start this node as usual, or stop the others, or force the recovery",
        if *.is_same_instance { "the cluster" } else { "another instance of the cluster" }
    )]
    #[non_exhaustive]
    LeaderAlive {
        /// The member that reported the leader.
        address: String,
        /// Whether that member belongs to the directory's instance.
        is_same_instance: bool,
    },
    /// Another member runs, but the TLS handshake with it fails.
    #[error(
        "the node at {address} is running, but cannot be asked whether it has a leader: {reason}; give the recovery the cluster's TLS credentials, or force it"
    )]
    #[non_exhaustive]
    MemberUnverified {
        /// The member's address.
        address: String,
        /// Why the handshake failed.
        reason: String,
    },
    /// This process lacks the resources to ask the other members.
    #[error("cannot ask the other members for a leader: {0}; try again, or force the recovery")]
    CheckFailed(String),
    /// An earlier recovery must be completed with [`finish`].
    #[error("a recovery of {} was interrupted: run `skiff recover` again to finish it", .0.display())]
    Interrupted(PathBuf),
    /// The state machine could not replay the directory for a backup.
    #[error("cannot replay the log for the backup: {0}")]
    Replay(String),
    /// The directory is corrupt, so a backup of it would be incomplete.
    #[error("{0}; `skiff recover` keeps the data that is still readable")]
    Corrupt(String),
    /// The node uses [snapshots on demand](crate::Builder::snapshots_on_demand), so only its state
    /// machine has the state.
    #[error(
        "{} has no full snapshot, because its node uses snapshots on demand: start the node once with that option off, or pass its state machine to `recover::store_snapshot` for a backup, or to `Plan::execute_with` for a recovery",
        .0.display()
    )]
    NeedsMachine(PathBuf),
    /// The given state machine does not hold the directory's state.
    #[error(
        "cannot take the state from this state machine: {0}; open the node's own, current files"
    )]
    UnusableMachine(String),
    /// The backup file could not be written.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The directory is in use, unreadable, or has no intact snapshot, or the disk failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The options of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Recovery {
    dir: PathBuf,
    skip: Vec<Index>,
    id: Option<String>,
    cluster: Option<String>,
}

impl Recovery {
    /// A recovery of this data directory.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into(), skip: Vec::new(), id: None, cluster: None }
    }

    /// Replaces the command at `index` by a no-op. All later members get their log from this
    /// directory, so every node skips it.
    pub fn skip(mut self, index: Index) -> Self {
        if let Err(at) = self.skip.binary_search(&index) {
            self.skip.insert(at, index);
        }
        self
    }

    /// The node's name afterwards. Default: its current name.
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.id = Some(id.into());
        self
    }

    /// The cluster's name afterwards. Default: its current name.
    pub fn cluster(mut self, cluster: impl Into<String>) -> Self {
        self.cluster = Some(cluster.into());
        self
    }

    /// Reads the directory and describes the recovery. Changes nothing.
    ///
    /// # Errors
    ///
    /// If the directory holds no usable data, or an option does not fit it.
    pub fn plan(&self) -> Result<Plan, RecoverError> {
        self.plan_for(&read(&self.dir)?)
    }

    /// Builds the plan for a *survivor*, the readable content of the directory. Execution builds
    /// the plan again under the lock and compares the two, so equal data must give an equal plan.
    fn plan_for(&self, survivor: &Survivor) -> Result<Plan, RecoverError> {
        let meta = &survivor.snapshot().info().meta;
        let identity = survivor.identity();
        let mut last = meta.position;
        let mut membership = meta.membership.clone();
        let mut not_found = self.skip.clone();
        // One pass finds the last entry before any gap, the newest membership, and the entries to
        // skip. The commit index is not stored, so all entries count: the old leader may have
        // committed and acknowledged any of them. The pass returns a description of each corruption
        // that may have cost data, and these are the first warnings.
        let Ok(mut warnings) = survivor.entries(|entry| {
            last = entry.position();
            match entry.payload {
                Payload::Membership(members) => membership = *members,
                Payload::Command(_) | Payload::Session(_) => {
                    not_found.retain(|index| *index != entry.index)
                }
                _ => {}
            }
            Ok::<(), Infallible>(())
        });
        // An index that is left is in the snapshot, beyond the readable log, or not a command.
        // Ignoring it would let the operator believe that the command is gone.
        if let Some(&index) = not_found.first() {
            return Err(RecoverError::NotSkippable {
                index,
                snapshot: meta.position.index,
                last: last.index,
            });
        }
        // Tell the operator what corruption costs. If the log is known to have reached further, the
        // lost range can be named. Otherwise the corruption may hide any number of later entries.
        // Each warning is printed after "may be lost:", so some are not whole sentences.
        let end = survivor.log_end().index;
        if end > last.index {
            warnings.push(format!("entries {} to {end} are dropped", last.index.next()));
        } else if !warnings.is_empty() {
            warnings.push(format!(
                "every write after entry {}, acknowledged or not, since no later entry is readable",
                last.index
            ));
        }
        warnings.extend(
            identity.and_then(|identity| standing_warning(identity.standing)).map(String::from),
        );
        // The node may have recorded that an earlier recovery or restore has replaced its instance.
        // That successor has the newer data. The record is a file of its own, which a `Survivor`
        // does not include.
        warnings.extend(Inspection::of(existing(&self.dir)?)?.superseded_by().map(|successor| {
            format!("all writes to instance {successor}, which has superseded this directory")
        }));
        // The stored name stays usable whatever it contains. Only a new one is validated.
        let name = |given: &Option<String>, stored: Option<&String>, what| {
            let name = given.as_ref().or(stored).filter(|name| !name.is_empty());
            match name.cloned().ok_or(RecoverError::NoName(what))? {
                name if is_valid_name(&name) || stored == Some(&name) => Ok(name),
                name => Err(RecoverError::InvalidName { what, name }),
            }
        };
        let id = name(&self.id, identity.map(|identity| &identity.name), "node")?;
        // The old node ID serves only to find this node's address, and to leave the node out of the
        // other members. If the identity file is lost, the name finds the node in the membership.
        // If that fails too, the default ID matches no member, and the address stays empty.
        let named = || membership.nodes.iter().find(|(_, node)| node.name == id).map(|(id, _)| *id);
        let node = identity.map(|identity| identity.node).or_else(named).unwrap_or_default();
        let old_cluster = identity.map(|identity| &identity.cluster);
        let cluster = name(&self.cluster, old_cluster, "cluster")?;
        Ok(Plan {
            old_cluster: old_cluster.unwrap_or(&cluster).clone(),
            cluster,
            id,
            address: membership
                .nodes
                .get(&node)
                .map(|node| node.address.clone())
                .unwrap_or_default(),
            instance: meta.instance,
            snapshot: meta.position,
            last,
            skipped: self.skip.clone(),
            other_members: others(membership, node),
            warnings,
            recovery: self.clone(),
            group: origin::read(&self.dir)?,
            probe: Probe::default(),
        })
    }
}

fn others(mut membership: Membership, node: NodeId) -> Vec<(String, String)> {
    membership.nodes.remove(&node);
    let mut others: Vec<_> =
        membership.nodes.into_values().map(|node| (node.name, node.address)).collect();
    others.sort();
    others
}

const fn standing_warning(standing: Standing) -> Option<&'static str> {
    match standing {
        Standing::Member => None,
        Standing::Fresh => Some("this node never finished joining the cluster"),
        Standing::Removed => Some("this node was removed from the cluster and lacks later writes"),
        Standing::Differs => {
            Some("this node's state diverged from the majority; its snapshot may be wrong")
        }
        Standing::Lost => {
            Some("acknowledged writes, since this directory is marked as a stale copy")
        }
    }
}

/// The effect that a recovery would have. Its [`Display`](fmt::Display) form is for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Plan {
    /// The cluster's name afterwards.
    pub cluster: String,
    /// The cluster's name so far.
    pub old_cluster: String,
    /// The node's name afterwards.
    pub id: String,
    /// The node's last known address. The node records a new one when it starts.
    pub address: String,
    /// The instance that the directory belongs to.
    pub instance: InstanceId,
    /// The end of the snapshot. Entries up to here are known to be committed.
    pub snapshot: Position,
    /// The last entry kept. Of several survivors, recover the one with the highest term here, then
    /// the highest index.
    pub last: Position,
    /// The commands that become no-ops.
    pub skipped: Vec<Index>,
    /// Name and address of each member that is fenced out.
    pub other_members: Vec<(String, String)>,
    /// Corruption, and other reasons to prefer another survivor.
    pub warnings: Vec<String>,
    recovery: Recovery,
    /// The group, if the directory is a copy of a host's replica.
    group: Option<u64>,
    probe: Probe,
}

impl Plan {
    /// Performs the recovery. It needs free space for a copy of the snapshot and of the log.
    ///
    /// The directory then belongs to the only member of a new instance, with its snapshot and its
    /// readable log. **Writes that only other nodes had are lost.**
    ///
    /// It first [asks the other members](Self::check_members) for a leader. The caller must ensure
    /// that those which it cannot reach have no quorum, and will not regain one. The term jumps to
    /// the clock, so that [fencing tokens](crate::Leadership::token) do not repeat.
    ///
    /// With [snapshots on demand](crate::Builder::snapshots_on_demand), the state machine's files
    /// stay in place, and the node continues with them. They are not read, so skipping an entry that
    /// they already contain does not undo it.
    ///
    /// # Errors
    ///
    /// If a node uses the directory, the directory has changed, the check of the other members
    /// fails, or the disk fails.
    /// [`RecoverError::NeedsMachine`] if the directory has no full snapshot, and either no
    /// `machine-*` file or an incomplete log.
    pub fn execute(&self) -> Result<Recovered, RecoverError> {
        let (locked, survivor) = self.lock()?;
        if !can_keep_machine(&survivor) {
            require_full_snapshot(&survivor, &self.recovery.dir)?;
        }
        self.recover(&locked, &survivor)
    }

    /// Like [`execute`](Self::execute), but for any node with
    /// [snapshots on demand](crate::Builder::snapshots_on_demand). Once the directory is locked,
    /// `open` opens the node's own state machine, which is only read. All that it has applied is
    /// kept, even beyond a corrupt log.
    ///
    /// # Errors
    ///
    /// As for `execute`, or if the state machine is needed, and lacks the directory's state or has
    /// applied an entry to skip.
    pub fn execute_with<M: Snapshots>(
        &self,
        open: impl FnOnce() -> Result<M, MachineError>,
    ) -> Result<Recovered, RecoverError> {
        let (locked, survivor) = self.lock()?;
        let base = &survivor.snapshot().info().meta;
        let is_intact = || survivor.entries(|_| Ok::<_, ()>(())).is_ok_and(|lost| lost.is_empty());
        // The state machine is needed if the snapshot is a stub, which has no content, or if it has
        // applied more than the log still holds. If it cannot be used, that matters only for a stub
        // or a corrupt log. In any other case, the directory alone has all the data.
        let mut state = match stub::State::open(open, &survivor) {
            Ok(state) if base.is_stub() || state.applied() > self.last.index => state,
            Err(error)
                if base.is_stub() || survivor.log_end().index > self.last.index || !is_intact() =>
            {
                return Err(error);
            }
            _ => return self.recover(&locked, &survivor),
        };
        // The state becomes the new snapshot, so a command in it cannot be skipped any more.
        let snapshot = state.applied();
        if let Some(&index) = self.skipped.first().filter(|index| **index <= snapshot) {
            let last = self.last.index.max(snapshot);
            return Err(RecoverError::NotSkippable { index, snapshot, last });
        }
        // Write the state to a temporary file, and recover as if that were the directory's
        // snapshot.
        let (meta, view) = state.capture(&survivor, true)?;
        let copy = self.recovery.dir.join(SALVAGED);
        let _absent_unless_killed = portable::remove_file(&copy);
        let recovered = export::write(&copy, true, &self.cluster, meta, view).and_then(|_| {
            drop(state);
            let survivor = survivor.with_snapshot(Backup::open(&copy)?);
            self.recovery.plan_for(&survivor)?.recover(&locked, &survivor)
        });
        let _harmless_if_left = portable::remove_file(&copy);
        recovered
    }

    /// Locks the directory, and checks that it still matches the plan and that no leader is alive.
    fn lock(&self) -> Result<(LockedDirectory, Survivor), RecoverError> {
        let dir = &self.recovery.dir;
        let locked = lock(dir)?;
        let survivor = read(dir)?;
        let current = Self { probe: self.probe.clone(), ..self.recovery.plan_for(&survivor)? };
        if current != *self {
            return Err(RecoverError::Changed(dir.clone()));
        }
        self.check_members()?;
        Ok((locked, survivor))
    }

    /// Rewrites the directory as the only member of a new instance.
    fn recover(
        &self,
        locked: &LockedDirectory,
        survivor: &Survivor,
    ) -> Result<Recovered, RecoverError> {
        let instance = Lineage::of(self.instance).recovered(random_u128()?);
        // With a stub, the node continues with its state machine's files, whose checkpoint names
        // the old node and instance. An ID that is derived from those lets it claim the files.
        let node = match survivor.identity() {
            Some(identity) if survivor.snapshot().info().meta.is_stub() => {
                heir_of(identity.node, self.instance, instance)
            }
            _ => NodeId(random_u128()?),
        };
        let member = Restore {
            cluster: self.cluster.clone(),
            name: self.id.clone(),
            address: self.address.clone(),
            node,
            instance,
            // The lost members may have handed out fencing tokens that this log does not show.
            term: Term(jump_from(self.last.term.0)),
            options: Options {
                segment_size: Options::SEGMENT_SIZE,
                fresh_log: LogId(random_u128()?),
            },
        };
        let report = format!("{self}\nnew instance: {:032x}\n", instance.0);
        let originals = locked.recover(survivor, self.last, &self.skipped, &member, &report)?;
        origin::forget(&self.recovery.dir);
        Ok(Recovered { instance, originals })
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { snapshot, last, instance, .. } = self;
        let id = self.id.escape_debug();
        let cluster = self.cluster.escape_debug();
        writeln!(f, "node `{id}` of cluster `{cluster}`, instance {instance}")?;
        write!(f, "kept:        the snapshot up to entry {snapshot}, which is committed")?;
        if last.index > snapshot.index {
            write!(
                f,
                "\nkept:        the log up to entry {last}; its last commands may never have been acknowledged, and now take effect"
            )?;
        }
        for index in &self.skipped {
            write!(f, "\nskipped:     the command in entry {index}")?;
        }
        if !self.other_members.is_empty() {
            write!(f, "\nmay be lost: acknowledged writes that reached only the other members")?;
        }
        for (name, address) in &self.other_members {
            write!(f, "\nfenced out:  `{}` at {}", name.escape_debug(), address.escape_debug())?;
        }
        self.warnings.iter().try_for_each(|warning| write!(f, "\nmay be lost: {warning}"))
    }
}

/// A completed recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovered {
    /// The new instance.
    pub instance: InstanceId,
    /// The original files remain in the directory, with this prefix on their names.
    pub originals: String,
}

/// Completes a recovery that was [interrupted](RecoverError::Interrupted).
///
/// # Errors
///
/// If there is none, a node uses the directory, or the disk fails.
pub fn finish(dir: &Path) -> Result<Recovered, RecoverError> {
    let locked = lock(dir)?;
    let originals = locked.finish_recovery()?;
    let _usually_absent = portable::remove_file(dir.join(SALVAGED));
    origin::forget(dir);
    Ok(Recovered { instance: read(dir)?.snapshot().info().meta.instance, originals })
}

/// Lets a stopped node take part again after a peer wrongly reported its data as a stale copy.
/// Returns whether the directory had that mark.
///
/// If the directory really is a stale copy, the node may vote twice in a term, and the cluster may
/// lose acknowledged writes.
///
/// # Errors
///
/// If a node uses the directory, or the disk fails.
pub fn clear_lost_mark(dir: &Path) -> Result<bool, RecoverError> {
    // Reading first rejects a directory without data, or with an interrupted recovery.
    read(dir)?;
    Ok(lock(dir)?.clear_lost_mark()?)
}

/// Lets a stopped node serve again although another instance has
/// [superseded](crate::Status::superseded_by) its own. The node ignores that instance from then on.
/// Returns whether the directory had the mark.
///
/// If clients use both instances, their data diverges.
///
/// # Errors
///
/// If a node uses the directory, or the disk fails.
pub fn clear_superseded_mark(dir: &Path) -> Result<bool, RecoverError> {
    read(dir)?;
    Ok(lock(dir)?.clear_superseded_mark()?)
}

/// Whether the recovered node can start from the state machine's present files. They may contain
/// any entry of the log, so none may be missing.
fn can_keep_machine(survivor: &Survivor) -> bool {
    let mut last = survivor.snapshot().info().meta.position;
    let Ok(corruption) = survivor.entries(|entry| {
        last = entry.position();
        Ok::<(), Infallible>(())
    });
    let is_complete = corruption.is_empty() && survivor.log_end().index <= last.index;
    is_complete && survivor.identity().is_some() && survivor.has_machine_files()
}

fn require_full_snapshot(survivor: &Survivor, dir: &Path) -> Result<(), RecoverError> {
    let is_stub = survivor.snapshot().info().meta.is_stub();
    if is_stub { Err(RecoverError::NeedsMachine(dir.to_owned())) } else { Ok(()) }
}

/// Locking would create a directory that does not exist.
fn existing(dir: &Path) -> Result<FileDisk, RecoverError> {
    match dir.metadata() {
        Ok(found) if found.is_dir() => Ok(FileDisk::new(dir)),
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(StoreError::io("read", dir, error).into())
        }
        _ => Err(RecoverError::NoData(dir.to_owned())),
    }
}

fn lock(dir: &Path) -> Result<LockedDirectory, RecoverError> {
    Ok(LockedDirectory::lock(existing(dir)?)?)
}

fn read(dir: &Path) -> Result<Survivor, RecoverError> {
    let disk = existing(dir)?;
    if is_recovery_interrupted(&disk) {
        return Err(RecoverError::Interrupted(dir.to_owned()));
    }
    Survivor::read(&disk)?.ok_or_else(|| RecoverError::NoData(dir.to_owned()))
}

skiff_replica::core::debug_as_display!(RecoverError);
