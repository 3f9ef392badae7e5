//! Reads the usable data of a directory, corrupt or not, without changing it.
//!
//! After a cluster has lost its quorum for good, a recovery starts from one remaining node, the
//! *survivor*. Its usable data is its newest intact snapshot and the entries that continue it.
//!
//! The entries come from a *survey*, which reads on where opening the log would fail. It reports
//! entries and missing ranges in index order. That includes entries *salvaged* from a corrupt batch
//! (the unit of writing): their own checksums are valid, but the rest of that batch is unknown.

use std::fmt;

use skiff_core::{Entry, Index, Position};
use skiff_storage::{Gap, Identity, SnapshotSource, StoreError};

use super::Backup;
use crate::{
    directory::files::{Files, MACHINE_PREFIX},
    disk::{Disk, files::FileDisk},
    inspect::{Inspection, Part, Survey},
};

/// The newest intact snapshot of a directory, and the readable log that continues it.
pub struct Survivor<D: Disk = FileDisk> {
    identity: Option<Identity>,
    snapshot: Backup<D>,
    survey: Survey<D>,
    /// The [problems](problem) of `IDENTITY` and of the snapshots that were skipped.
    corruption: Vec<String>,
    /// Why a node could not open the log.
    log_error: Option<String>,
    /// The end of the newest snapshot, intact or not.
    newest: Index,
    has_machine_files: bool,
}

impl<D: Disk> fmt::Debug for Survivor<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Survivor").field("identity", &self.identity).finish_non_exhaustive()
    }
}

impl<D: Disk> Survivor<D> {
    /// Reads the directory. `None` if it never held a member's data.
    ///
    /// # Errors
    ///
    /// If it cannot be read, has a newer format, or has no intact snapshot.
    pub fn read(disk: &D) -> Result<Option<Self>, StoreError> {
        let mut files = Files::find(disk)?;
        files.check_format(disk)?;
        let inspection = Inspection::of(disk.clone())?;
        let mut corruption = Vec::<StoreError>::new();
        let identity = tolerate(inspection.identity(), &mut corruption)?.flatten().cloned();
        let instance = identity.as_ref().and_then(|identity| identity.instance);
        if instance.is_none() && files.snapshots.is_empty() {
            return Ok(None);
        }
        let names = disk.list().map_err(|error| StoreError::io("list", disk.path(""), error))?;
        let has_machine_files = names.iter().any(|name| name.starts_with(MACHINE_PREFIX));
        let log_error = inspection.examine().err().as_ref().map(problem);
        files.snapshots.sort_unstable();
        let newest = files.snapshots.last().map_or(Index::ZERO, |name| name.position().index);
        // An older snapshot serves if the newer ones are corrupt or belong to another instance.
        for name in files.snapshots.iter().rev() {
            let verified = Backup::of(disk.clone(), &name.file())
                .and_then(|file| file.verify().map(|()| file));
            if let Some(snapshot) = tolerate(verified, &mut corruption)?
                && instance.is_none_or(|instance| instance.may_be(snapshot.info().meta.instance))
            {
                return Ok(Some(Self {
                    identity,
                    snapshot,
                    survey: inspection.survey(),
                    log_error,
                    newest,
                    has_machine_files,
                    corruption: corruption.iter().map(problem).collect(),
                }));
            }
        }
        let mut reasons: Vec<_> = corruption.iter().map(ToString::to_string).collect();
        reasons.push("it has no intact snapshot".to_owned());
        Err(StoreError::Lost { path: disk.path(""), reason: reasons.join("; ") })
    }

    /// The directory's owner, if `IDENTITY` is readable.
    pub const fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// Whether the directory has files of the state machine.
    pub const fn has_machine_files(&self) -> bool {
        self.has_machine_files
    }

    /// The verified snapshot.
    pub fn snapshot(&self) -> &dyn SnapshotSource {
        &self.snapshot
    }

    /// Uses a later state of the same node in place of the directory's snapshot.
    #[must_use]
    pub fn with_snapshot(self, snapshot: Backup<D>) -> Self {
        Self { snapshot, ..self }
    }

    /// The last entry that the log is known to have held.
    pub const fn log_end(&self) -> Position {
        self.survey.last()
    }

    /// Visits the entries after the snapshot, in order, up to the first gap. Returns a description
    /// of each corruption that may have cost data.
    ///
    /// # Errors
    ///
    /// The first error of `visit`.
    pub fn entries<E>(
        &self,
        mut visit: impl FnMut(Entry) -> Result<(), E>,
    ) -> Result<Vec<String>, E> {
        let start = self.snapshot.info().meta.position;
        let mut last = start;
        let mut corruption = Vec::new();
        let mut result = Ok(());
        let base = self.survey.base();
        // `last` is the end of the usable data so far. Once `ended` is set, all further parts are
        // ignored, because entries cannot be applied across a gap.
        let mut ended = base.index > last.index;
        if ended {
            corruption
                .push(format!("the snapshot ends at {last}, but the log begins after {base}"));
        }
        self.survey.parts_described(problem, |part| match part {
            _ if ended || result.is_err() => {}
            // A gap that the snapshot covers costs nothing.
            Part::Missing { last: Some(missing), .. } if missing <= last.index => {}
            Part::Missing { first, reason, .. } => {
                // The survey's reason for a lost end includes the advice.
                let is_lost_end = first > self.survey.last().index;
                let log_error = self.log_error.clone().filter(|_| is_lost_end);
                corruption.push(log_error.unwrap_or(reason));
                ended = true;
            }
            // The snapshot covers these entries. One with the snapshot's index but another term
            // falls through to the last arm.
            Part::Entry { entry, .. } if entry.index < last.index => {}
            Part::Entry { entry, .. } if entry.position() == last => {}
            // A salvaged entry of another term may have followed a truncation in the corrupt batch,
            // so it may not continue the entries so far. That is no risk within one term, or
            // directly after the snapshot, whose entries are committed.
            Part::Entry { entry, .. }
                if entry.term != last.term
                    && last != start
                    && self.follows_corruption(entry.index) =>
            {
                corruption.push(format!(
                    "the log is corrupt after entry {last}, where the leader changed"
                ));
                ended = true;
            }
            Part::Entry { entry, .. }
                if entry.index == last.index.next() && entry.term >= last.term =>
            {
                last = entry.position();
                result = visit(entry);
            }
            // This entry conflicts with the snapshot: it has the snapshot's index with another
            // term, or the next index with a lower term. The survey has already applied the log's
            // truncations, so this is a log that the snapshot replaced, as after a crash during its
            // installation. Its entries from here on were never committed, so dropping them costs
            // nothing. That needs a *certain* entry, after which no write is missing: a lost write
            // could have replaced it with entries that do continue the snapshot.
            Part::Entry { entry, is_certain } => {
                if !is_certain {
                    corruption.push(format!("entry {} does not follow {last}", entry.position()));
                }
                ended = true;
            }
        });
        // The entries may show no defect although the log cannot be opened, and that must be
        // reported too. A report from above already says where the usable data ends, and is often
        // this same error: the survey gives it as the reason for a last missing range.
        if corruption.is_empty() {
            corruption.extend(self.log_error.clone());
        }
        // A newer snapshot that had to be skipped costs nothing if the entries reach its index. The
        // list may also have the problem of `IDENTITY`, which does not depend on this test: it
        // keeps the log from opening, so something has been reported above.
        if last.index < self.newest {
            corruption.extend_from_slice(&self.corruption);
        }
        result.map(|()| corruption)
    }

    /// Whether the entry was salvaged from a corrupt part of the log.
    fn follows_corruption(&self, index: Index) -> bool {
        index > self.survey.last().index || self.gap_at(index).is_some()
    }

    fn gap_at(&self, index: Index) -> Option<&Gap> {
        self.survey.holes().iter().find(|gap| (gap.first..=gap.last.index).contains(&index))
    }
}

/// Describes corrupt or lost data without the store's advice, which is meant for a node that
/// starts, and not for a recovery.
fn problem(error: &StoreError) -> String {
    match error {
        StoreError::Corrupt { path, offset, index, reason } => {
            let index = index.map(|index| format!(" (log index {index})")).unwrap_or_default();
            format!("{} is corrupt at byte {offset}{index}: {reason}", path.display())
        }
        StoreError::Lost { path, reason } => format!("{} has lost data: {reason}", path.display()),
        other => other.to_string(),
    }
}

/// Records a corruption error and returns `None`. Propagates any other error.
fn tolerate<T>(
    result: Result<T, StoreError>,
    corruption: &mut Vec<StoreError>,
) -> Result<Option<T>, StoreError> {
    match result {
        Err(error) if error.is_damage() => {
            corruption.push(error);
            Ok(None)
        }
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_the_error_without_its_advice() {
        let corrupt = |index| StoreError::Corrupt {
            path: "a; b".into(),
            offset: 512,
            index,
            reason: "c; d".to_owned(),
        };
        let lost = StoreError::Lost { path: "a; b".into(), reason: "c; d".to_owned() };
        for error in [corrupt(None), corrupt(Some(Index(7))), lost] {
            let problem = problem(&error);
            assert!(problem.ends_with("c; d"), "{problem}");
            assert!(error.to_string().starts_with(&format!("{problem}; ")), "{error}");
        }
        assert_eq!(problem(&StoreError::Other("a; b".to_owned())), "a; b");
    }
}
