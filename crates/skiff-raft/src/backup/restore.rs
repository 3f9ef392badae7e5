//! Creates a data directory from a backup.
//!
//! A backup is a snapshot together with the cluster's name. A restore does not return to the
//! cluster that was backed up, whose nodes may still run with newer data. It starts a new
//! *instance*: a lifetime of the cluster with an ID of its own, whose nodes reject those of any
//! other.

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use skiff_replica::{
    Index, InstanceId, Lineage, MachineFormat, Outcome, Snapshots, Term,
    core::NodeId,
    storage::{SnapshotMeta, StoreError},
};
use skiff_tcp::Address;
use skiff_wal::{
    LogId, Options,
    backup::{BackupReader, RestoreError as NotRestored},
    disk::files::FileDisk,
    portable,
};
use thiserror::Error;

use crate::{clock::jump_from, random::random_u128};

/// The options of a [`restore()`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restore {
    /// The name of the only member. Nodes tell it apart from a node of the old instance with the
    /// same name, but operators may not, so avoid the name of one that still runs.
    pub name: String,
    /// The address that the member will listen on, in the form that its transport uses. A wildcard
    /// host or port 0 is not stored: the node records its address when it starts.
    pub address: String,
    /// The cluster's name; `None` keeps the name in the backup.
    pub cluster: Option<String>,
}

impl Restore {
    fn validated(&self) -> Result<Self, RestoreError> {
        for (what, name) in [("node", Some(&self.name)), ("cluster", self.cluster.as_ref())] {
            if let Some(name) = name.filter(|name| !is_valid_name(name)) {
                return Err(RestoreError::InvalidName { what, name: name.clone() });
            }
        }
        Ok(Self { address: stored_address(&self.address)?, ..self.clone() })
    }
}

/// A completed restore.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restored {
    /// The cluster's name.
    pub cluster: String,
    /// The new instance of the cluster.
    pub instance: InstanceId,
    /// The instance that was backed up.
    pub backed_up: InstanceId,
    /// The index of the last entry in the restored state.
    pub index: Index,
    /// That entry's term.
    pub term: Term,
    /// The size of the state, in bytes.
    pub size: u64,
}

/// Why a restore failed.
#[derive(Clone, Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// The target directory is not empty.
    #[error("{} is not empty: it contains `{found}`; choose a new or empty directory", path.display())]
    NotEmpty {
        /// The directory.
        path: PathBuf,
        /// One of the files in it.
        found: String,
    },
    /// This state machine cannot read the state in the backup.
    #[error("{reason}")]
    OtherMachine {
        /// The backup's format, and the format that the state machine reads.
        reason: String,
    },
    /// Neither the file nor the options contain a cluster name.
    #[error(
        "the file is a snapshot, not a backup, and contains no cluster name; specify the \
         cluster name"
    )]
    NoCluster,
    /// A name is empty or contains a control character.
    #[error("invalid {what} name {name:?}: it must not be empty or contain control characters")]
    #[non_exhaustive]
    InvalidName {
        /// `node` or `cluster`.
        what: &'static str,
        /// The name as given.
        name: String,
    },
    /// The address is a malformed IP address and port, or contains a control character.
    #[error("invalid address {address:?}: {reason}")]
    #[non_exhaustive]
    InvalidAddress {
        /// The address as given.
        address: String,
        /// The mistake and its remedy.
        reason: String,
    },
    /// The backup is corrupt, or an I/O operation failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl RestoreError {
    /// Whether the directory may have changed. After an I/O error it may hold part or all of the
    /// backup.
    #[must_use]
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::NotEmpty { .. }
            | Self::OtherMachine { .. }
            | Self::NoCluster
            | Self::InvalidName { .. }
            | Self::InvalidAddress { .. } => Outcome::NotApplied,
            Self::Store(_) => Outcome::Unknown,
        }
    }
}

/// Restores a backup into `data_dir`, which must be absent or empty. The directory becomes the only
/// member of a new cluster instance, with the backup's state and client sessions. Start a node with
/// state machine `M` on it, then add other members.
///
/// The new instance rejects nodes of the old one, and reports its entry positions as
/// [`OtherInstance`](crate::CommitStatus::OtherInstance). Its term jumps to the clock, so that
/// [fencing tokens](crate::Leadership::token) do not repeat. May block.
///
/// `backup` is read once, so it may be a named pipe. A restore that fails removes what it created,
/// as far as the disk allows. After a crash during the restore, a node either refuses the directory
/// or starts as a new node.
///
/// In a program that is already serving, call this in `spawn_blocking`. Restore on one node only.
/// Start every node with [`forbid_bootstrap`](crate::Builder::forbid_bootstrap), and with the
/// cluster's name from [`Restored::cluster`]. If the state machine keeps files outside the data
/// directory, move those away first. The crate's example `restore_backup` is a complete program.
///
/// # Errors
///
/// If a name or the address is invalid, the directory is not empty, the backup is corrupt or a
/// [stub](crate::Builder::snapshots_on_demand), or `M` cannot read its state.
pub fn restore<M: Snapshots>(
    backup: &Path,
    data_dir: &Path,
    restore: &Restore,
) -> Result<Restored, RestoreError> {
    let restore = restore.validated()?;
    let mut file = File::open(backup).map_err(|error| StoreError::io("read", backup, error))?;
    run(Some(&MachineFormat::of::<M>()), &mut file, backup, data_dir, restore, &mut |_, _| {})
}

/// Like [`restore()`], but reads the backup from a stream, in bounded memory. Errors call the
/// stream `label`. `progress` receives the bytes read and the total.
///
/// # Errors
///
/// As [`restore()`]; also if the stream fails, ends early, or continues after the backup.
pub fn restore_from<M: Snapshots>(
    mut backup: impl Read,
    label: &str,
    data_dir: &Path,
    restore: &Restore,
    mut progress: impl FnMut(u64, u64),
) -> Result<Restored, RestoreError> {
    let format = MachineFormat::of::<M>();
    let restore = restore.validated()?;
    run(Some(&format), &mut backup, Path::new(label), data_dir, restore, &mut progress)
}

/// Like [`restore_from`], for the backup of any program. That program checks the format when it starts.
/// Internal; not a stable API.
#[doc(hidden)]
pub fn restore_any(
    mut backup: impl Read,
    label: &str,
    data_dir: &Path,
    restore: &Restore,
    mut progress: impl FnMut(u64, u64),
) -> Result<Restored, RestoreError> {
    run(None, &mut backup, Path::new(label), data_dir, restore.validated()?, &mut progress)
}

/// Writes the backup into `data_dir`, as the only member of a new instance. `restore` must be
/// validated already. `label` names the backup in errors.
fn run(
    format: Option<&MachineFormat>,
    backup: &mut dyn Read,
    label: &Path,
    data_dir: &Path,
    restore: Restore,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Restored, RestoreError> {
    let mut backup = BackupReader::new(backup, label)?;
    // The header is enough for these checks, so they fail before anything is created.
    let info = backup.info().clone();
    match format {
        Some(format) => check_machine_format(format, &info.meta)?,
        None => check_has_content(&info.meta)?,
    }
    let cluster = restore.cluster.as_deref().or_else(|| backup.cluster());
    let cluster = cluster.ok_or(RestoreError::NoCluster)?.to_owned();
    // The member and the instance get new IDs, so that nodes of the old instance cannot take the
    // restored node for one of their own. An instance ID also encodes a `Lineage`. `restored` keeps
    // its policy for admitting new nodes, and records that the new instance descends from the old
    // one, so that nodes can tell which has replaced the other.
    let instance = Lineage::of(info.meta.instance).restored(random_u128()?);
    // The old instance may have handed out fencing tokens after the backup. Data from another
    // program has had none, and its numbers are meant to continue.
    let mut first_term = info.meta.position.term;
    if info.meta.instance != Lineage::IMPORT_SOURCE {
        first_term = Term(jump_from(first_term.0));
    }
    let member = skiff_wal::backup::Restore {
        cluster: cluster.clone(),
        name: restore.name,
        address: restore.address,
        node: NodeId(random_u128()?),
        instance,
        term: first_term,
        // The log's random ID keeps the data of another log from being taken for its own.
        options: Options { segment_size: Options::SEGMENT_SIZE, fresh_log: LogId(random_u128()?) },
    };
    // Note which directories the restore will create, innermost first, to remove them on failure.
    let new_dirs: Vec<&Path> = data_dir.ancestors().take_while(|dir| !dir.exists()).collect();
    let disk = FileDisk::new(data_dir);
    let mut progress = |done| progress(done, info.size);
    // This checks that the directory is empty, and verifies the content's checksum before the
    // snapshot becomes visible. If it fails, it tries to remove its files, but no directory.
    skiff_wal::backup::restore_from(disk, &mut backup, &member, &mut progress).map_err(
        |error| {
            // `remove_dir` removes only empty directories, so this cannot delete data. A failure
            // does not end the cleanup, because the restore may have created only the outer ones.
            for dir in new_dirs {
                let _absent_or_not_empty = portable::remove_dir(dir);
            }
            match error {
                NotRestored::NotEmpty { path, found } => RestoreError::NotEmpty { path, found },
                NotRestored::Store(error) => error.into(),
                // The enum is non-exhaustive. It has no other variant at present.
                error => StoreError::Other(error.to_string()).into(),
            }
        },
    )?;
    let position = info.meta.position;
    let size = info.size;
    let index = position.index;
    let term = position.term;
    Ok(Restored { cluster, instance, backed_up: info.meta.instance, index, term, size })
}

/// Whether `name` may be given to a node or cluster. Stored names are never checked.
pub(crate) fn is_valid_name(name: &str) -> bool {
    !name.is_empty() && !name.contains(char::is_control)
}

/// Returns the address to store. The transport is unknown here, so any text may be an address,
/// except one with control characters or a malformed `IPV4:PORT`.
fn stored_address(address: &str) -> Result<String, RestoreError> {
    let invalid = |reason| Err(RestoreError::InvalidAddress { address: address.into(), reason });
    let has_numeric_host = address.rsplit_once(':').is_some_and(|(host, _)| {
        host.contains('.') && host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
    });
    match Address::listen(address) {
        // An address that can be listened on but not dialled, such as port 0, is stored as empty.
        Ok(_) => Ok(address.parse::<Address>().map(String::from).unwrap_or_default()),
        Err(error) if has_numeric_host => invalid(error.reason),
        Err(_) if address.contains(char::is_control) => {
            invalid("it must not contain control characters".to_owned())
        }
        Err(_) => Ok(address.to_owned()),
    }
}

/// Fails for a *stub*, which only records that a durable state machine has the state in its own files.
fn check_has_content(meta: &SnapshotMeta) -> Result<(), RestoreError> {
    if meta.is_stub() {
        let reason = "the file is a stub without content, from a node with snapshots on demand; \
                      take a backup of that node instead";
        return Err(RestoreError::OtherMachine { reason: reason.to_owned() });
    }
    Ok(())
}

/// Fails unless a state machine of the `known` format can read this snapshot.
pub(crate) fn check_machine_format(
    known: &MachineFormat,
    meta: &SnapshotMeta,
) -> Result<(), RestoreError> {
    let codec = &meta.codec;
    let version = meta.machine_version;
    check_has_content(meta)?;
    if *codec != known.codec {
        let reason = format!(
            "the backup is encoded as `{codec}`, but this state machine reads `{}`; use the \
             program that created the backup",
            known.codec
        );
        return Err(RestoreError::OtherMachine { reason });
    }
    if version > known.version {
        let reason = format!(
            "the backup has version {version}, but this state machine supports only versions \
             up to {}; use a newer program",
            known.version
        );
        return Err(RestoreError::OtherMachine { reason });
    }
    Ok(())
}

skiff_replica::core::debug_as_display!(RestoreError);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_any_transport_are_stored_and_unusable_ones_are_not() {
        for kept in ["", "a", "a:1", "[::1]:1", "unix:/run/a.sock", "wss://a/raft", "3:9"] {
            assert_eq!(stored_address(kept).unwrap(), kept);
        }
        assert_eq!(stored_address(" a:1\r").unwrap(), "a:1");
        for listen_only in ["0.0.0.0:7001", "[::]:7001", "127.0.0.1:0"] {
            assert_eq!(stored_address(listen_only).unwrap(), "");
        }
        for invalid in ["127.0.0.1:", "127.0.0.1:70001", "127.0.0.256:1", "a\nb"] {
            assert!(stored_address(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn new_names_are_checked() {
        let restore = |name: &str, cluster: Option<&str>| {
            let name = name.to_owned();
            let cluster = cluster.map(str::to_owned);
            Restore { name, address: String::new(), cluster }.validated()
        };
        assert!(restore("a", None).is_ok() && restore("a", Some("b")).is_ok());
        for name in ["", "a\r", "a\nb"] {
            for result in [restore(name, None), restore("a", Some(name))] {
                assert!(matches!(result, Err(RestoreError::InvalidName { .. })), "{name:?}");
            }
        }
    }
}
