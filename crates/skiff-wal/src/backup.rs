//! Writes and reads backup files, and creates a data directory from a backup or from a surviving
//! node's data.
//!
//! A backup is a [snapshot](crate::Snapshots) file whose header also contains the cluster name.

mod encoder;
mod reader;
mod recover;
mod restore;
mod staging;
mod survivor;

use std::{
    fmt,
    fs::{self, File, Metadata},
    io,
    path::{Path, PathBuf},
    time::SystemTime,
};

use bytes::Bytes;
use skiff_storage::{SnapshotInfo, SnapshotSource, StoreError, measure};

pub use self::{
    encoder::BackupEncoder,
    reader::BackupReader,
    recover::{LockedDirectory, is_recovery_interrupted},
    restore::{Restore, RestoreError, is_in_empty_directory, restore, restore_from},
    survivor::Survivor,
};
use crate::{
    disk::{self, Disk, DiskFile, files::FileDisk},
    platform,
    snapshot::{
        content::Content,
        header::{self, Header},
    },
};

/// The file name suffix of an incomplete backup.
pub const UNFINISHED: &str = ".unfinished";
/// The read size for verification, in bytes.
const CHUNK: usize = 256 << 10;

/// A backup that is being written to a temporary file. It gets its final name only after
/// [`complete`](Self::complete) and [`place`](CompleteBackup::place). Dropping it earlier removes
/// the temporary file.
#[derive(Debug)]
pub struct BackupWriter<D: Disk = FileDisk> {
    disk: D,
    name: String,
    cluster: String,
    info: SnapshotInfo,
    content: Content<D::File>,
    /// The name of the temporary file.
    unfinished: String,
    is_published: bool,
    /// Shows other processes that the temporary file is in use.
    lock: Option<File>,
}

impl BackupWriter {
    /// Starts a backup at `path` of the snapshot described by `info`, for the cluster named
    /// `cluster`. Removes the temporary files that killed backups to `path` have left.
    ///
    /// # Errors
    ///
    /// If `path` has no valid file name or the temporary file cannot be created.
    pub fn create(path: &Path, cluster: &str, info: &SnapshotInfo) -> Result<Self, StoreError> {
        let (disk, name) = split_path(path)?;
        // A concurrent backup may be writing to the same path.
        let random = getrandom::u32().map_err(|error| StoreError::Other(error.to_string()))?;
        let unfinished = format!("{name}.{random:08x}{UNFINISHED}");
        remove_abandoned(&disk, &name);
        let mut writer = Self::begin(disk, &name, unfinished, cluster, info)?;
        writer.lock = platform::mark_as_written(&writer.unfinished());
        Ok(writer)
    }
}

/// Removes the temporary files of earlier backups to `name` whose writers have died.
fn remove_abandoned(disk: &FileDisk, name: &str) {
    let is_temporary = |other: &&String| {
        let random = other.strip_prefix(name).and_then(|rest| rest.strip_suffix(UNFINISHED));
        let digits = random.and_then(|random| random.strip_prefix('.')).unwrap_or_default();
        digits.len() == 8 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
    };
    for other in disk.list().unwrap_or_default().iter().filter(is_temporary) {
        let path = disk.path(other);
        // The writer of a new, empty file may not have locked it yet.
        let is_old = |at: SystemTime| at.elapsed().is_ok_and(|age| age.as_secs() >= 60);
        let is_started = |file: Metadata| file.len() > 0 || file.modified().is_ok_and(is_old);
        if fs::metadata(&path).is_ok_and(is_started) && platform::has_no_writer(&path) {
            let _left_for_the_next_backup = disk.remove(other);
        }
    }
}

impl<D: Disk> BackupWriter<D> {
    /// Like [`create`](BackupWriter::create), for the file `name` on any [`Disk`].
    ///
    /// # Errors
    ///
    /// If the temporary file cannot be created.
    pub fn on(disk: D, name: &str, cluster: &str, info: &SnapshotInfo) -> Result<Self, StoreError> {
        Self::begin(disk, name, format!("{name}{UNFINISHED}"), cluster, info)
    }

    fn begin(
        disk: D,
        name: &str,
        unfinished: String,
        cluster: &str,
        info: &SnapshotInfo,
    ) -> Result<Self, StoreError> {
        let created = disk.create(&unfinished);
        let file = created.map_err(|error| failed(&disk, "create", &unfinished, error))?;
        let head = header::encode(&info.meta, Some(cluster), 0, 0).len() as u64;
        Ok(Self {
            name: name.to_owned(),
            cluster: cluster.to_owned(),
            info: info.clone(),
            disk,
            content: Content::new(file, head),
            unfinished,
            is_published: false,
            lock: None,
        })
    }

    /// Returns the path of the temporary file.
    pub fn unfinished(&self) -> PathBuf {
        self.disk.path(&self.unfinished)
    }

    /// Returns the number of content bytes written so far.
    pub const fn size(&self) -> u64 {
        self.content.size()
    }

    /// Appends to the content.
    ///
    /// # Errors
    ///
    /// If the disk fails or is full.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        let done = self.content.append(bytes);
        done.map_err(|(action, error)| self.failed(action, error))
    }

    /// Takes the content written so far as the intended one, for a backup whose size and checksum
    /// were not known in advance.
    pub fn accept_content(&mut self) -> &SnapshotInfo {
        (self.info.size, self.info.checksum) = self.content.size_and_crc();
        &self.info
    }

    /// Syncs the backup, then reads it back and verifies it.
    ///
    /// # Errors
    ///
    /// If the size or checksum differs from the expected one, as written or as read back, or if the
    /// disk fails.
    pub fn complete(self) -> Result<CompleteBackup<D>, StoreError> {
        let found = self.content.size_and_crc();
        let expected = (self.info.size, self.info.checksum);
        if found != expected {
            return Err(StoreError::not_as_expected(self.info.meta.position, found, expected));
        }
        let (size, checksum) = found;
        let head = header::encode(&self.info.meta, Some(&self.cluster), size, checksum);
        self.content.complete(&head).map_err(|(action, error)| self.failed(action, error))?;
        Backup::of(self.disk.clone(), &self.unfinished)?.verify()?;
        Ok(CompleteBackup { writer: self })
    }

    fn failed(&self, action: &'static str, error: io::Error) -> StoreError {
        failed(&self.disk, action, &self.unfinished, error)
    }
}

impl<D: Disk> Drop for BackupWriter<D> {
    fn drop(&mut self) {
        if !self.is_published {
            let _ = self.disk.remove(&self.unfinished);
        }
    }
}

/// A verified backup that still has its temporary name. Dropping it removes the file.
pub struct CompleteBackup<D: Disk = FileDisk> {
    writer: BackupWriter<D>,
}

impl<D: Disk> fmt::Debug for CompleteBackup<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CompleteBackup").field("name", &self.writer.name).finish_non_exhaustive()
    }
}

impl<D: Disk> CompleteBackup<D> {
    /// Durably renames the backup to its final name, replacing any existing file.
    ///
    /// # Errors
    ///
    /// If the disk fails. If no file had the final name before, none has it afterwards.
    #[doc(alias = "publish")]
    pub fn place(mut self) -> Result<(), StoreError> {
        let BackupWriter { disk, name, .. } = &self.writer;
        // After a failed sync, the name may be visible but not durable, so a new one is removed
        // again. If the rename has replaced an earlier backup, removing the name would leave no
        // backup at all.
        let is_new = disk.open(name).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        let moved = disk.rename(&self.writer.unfinished, name).and_then(|()| disk.sync_dir());
        moved.map_err(|error| {
            if is_new {
                let _ = disk.remove(name);
            }
            failed(disk, "replace", name, error)
        })?;
        self.writer.is_published = true;
        Ok(())
    }
}

/// A backup or snapshot file, open for reading.
#[derive(Debug)]
pub struct Backup<D: Disk = FileDisk> {
    path: PathBuf,
    file: D::File,
    head: Header,
    end: u64,
}

impl Backup {
    /// Opens the file at `path` and verifies its header. The file is never modified.
    ///
    /// # Errors
    ///
    /// If the file is unreadable or corrupt, or has a newer format.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        let (disk, name) = split_path(path)?;
        Self::of(disk, &name)
    }
}

impl<D: Disk> Backup<D> {
    /// Like [`open`](Backup::open), for the file `name` on any [`Disk`].
    ///
    /// # Errors
    ///
    /// The same as for [`open`](Backup::open).
    pub fn of(disk: D, name: &str) -> Result<Self, StoreError> {
        let path = disk.path(name);
        let unreadable = |error| StoreError::io("read", &path, error);
        let file = disk.open(name).map_err(unreadable)?;
        let end = file.size().map_err(unreadable)?;
        let head = Header::read(&file, end, &path).map_err(|bad| bad.into_error(&path))?;
        Ok(Self { path, file, head, end })
    }

    /// Returns the cluster name; `None` for a snapshot file that is not a backup.
    pub fn cluster(&self) -> Option<&str> {
        self.head.cluster.as_deref()
    }
}

impl<D: Disk> SnapshotSource for Backup<D> {
    fn info(&self) -> &SnapshotInfo {
        &self.head.info
    }

    fn read_at(&self, offset: u64, bytes_max: usize) -> Result<Bytes, StoreError> {
        let content = self.end.saturating_sub(self.head.length).min(self.head.info.size);
        let left = usize::try_from(content.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; left.min(bytes_max)];
        let read = disk::read_at(&self.file, &mut bytes, self.head.length.saturating_add(offset));
        bytes.truncate(read.map_err(|error| StoreError::io("read", &self.path, error))?);
        Ok(bytes.into())
    }

    fn verify(&self) -> Result<(), StoreError> {
        let Header { info, length, .. } = &self.head;
        let actual = self.end.saturating_sub(*length);
        let corrupt = |offset: u64, reason: String| {
            let path = self.path.clone();
            let index = Some(info.meta.position.index);
            Err(StoreError::Corrupt { path, offset, index, reason })
        };
        if actual != info.size {
            let reason = format!("its content has {actual} bytes, expected {}", info.size);
            return corrupt(self.end.min(length + info.size), reason);
        }
        let found = measure(|offset| self.read_at(offset, CHUNK))?;
        if found != (info.size, info.checksum) {
            return corrupt(*length, "the checksum of its content is wrong".to_owned());
        }
        Ok(())
    }
}

/// Splits a file's path into its directory and its name.
fn split_path(path: &Path) -> Result<(FileDisk, String), StoreError> {
    let name = path.file_name().and_then(|name| name.to_str());
    let name = name.ok_or_else(|| {
        StoreError::Misuse(format!("{} is not a valid file name", path.display()))
    })?;
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    Ok((FileDisk::new(parent.unwrap_or_else(|| Path::new("."))), name.to_owned()))
}

fn failed<D: Disk>(disk: &D, action: &'static str, name: &str, error: io::Error) -> StoreError {
    disk::failed(action, disk.path(name), error)
}
