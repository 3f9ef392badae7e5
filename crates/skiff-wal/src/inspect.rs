//! Read-only inspection of a data directory. It takes no lock, changes nothing, and works on a
//! directory that is corrupt or in use.

mod other_files;
mod read_only;
mod salvage;
mod survey;

use std::{io, path::PathBuf};

use skiff_storage::{Identity, InstanceId, Recovered, SnapshotMeta, StoreError};

pub(crate) use self::read_only::ReadOnlyDisk;
pub use self::survey::{Part, Survey, Torn};
use crate::{
    directory::{
        files::{self, Files, LogFile},
        successor,
    },
    disk::{Disk, files::FileDisk},
    format::{
        batch::{BatchHeader, HEADER},
        identity::{self, IdentityFile},
        location::{LogId, Place},
        record::Record,
        segment::{self, BadHeader, SegmentHeader},
        synced::Watermark,
    },
    recovery::{
        self, Recovery,
        last_batch::NONE_EXPENDABLE,
        tail_copy,
        walk::{self, End, Step, Walk},
    },
    snapshot,
};

/// Where a scan of the log begins.
#[derive(Clone, Copy, Debug)]
struct Start {
    /// The log's ID.
    log: LogId,
    /// The location of its first batch.
    place: Place,
}

/// A read-only view of a data directory.
#[derive(Debug)]
pub struct Inspection<D: Disk = FileDisk> {
    disk: ReadOnlyDisk<D>,
    identity: Result<Option<IdentityFile>, StoreError>,
    watermark: Option<Watermark>,
    files: Files,
    /// The error from a file that cannot be opened, which also prevents opening the log.
    open_error: Option<StoreError>,
}

/// The state that opening the log would recover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Examined {
    /// The summary of the log, including gaps that other members could repair.
    pub recovered: Recovered,
    /// The number of repair files in use.
    #[doc(alias = "repaired")]
    pub mended: usize,
    /// The number of obsolete or corrupt repair files. A start removes them once the log has no
    /// corrupt segment.
    pub left_over: usize,
}

/// An item found by [`Inspection::walk`], which reports them in write order.
#[derive(Debug)]
pub enum Finding<'a> {
    /// A valid batch.
    Batch {
        /// Its file.
        path: PathBuf,
        /// Its header.
        header: &'a BatchHeader,
        /// Its records, each with its byte offset in the file.
        records: &'a [(u64, Record<'a>)],
    },
    /// Synced data is corrupt, and valid batches follow it.
    #[doc(alias = "corruption")]
    Damage {
        /// The file.
        path: PathBuf,
        /// The byte offset of the corruption.
        offset: u64,
        /// A description of the corruption.
        reason: &'static str,
    },
    /// The log ends here.
    End {
        /// The file.
        path: PathBuf,
        /// The byte offset.
        offset: u64,
        /// If an incomplete batch starts here, its defect. The batch was being written during the
        /// inspection or a crash.
        torn: Option<&'static str>,
    },
}

/// An inspected segment file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentFile {
    /// Its file.
    pub path: PathBuf,
    /// The file's length in bytes.
    pub size: u64,
    /// Its header, or the reason why the header is unusable.
    pub header: Result<SegmentHeader, String>,
}

/// Inspects the directory at `dir`.
///
/// # Errors
///
/// If the directory cannot be listed. Corrupt files are not an error here.
pub fn inspect(dir: impl Into<PathBuf>) -> Result<Inspection, StoreError> {
    Inspection::of(FileDisk::new(dir))
}

impl<D: Disk> Inspection<D> {
    /// Inspects the directory on `disk`.
    ///
    /// # Errors
    ///
    /// If the directory cannot be listed. Corrupt files are not an error here.
    pub fn of(disk: D) -> Result<Self, StoreError> {
        let disk = ReadOnlyDisk::new(disk);
        // Read before the log, which a running node may extend in the meantime.
        let identity = identity::read_with_format(&disk);
        let stored = identity.as_ref().ok().and_then(Option::as_ref);
        // The format check reports it if one of these two files cannot be opened.
        let watermark =
            stored.and_then(|(stored, format)| Watermark::read(&disk, stored, *format).ok());
        let copy = tail_copy::read(&disk).unwrap_or_default();
        let copy = copy.filter(|copy| stored.is_none_or(|(stored, _)| stored.log == copy.log));
        let disk = disk.with_copy(copy);
        // A file that cannot be opened must not hide the others. The error is kept, because a start
        // would fail with it.
        let (files, open_error) = match Files::find(&disk) {
            Ok(files) => (files, None),
            Err(error) => (Files::find(&disk.lenient())?, Some(error)),
        };
        let identity = identity.map(|found| found.map(|(stored, _)| stored));
        Ok(Self { disk, identity, watermark, files, open_error })
    }

    /// The instance that has superseded the directory's, unless an operator has overridden it.
    #[must_use]
    pub fn superseded_by(&self) -> Option<InstanceId> {
        let successor = successor::read(&self.disk).ok()??;
        (!successor.is_overridden).then_some(successor.instance)
    }

    /// Returns the directory's owner; `None` if there is no `IDENTITY` file.
    ///
    /// # Errors
    ///
    /// If `IDENTITY` is unreadable or corrupt, or has a newer format.
    pub fn identity(&self) -> Result<Option<&Identity>, StoreError> {
        match &self.identity {
            Ok(stored) => Ok(stored.as_ref().map(|stored| &stored.identity)),
            Err(error) => Err(error.clone()),
        }
    }

    /// Returns the log's segment files, oldest first.
    #[must_use]
    pub fn segments(&self) -> Vec<SegmentFile> {
        let segment = |found: &LogFile| SegmentFile {
            path: self.disk.path(&found.name),
            size: found.size,
            header: found.header.map_err(|bad| match bad {
                BadHeader::Corrupt(reason) => reason.to_owned(),
                BadHeader::Newer(format) => {
                    format!("its format {format} needs a newer skiff")
                }
            }),
        };
        self.files.segments.values().map(segment).collect()
    }

    /// Verifies each snapshot in full and returns the results, oldest first.
    #[must_use]
    pub fn snapshots(&self) -> Vec<(PathBuf, Result<SnapshotMeta, StoreError>)> {
        let mut names = self.files.snapshots.clone();
        names.sort_unstable();
        let verify = |name: snapshot::Name| {
            (name, snapshot::examine(&self.disk, name).map(|info| info.meta))
        };
        let results = names.into_iter().map(verify);
        // A running node may have removed an old snapshot since the listing.
        let is_removed = |name: snapshot::Name| match self.disk.list() {
            Ok(names) => !names.contains(&name.file()),
            Err(_) => false,
        };
        results
            .filter(|(name, meta)| meta.is_ok() || !is_removed(*name))
            .map(|(name, meta)| (self.disk.path(&name.file()), meta))
            .collect()
    }

    /// Returns the paths of the snapshot files, oldest first, without reading them.
    #[must_use]
    pub fn snapshot_files(&self) -> Vec<PathBuf> {
        let mut names = self.files.snapshots.clone();
        names.sort_unstable();
        names.into_iter().map(|name| self.disk.path(&name.file())).collect()
    }

    /// Returns the names of the files that do not belong to Skiff.
    #[doc(alias = "foreign_files")]
    #[must_use]
    pub fn strangers(&self) -> &[String] {
        &self.files.foreign
    }

    /// Returns the state that opening the log would recover, treating any gap as an error.
    ///
    /// # Errors
    ///
    /// As [`Log::open`](crate::Log::open) with [`OnLostData::Refuse`](skiff_storage::OnLostData).
    pub fn verify(&self) -> Result<Recovered, StoreError> {
        let recovery = self.recover(true)?;
        Ok(recovery.map(|recovery| recovery.recovered).unwrap_or_default())
    }

    /// Returns the state that opening the log would recover, including gaps that other members
    /// could repair.
    ///
    /// # Errors
    ///
    /// As [`Log::open`](crate::Log::open) with [`OnLostData::Mend`](skiff_storage::OnLostData).
    pub fn examine(&self) -> Result<Recovered, StoreError> {
        self.check().map(|examined| examined.recovered)
    }

    /// Like [`examine`](Self::examine), and also counts the repair files.
    ///
    /// # Errors
    ///
    /// As [`examine`](Self::examine).
    pub fn check(&self) -> Result<Examined, StoreError> {
        let Some(recovery) = self.recover(false)? else { return Ok(Examined::default()) };
        let is_repair = |number: &&u64| self.files.repairs.contains_key(number);
        let mended = recovery.segments.keys().filter(is_repair).count();
        let left_over = self.files.repairs.len() - mended;
        Ok(Examined { recovered: recovery.recovered, mended, left_over })
    }

    /// Collects everything readable in the log, even if the log cannot be opened.
    #[must_use]
    pub fn survey(&self) -> Survey<D> {
        let disk = self.disk.lenient();
        let start = self.start().unwrap_or_default();
        let failure = self.replay().err().filter(|_| start.is_some());
        Survey::scan(&disk, &self.files, start, failure.as_ref())
    }

    /// Runs recovery without writing; `None` if the directory has no log yet.
    fn recover(&self, strictly: bool) -> Result<Option<Recovery>, StoreError> {
        let Some((stored, recovery)) = self.replay()? else { return Ok(None) };
        if strictly {
            recovery.check_no_gaps()?;
        }
        recovery::check_snapshot(&self.disk, stored, &recovery, &self.files)?;
        Ok(Some(recovery))
    }

    /// Recovers the log with the checks that opening makes on it, except those for gaps and for the
    /// snapshot. `None` if opening would create a new log.
    fn replay(&self) -> Result<Option<(&IdentityFile, Recovery)>, StoreError> {
        if let Some(error) = &self.open_error {
            return Err(error.clone());
        }
        self.files.check_format(&self.disk)?;
        let stored = match &self.identity {
            Err(error) => return Err(error.clone()),
            Ok(Some(stored)) => stored,
            Ok(None) if !self.files.was_used() => {
                return Ok(None);
            }
            Ok(None) => {
                let reason = "IDENTITY is missing, but log or snapshot files exist".to_owned();
                return Err(StoreError::Lost { path: self.disk.path(""), reason });
            }
        };
        // Opening would create an empty log, after it has finished a pending quarantine.
        if stored.identity.boot == 0 || stored.aside > 0 {
            return Ok(None);
        }
        let watermark = self.watermark.unwrap_or_else(|| Watermark::of(stored));
        let recovery =
            recovery::recover(&self.disk, stored, watermark, &self.files, NONE_EXPENDABLE)?;
        Ok(Some((stored, recovery)))
    }

    /// Calls `visit` for each item in the log, including batches that follow corruption.
    ///
    /// # Errors
    ///
    /// If a file cannot be read.
    pub fn walk(&self, mut visit: impl FnMut(Finding<'_>)) -> Result<(), StoreError> {
        let Some(Start { log, place }) = self.start()? else { return Ok(()) };
        let disk = self.disk.lenient();
        let mut walk = Walk::from(&disk, &self.files.segments, log, place);
        let mut newest = 0;
        loop {
            let end = match walk.step().map_err(|error| self.unreadable(error))? {
                Step::Batch(batch) => {
                    newest = batch.header.number;
                    self.visit_batch(&batch, &mut visit);
                    continue;
                }
                Step::End(end) => end,
            };
            let past_end = walk::scan_past_end(&disk, &self.files.segments, log, &end, newest)
                .map_err(|error| self.unreadable(error))?;
            let Some(later) = past_end.later else {
                visit(self.end(&end));
                return Ok(());
            };
            visit(Finding::Damage {
                path: self.path(end.place),
                offset: end.offset(),
                reason: end.reason.text(),
            });
            walk.resume(later.place);
        }
    }

    /// Returns the header of the newest valid batch, even in a corrupt log. Every header contains
    /// the term and vote.
    ///
    /// # Errors
    ///
    /// If a file cannot be read.
    pub fn newest_batch(&self) -> Result<Option<BatchHeader>, StoreError> {
        let mut newest: Option<BatchHeader> = None;
        self.walk(|finding| {
            if let Finding::Batch { header, .. } = finding {
                newest = Some(*header);
            }
        })?;
        Ok(newest)
    }

    /// Returns the log's ID and the location of its first batch.
    fn start(&self) -> Result<Option<Start>, StoreError> {
        let logs = || {
            let headers = self.files.segments.values().filter_map(|found| found.header.ok());
            headers.map(|header| header.log)
        };
        let stored = self.identity.as_ref().ok().and_then(Option::as_ref).map(|stored| stored.log);
        // If IDENTITY belongs to another log, uses the ID in the segment headers instead.
        let stored =
            stored.filter(|stored| logs().next().is_none() || logs().any(|log| log == *stored));
        let log = stored.or_else(|| logs().next());
        let (Some(log), Some(oldest)) = (log, self.files.segments.keys().next()) else {
            return Ok(None);
        };
        let first = match recovery::first_segment(&self.disk.lenient(), log, &self.files) {
            Ok(first) => first,
            Err(error @ StoreError::Io { .. }) => return Err(error),
            // No intact batch names the first segment, so everything that remains is shown.
            Err(_) => *oldest,
        };
        Ok(Some(Start { log, place: files::first_batch(&self.files.segments, first) }))
    }

    fn visit_batch(&self, batch: &walk::Batch<'_>, visit: &mut impl FnMut(Finding<'_>)) {
        let start = batch.header.place.offset + HEADER as u64;
        let records: Vec<_> =
            batch.records.iter().map(|(at, record)| (start + u64::from(*at), *record)).collect();
        let path = self.path(batch.header.place);
        visit(Finding::Batch { path, header: &batch.header, records: &records });
    }

    fn end(&self, end: &End) -> Finding<'static> {
        let torn = end.header.map(|_| end.reason.text());
        Finding::End { path: self.path(end.place), offset: end.offset(), torn }
    }

    fn path(&self, place: Place) -> PathBuf {
        self.disk.path(&segment::name(place.segment))
    }

    fn unreadable(&self, error: io::Error) -> StoreError {
        StoreError::io("read", self.disk.path(""), error)
    }
}
