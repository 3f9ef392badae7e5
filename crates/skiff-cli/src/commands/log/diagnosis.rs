//! Predicts what a node would do if started on a data directory.
//!
//! An operator with a corrupt directory needs to know whether starting the node is safe, and cannot
//! find out by trying: a start truncates a torn tail and may quarantine files. `Diagnosis` reads
//! the directory without locking or changing it, and answers two separate questions:
//!
//! - `check`: is the data intact? This decides the exit code.
//! - `start`: what would the node do? This decides the advice. It repeats the decisions of the
//!   library's startup, so the two must be changed together.
//!
//! The answers are independent. For example, a log with a gap fails `check`. If the membership has
//! other voters, `start` predicts `Repair`, and the advice is to start the node. For a sole voter
//! it predicts `Refuse`, because no member can supply the entries. The directory of a removed node
//! passes `check`, but that node refuses to start.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::SystemTime,
};

use skiff::{
    core::{Membership, NodeId},
    recover::RecoverError,
    storage::{Gap, Standing, StoreError},
};
use skiff_wal::{
    backup::is_recovery_interrupted,
    disk::files::FileDisk,
    inspect::{Examined, Inspection, inspect},
};

use super::{
    describe,
    files::{self, Effect, Findings, Problem, Verified},
};
use crate::{error::Failure, group_copy::group_dir, output::quoted, platform};

/// Limit on rescans of a directory in use while waiting for two scans to agree.
const MAX_RESCANS: usize = 8;
pub(super) const PARTIAL_GROUP: &str =
    "the group's log may lack acknowledged writes; once the host runs, other members can repair it";

/// The state of a data directory that determines how a node starts.
pub(super) struct Diagnosis {
    pub(super) dir: PathBuf,
    /// The directory as the user named it, with `--group` for the copy of a group.
    pub(super) label: String,
    /// The label as the arguments of a suggested command, quoted for a shell.
    pub(super) arguments: String,
    /// If the directory is a group's copy: the host's directory, and the group.
    pub(super) host: Option<(PathBuf, u64)>,
    pub(super) inspection: Inspection,
    /// ID of the process that holds the directory's lock.
    pub(super) holder: Option<u32>,
    pub(super) examined: Result<Examined, StoreError>,
    pub(super) snapshots: Vec<Verified>,
    /// Empty until [`check_other_files`](Self::check_other_files) is called.
    pub(super) other_files: Findings,
}

/// What the node would do at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Startup {
    /// Create a new node.
    New,
    /// Start normally.
    Resume,
    /// Fetch the corrupt entries from other members, then start normally.
    Repair,
    /// Wait until the cluster no longer needs this node's data, then rejoin as a new node.
    Rejoin { reason: String },
    /// Refuse to start.
    Refuse { reason: String, advice: String },
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Voter {
    pub(super) name: String,
    pub(super) address: String,
}

impl Diagnosis {
    pub(super) fn of(dir: &Path) -> Result<Self, Failure> {
        let holder = platform::lock_holder(dir);
        let (mut inspection, mut examined) = examine(dir)?;
        // A concurrent write can look like corruption, but then the next scan differs.
        for _ in 0..if holder.is_some() { MAX_RESCANS } else { 0 } {
            if examined.as_ref().is_ok_and(|found| found.recovered.holes.is_empty()) {
                break;
            }
            let before = format!("{examined:?}");
            (inspection, examined) = examine(dir)?;
            if format!("{examined:?}") == before {
                break;
            }
        }
        let snapshots = inspection.snapshots();
        Ok(Self {
            dir: dir.to_owned(),
            label: dir.display().to_string(),
            arguments: quoted(dir),
            host: None,
            inspection,
            holder,
            examined,
            snapshots,
            other_files: Findings::default(),
        })
    }

    /// Checks what a start needs besides the log and the newest snapshot. That reads the whole
    /// state machine. `began` is a time before the log was read.
    pub(super) fn check_other_files(&mut self, began: SystemTime) {
        if is_recovery_interrupted(&FileDisk::new(&self.dir)) {
            let reason = RecoverError::Interrupted(self.dir.clone()).to_string();
            let problem = Problem { reason, is_corruption: false, effect: Effect::Refuses };
            self.other_files.problem = Some(problem);
            return;
        }
        let (Ok(Some(identity)), Ok(examined)) = (self.inspection.identity(), &self.examined)
        else {
            return;
        };
        // Only a member starts from these files, and they can be checked only against a usable
        // snapshot.
        if identity.standing != Standing::Member || self.check_snapshot().is_err() {
            return;
        }
        // Messages must name a group's own files, and not their temporary copies.
        let group_dir = self.host.as_ref().map(|(host, group)| group_dir(host, *group));
        let original = group_dir.as_ref().and_then(|dir| inspect(dir).ok());
        let member = files::Member {
            dir: group_dir.as_ref().unwrap_or(&self.dir),
            inspection: original.as_ref().unwrap_or(&self.inspection),
            snapshots: &self.snapshots,
            log: &examined.recovered,
            node: Some(identity.node),
            is_in_use: self.holder.is_some(),
            began,
        };
        self.other_files = member.check();
    }

    pub(super) fn gaps(&self) -> &[Gap] {
        self.examined.as_ref().map_or(&[], |found| &found.recovered.holes)
    }

    /// Whether no node has ever run on this directory.
    pub(super) fn is_new(&self) -> bool {
        // An unreadable identity may belong to a node that has run.
        let is_unused = match self.inspection.identity() {
            Ok(identity) => identity.is_none_or(|identity| identity.boot == 0),
            Err(_) => false,
        };
        is_unused && self.examined.is_ok()
    }

    /// Fails if required data is unusable. The exit code tells corruption from other errors.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let gaps = self.gaps();
        if let Err(error) = &self.examined {
            return Err(Failure::store(error.clone()));
        }
        if let Some(first) = gaps.first() {
            let dir = &self.label;
            let more = match gaps.len() {
                1 => String::new(),
                all => format!(" (and {} more gaps)", all - 1),
            };
            let damaged = describe::entries(first.first, first.last.index);
            let advice = self.advice();
            return Err(Failure::corrupt(format!("{dir} is corrupt, {damaged}{more}: {advice}")));
        }
        let identity = self.inspection.identity().ok().flatten();
        // A group's copy ends before its first gap, so the copy's log looks intact. Only its
        // standing shows the loss.
        if self.host.is_some() && identity.is_some_and(|it| it.standing == Standing::Lost) {
            return Err(Failure::corrupt(PARTIAL_GROUP));
        }
        self.check_snapshot().map_err(Failure::store)?;
        match &self.other_files.problem {
            Some(problem) => Err(problem.failure()),
            None => Ok(()),
        }
    }

    /// Checks that the newest snapshot is intact and that the log continues from it.
    fn check_snapshot(&self) -> Result<(), StoreError> {
        let (Ok(Some(identity)), Ok(examined)) = (self.inspection.identity(), &self.examined)
        else {
            return Ok(());
        };
        let is_member = identity.standing == Standing::Member;
        let base = examined.recovered.base;
        files::check_newest_snapshot(Path::new(&self.label), &self.snapshots, is_member, base)
    }

    /// The other voters in the latest membership that this directory contains.
    pub(super) fn other_voters(&self) -> Vec<Voter> {
        let logged =
            self.examined.as_ref().ok().and_then(|found| {
                found.recovered.memberships.last().map(|(_, membership)| membership)
            });
        let snapshot = self.snapshots.last().and_then(|(_, meta)| meta.as_ref().ok());
        // Compaction may have removed every membership entry from the log.
        let membership = logged.or_else(|| snapshot.map(|meta| &meta.membership));
        let Some(membership) = membership else { return Vec::new() };
        let me = match self.inspection.identity() {
            Ok(Some(identity)) => identity.node,
            // The identity is unreadable, but a sole voter must be this node.
            _ if membership.voters.len() == 1 => return Vec::new(),
            _ => NodeId::default(),
        };
        let others = membership.voters.iter().filter(|voter| **voter != me);
        let mut others: Vec<Voter> = others.map(|voter| voter_info(membership, *voter)).collect();
        others.sort_unstable();
        others
    }

    /// Predicts the startup, making the checks in the same order as a node does.
    pub(super) fn start(&self) -> Startup {
        let refuse = |reason: String, advice: String| Startup::Refuse { reason, advice };
        if let Some(pid) = self.holder {
            let advice = if self.check().is_ok() {
                format!("do nothing: process {pid} is using this directory, which is intact")
            } else {
                format!(
                    "take a backup first, since process {pid} may hold the only intact copy in \
                     memory; then stop process {pid} and check again: repairs happen only at \
                     startup"
                )
            };
            return refuse(format!("the directory is in use by process {pid}"), advice);
        }
        if let Some(path) = self.unwritable_path() {
            let path = path.display();
            let advice = format!(
                "make {path} writable by the node's user (a file must be a regular file), then \
                 start the node"
            );
            return refuse(format!("{path} is not writable"), advice);
        }
        let checked = self.examined.as_ref().map(drop).map_err(Clone::clone);
        if let Err(error) = checked.and_then(|()| self.check_snapshot()) {
            // Rejoining needs other voters to supply the state. An error other than corruption,
            // such as a failed read, is no reason to abandon the data.
            if error.is_damage() && !self.other_voters().is_empty() {
                return Startup::Rejoin { reason: error.to_string() };
            }
            return refuse(error.to_string(), self.remedy(&error));
        }
        let identity = self.inspection.identity().ok().flatten();
        if self.is_new() {
            return Startup::New;
        }
        let name = identity.as_ref().map(|identity| identity.name.as_str()).unwrap_or_default();
        if let Some(successor) = self.inspection.superseded_by() {
            let reason =
                format!("node `{name}` is superseded by instance {successor}, and serves nothing");
            let advice = if self.host.is_some() {
                "`force_delete` the group, start it with `forbid_bootstrap()`, and add this host"
            } else {
                "start the node on a new directory; to keep its instance instead, run \
                 `skiff recover --clear-superseded-mark`"
            };
            return refuse(reason, advice.to_owned());
        }
        match identity.as_ref().map(|identity| identity.standing) {
            Some(Standing::Removed) => {
                let reason = format!("node `{name}` was removed from its cluster");
                let advice =
                    "start the node with --rejoin, which quarantines its data and joins again";
                return refuse(reason, advice.to_owned());
            }
            Some(Standing::Differs) => {
                let reason = format!("the state of node `{name}` diverged from the other members");
                let advice =
                    "start the node with --rejoin, which quarantines its data and fetches a copy";
                return refuse(reason, advice.to_owned());
            }
            Some(Standing::Lost) => {
                let reason = match self.host {
                    Some(_) => "the replica is stale, or the journal has lost some of its data",
                    None => "another member reported this directory as stale",
                };
                return Startup::Rejoin { reason: reason.to_owned() };
            }
            Some(Standing::Fresh | Standing::Member) | None => {}
        }
        if let Some(Problem { reason, effect, .. }) = &self.other_files.problem {
            match effect {
                Effect::FetchesState if !self.other_voters().is_empty() => return Startup::Repair,
                Effect::FetchesState | Effect::Refuses => {
                    let advice = "correct that, then check again; delete nothing".to_owned();
                    return refuse(reason.clone(), advice);
                }
                Effect::None => {}
            }
        }
        match self.gaps().first() {
            None => Startup::Resume,
            Some(_) if !self.other_voters().is_empty() => Startup::Repair,
            Some(gap) => refuse(
                "this node is the only voter of its cluster, so the corrupt entries cannot be \
                 fetched"
                    .to_owned(),
                format!(
                    "restore {} as it was when the node last ran; {}",
                    gap.path.display(),
                    self.salvage_advice()
                ),
            ),
        }
    }

    /// The recommended action for the operator.
    pub(super) fn advice(&self) -> String {
        let group = self.host.as_ref().map(|(_, group)| format!(" --group {group}"));
        let no_quorum = format!(
            "If a majority is permanently lost, run `skiff recover DIR{}` on the most complete \
             remaining directory",
            group.unwrap_or_default()
        );
        match self.start() {
            Startup::Refuse { advice, .. } => advice,
            Startup::New => {
                "start the node if it is new. If it was a member before, this is the wrong \
                 directory or its data is lost: restore the data before starting it"
                    .to_owned()
            }
            Startup::Repair => format!(
                "start the node with {} running: it fetches {}, and neither \
                 votes nor acknowledges writes until then; delete nothing. {no_quorum}",
                names(&self.other_voters()),
                if self.gaps().is_empty() { "the state" } else { "the corrupt entries" }
            ),
            Startup::Rejoin { .. } => format!(
                "start the node with {} running: once a majority has everything this node had, it \
                 quarantines its files in the same directory and rejoins as a new node; delete \
                 nothing. {no_quorum}{}",
                names(&self.other_voters()),
                self.stale_mark_advice()
            ),
            Startup::Resume => "start the node; no repair is needed".to_owned(),
        }
    }

    /// A sentence on how to clear the stale mark, if the directory has it.
    fn stale_mark_advice(&self) -> String {
        match self.inspection.identity() {
            Ok(Some(identity)) if identity.standing == Standing::Lost && self.host.is_none() => {
                format!(
                    ". If the directory is certainly not an old copy, `skiff recover {} \
                 --clear-lost-mark` clears the mark; on an old copy that can lose acknowledged \
                 writes",
                    self.arguments
                )
            }
            _ => String::new(),
        }
    }

    /// The remaining options if no intact copy exists.
    fn salvage_advice(&self) -> String {
        let dir = &self.arguments;
        format!(
            "`skiff log export {dir}` prints the readable entries, and `skiff recover {dir} \
             --dry-run` shows whether a new cluster can be created from them"
        )
    }

    /// The remedy for an error that prevents the log from opening.
    fn remedy(&self, error: &StoreError) -> String {
        const FROM_LATEST_COPY: &str = "as it was when the node last ran, and keep the node stopped \
                                        until then (an older copy lacks acknowledged writes)";
        let dir = &self.label;
        let export = self.salvage_advice();
        match error {
            StoreError::NewerFormat { .. } => {
                "the directory is intact; start the node with the version of skiff that wrote it, \
                 or a newer one"
                    .to_owned()
            }
            StoreError::Io { path, .. } => format!(
                "make {} readable, or restore it {FROM_LATEST_COPY}; {export}",
                path.display()
            ),
            StoreError::Corrupt { path, .. } if is_named(path, "snapshot-") => {
                format!("restore {} from any copy of it: snapshots are immutable", path.display())
            }
            StoreError::Corrupt { path, .. } => {
                format!("restore {} {FROM_LATEST_COPY}; {export}", path.display())
            }
            StoreError::Lost { .. } => {
                format!("restore the missing data in {dir} {FROM_LATEST_COPY}; {export}")
            }
            _ => format!("fix the reported error, then check again; {export}"),
        }
    }

    /// A path that the node must write at startup but cannot.
    fn unwritable_path(&self) -> Option<PathBuf> {
        let segments = self.inspection.segments().into_iter().map(|segment| segment.path);
        // The node creates these files if they are missing.
        let own = ["LOCK", "IDENTITY.tmp", "SYNCED"].map(|name| self.dir.join(name));
        let not_a_file = own.iter().find(|path| path.is_dir()).cloned();
        let mut all = std::iter::once(self.dir.clone()).chain(own).chain(segments);
        not_a_file.or_else(|| all.find(|path| platform::is_write_denied(path)))
    }
}

fn inspect_dir(dir: &Path) -> Result<Inspection, Failure> {
    const HINT: &str = "use the path given to `skiff serve --data-dir`";
    let name = dir.display();
    match fs::metadata(dir) {
        Ok(metadata) if metadata.is_dir() => Ok(inspect(dir).map_err(anyhow::Error::from)?),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Failure::failed(format!(
            "cannot access {name}: {error}; {HINT}, and run as its owner"
        ))),
        _ => Err(Failure::failed(format!("{name} is not a directory; {HINT}"))),
    }
}

/// Reads the log. The outer error means that the directory is inaccessible, and the inner one that
/// its log would not open.
fn examine(dir: &Path) -> Result<(Inspection, Result<Examined, StoreError>), Failure> {
    let inspection = inspect_dir(dir)?;
    let examined = inspection.check();
    Ok((inspection, examined))
}

fn voter_info(membership: &Membership, voter: NodeId) -> Voter {
    let known = membership.nodes.get(&voter).cloned().unwrap_or_default();
    let name = if known.name.is_empty() { voter.to_string() } else { known.name };
    Voter { name, address: known.address }
}

/// "`b` at 127.0.0.1:7002 and `c` at 127.0.0.1:7003".
pub(super) fn names(others: &[Voter]) -> String {
    let name = |voter: &Voter| format!("`{}` at {}", voter.name, voter.address);
    let all: Vec<String> = others.iter().map(name).collect();
    match all.split_last() {
        Some((last, before)) if !before.is_empty() => format!("{} and {last}", before.join(", ")),
        Some((last, _)) => last.clone(),
        None => "the other members".to_owned(),
    }
}

fn is_named(path: &Path, prefix: &str) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix))
}
