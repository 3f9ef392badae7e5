//! Snapshot files. Each is named after its log position and installed atomically.
//!
//! A snapshot can be the only record of compacted entries, so its name must never stand for an
//! incomplete file. A snapshot is therefore streamed into a temporary file, gets its header once
//! its size and checksum are known, is synced, and is only then renamed. For example, a crash
//! halfway through a large snapshot leaves the older snapshots and a `.tmp` file, which the next
//! start removes.

pub(crate) mod content;
pub(crate) mod header;
mod name;
mod retention;

use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use skiff_core::{Index, Position};
use skiff_storage::{
    SnapshotInfo, SnapshotMeta, SnapshotSink, SnapshotSource, SnapshotStore, StoreError, measure,
};

pub(crate) use self::name::Name;
use self::{
    content::Content,
    header::{Header, HeaderError},
    name::names,
    retention::{ReadGuard, Retention},
};
use crate::{
    directory::{Directory, files::Files},
    disk::{self, Disk, DiskFile, exhaustion_error},
    format::identity::UNFINISHED,
    platform,
};

/// Chunk size for verification reads.
const CHUNK: usize = 256 << 10;

/// The snapshot store of a data directory.
#[derive(Clone, Debug)]
pub struct Snapshots<D: Disk> {
    directory: Arc<Directory<D>>,
    /// The snapshots being written.
    writing: Arc<Mutex<BTreeSet<Name>>>,
    retention: Retention,
}

impl<D: Disk> Snapshots<D> {
    pub(crate) fn new(directory: Arc<Directory<D>>) -> Self {
        Self { directory, writing: Arc::default(), retention: Retention::default() }
    }
}

impl<D: Disk> SnapshotStore for Snapshots<D> {
    fn create(&self, meta: &SnapshotMeta) -> Result<Box<dyn SnapshotSink>, StoreError> {
        Ok(Box::new(self.begin(meta)?))
    }

    fn open(&self, position: Position) -> Result<Box<dyn SnapshotSource>, StoreError> {
        let name = Name::of(position);
        let guard = self.retention.protect(name);
        let source = Source::open(self.directory.disk(), name);
        let source = source.map_err(|error| self.directory.watch().explain(error))?;
        Ok(Box::new(Source { _guard: Some(guard), ..source }))
    }

    fn remove_initial(&self) -> Result<(), StoreError> {
        self.directory.check()?;
        let disk = self.directory.disk();
        let initial = names(disk)?.into_iter().filter(|name| name.index == Index(1));
        initial.map(Name::file).try_for_each(|file| {
            disk.remove(&file).map_err(|error| StoreError::io("remove", disk.path(&file), error))
        })
    }

    fn positions(&self) -> Result<Vec<Position>, StoreError> {
        Ok(names(self.directory.disk())?.into_iter().map(Name::position).collect())
    }
}

impl<D: Disk> Snapshots<D> {
    /// Begins to write a snapshot.
    pub(crate) fn begin(&self, meta: &SnapshotMeta) -> Result<Sink<D>, StoreError> {
        self.directory.check()?;
        let name = Name::of(meta.position);
        // Two writers of one position would share a temporary file.
        if !lock(&self.writing).insert(name) {
            return Err(StoreError::Busy(name.file()));
        }
        // The sink exists before its file, so that dropping it releases the name if the creation
        // fails.
        let mut sink = Sink {
            directory: Arc::clone(&self.directory),
            writing: Arc::clone(&self.writing),
            retention: self.retention.clone(),
            name,
            meta: meta.clone(),
            content: None,
            is_published: false,
        };
        let created = sink.disk().create(&sink.unfinished());
        let file = created.map_err(|error| match error.kind() {
            // This must not stop the node, whose state machine may now be the only copy.
            io::ErrorKind::NotFound => {
                let path = sink.disk().path("");
                self.directory.watch().probe().err().unwrap_or_else(|| StoreError::Detached {
                    path,
                    reason: "it does not exist".to_owned(),
                })
            }
            _ => sink.failed("write", error),
        })?;
        // The header is written last. Its length does not depend on the size or the checksum.
        let head = header::encode(meta, None, 0, 0).len() as u64;
        sink.content = Some(Content::new(file, head));
        Ok(sink)
    }
}

fn lock(writing: &Mutex<BTreeSet<Name>>) -> MutexGuard<'_, BTreeSet<Name>> {
    writing.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A snapshot being written to a temporary file.
pub(crate) struct Sink<D: Disk> {
    directory: Arc<Directory<D>>,
    writing: Arc<Mutex<BTreeSet<Name>>>,
    retention: Retention,
    name: Name,
    meta: SnapshotMeta,
    /// `None` until the file is created.
    content: Option<Content<D::File>>,
    is_published: bool,
}

impl<D: Disk> Sink<D> {
    fn disk(&self) -> &D {
        self.directory.disk()
    }

    fn unfinished(&self) -> String {
        format!("{}{UNFINISHED}", self.name.file())
    }

    /// Converts a write error. A resource shortage loses nothing; after any other error the state
    /// on disk is unknown.
    fn failed(&self, action: &'static str, error: io::Error) -> StoreError {
        let file = self.unfinished();
        exhaustion_error(&error, self.disk().path(&file)).unwrap_or_else(|| {
            self.directory.failed(StoreError::io(action, self.disk().path(&file), error))
        })
    }

    /// Returns the size and checksum of the content.
    fn size_and_crc(&self) -> (u64, u32) {
        self.content.as_ref().map_or((0, 0), Content::size_and_crc)
    }

    /// Makes the whole snapshot durable under its temporary name, so that a power cut after the
    /// rename cannot leave an incomplete snapshot. Fails if the content differs from the `expected`
    /// size and checksum.
    pub(crate) fn complete(&self, expected: Option<(u64, u32)>) -> Result<(), StoreError> {
        self.directory.check()?;
        let found = self.size_and_crc();
        if let Some(expected) = expected.filter(|expected| *expected != found) {
            return Err(StoreError::not_as_expected(self.meta.position, found, expected));
        }
        let head = header::encode(&self.meta, None, found.0, found.1);
        let done = self.content.as_ref().map_or(Ok(()), |content| content.complete(&head));
        done.map_err(|(action, error)| self.failed(action, error))
    }

    /// Durably renames the snapshot to its final name.
    pub(crate) fn publish(&mut self) -> Result<(), StoreError> {
        let file = self.name.file();
        let unfinished = self.unfinished();
        // If the rename replaces a snapshot, the log may depend on that name, so a failure must not
        // remove it.
        let existed = names(self.disk())?.contains(&self.name);
        let disk = self.directory.disk();
        let renamed = disk.rename(&unfinished, &file);
        // Windows reports a held target only as a denied access.
        if renamed.is_err() && disk.is_held_open(&file) {
            return Err(StoreError::HeldOpen { path: disk.path(&file) });
        }
        if let Err(error) = &renamed
            && let Some(shortage) = exhaustion_error(error, disk.path(&file))
        {
            return Err(shortage);
        }
        renamed.and_then(|()| disk.sync_dir()).map_err(|error| {
            // Nothing was renamed, so the node can try again. It must not stop: the files that were
            // deleted may include its only other snapshot.
            if error.kind() == io::ErrorKind::NotFound {
                let reason = format!("{unfinished} was deleted while it was being written");
                return StoreError::Detached { path: disk.path(""), reason };
            }
            // The new name may be visible yet never become durable. Remove it, so that the next
            // process does not rely on it.
            if !existed {
                let _ = disk.remove(&file);
            }
            // A group opens its directory for each sync. Without a descriptor, no sync has failed.
            if platform::is_too_many_files(&error) {
                return StoreError::TooManyFiles { path: disk.path(&file) };
            }
            self.directory.failed(StoreError::io("replace", disk.path(&file), error))
        })?;
        self.is_published = true;
        Ok(())
    }
}

impl<D: Disk> SnapshotSink for Sink<D> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        self.directory.check()?;
        let done = self.content.as_mut().map_or(Ok(()), |content| content.append(bytes));
        done.map_err(|(action, error)| self.failed(action, error))
    }

    fn finish(
        mut self: Box<Self>,
        expected: Option<(u64, u32)>,
    ) -> Result<SnapshotInfo, StoreError> {
        // Older snapshots are removed last, so that a crash at any step leaves one that covers the
        // log's base.
        self.complete(expected)?;
        let (size, checksum) = self.size_and_crc();
        self.publish()?;
        self.retention.remove_old(&self.directory, self.name, size);
        Ok(SnapshotInfo { meta: self.meta.clone(), size, checksum })
    }
}

impl<D: Disk> Drop for Sink<D> {
    fn drop(&mut self) {
        if self.content.is_some() && !self.is_published {
            let _ = self.disk().remove(&self.unfinished());
        }
        lock(&self.writing).remove(&self.name);
    }
}

/// Whether any snapshot covers `index`.
pub(crate) fn covers(files: &Files, index: Index) -> bool {
    files.snapshots.iter().any(|name| name.index >= index)
}

/// A snapshot file that is open for reading.
pub(crate) struct Source<D: Disk> {
    disk: D,
    name: Name,
    file: D::File,
    info: SnapshotInfo,
    /// Where the content begins.
    head: u64,
    /// Where the file ends.
    end: u64,
    /// `None` if the snapshot was not opened through the store.
    _guard: Option<ReadGuard>,
}

impl<D: Disk> Source<D> {
    /// Opens the snapshot and verifies its header.
    pub(crate) fn open(disk: &D, name: Name) -> Result<Self, StoreError> {
        let path = disk.path(&name.file());
        let failed = |error| disk::failed("read", path.clone(), error);
        let file = disk.open(&name.file()).map_err(failed)?;
        let end = file.size().map_err(failed)?;
        let head = Header::read(&file, end, &path).map_err(|bad| match bad {
            HeaderError::Corrupt(offset, reason) => corrupt(disk, name, offset, reason),
            HeaderError::Failed(error) => error,
        })?;
        let Header { info, length, .. } = head;
        if Name::of(info.meta.position) != name {
            return Err(corrupt(disk, name, header::FIXED as u64, "its name and header differ"));
        }
        Ok(Self { disk: disk.clone(), name, file, info, head: length, end, _guard: None })
    }
}

fn corrupt<D: Disk>(disk: &D, name: Name, offset: u64, reason: &str) -> StoreError {
    StoreError::Corrupt {
        path: disk.path(&name.file()),
        offset,
        index: Some(name.index),
        reason: reason.to_owned(),
    }
}

impl<D: Disk> SnapshotSource for Source<D> {
    fn info(&self) -> &SnapshotInfo {
        &self.info
    }

    fn read_at(&self, offset: u64, bytes_max: usize) -> Result<Bytes, StoreError> {
        let content = self.end.saturating_sub(self.head).min(self.info.size);
        let left = usize::try_from(content.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; left.min(bytes_max)];
        let read = disk::read_at(&self.file, &mut bytes, self.head.saturating_add(offset));
        let path = || self.disk.path(&self.name.file());
        let read = read.map_err(|error| StoreError::io("read", path(), error))?;
        bytes.truncate(read);
        Ok(bytes.into())
    }

    fn verify(&self) -> Result<(), StoreError> {
        let length = self.end.saturating_sub(self.head);
        let found = measure(|offset| self.read_at(offset, CHUNK))?;
        if length == self.info.size && found == (self.info.size, self.info.checksum) {
            return Ok(());
        }
        Err(corrupt(&self.disk, self.name, self.head, "the checksum of its content is wrong"))
    }
}

/// Verifies a whole snapshot and returns its metadata.
pub(crate) fn examine<D: Disk>(disk: &D, name: Name) -> Result<SnapshotInfo, StoreError> {
    let source = Source::open(disk, name)?;
    source.verify()?;
    Ok(source.info)
}
