//! A [`Disk`] backed by the file system.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{self, Path, PathBuf},
    process,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use skiff_storage::LockHolder;

use super::{Disk, DiskFile, LockError, Space, late_writer::LateWriter};
use crate::{
    platform::{self, Access, Directory, FileId},
    portable,
};

const LOCK: &str = "LOCK";
/// Caps the pause after a background sync, so that a stalled disk does not cause a long pause too.
const SYNC_PAUSE_MAX: Duration = Duration::from_millis(100);
/// A file that is written in the background keeps this much of its end in the page cache.
#[cfg(target_os = "linux")]
const CACHED_BYTES: u64 = 64 << 20;
/// A removed file is truncated by this much at a time.
const FREE_STEP_BYTES: u64 = 1 << 20;

/// A directory in the file system. On Unix, the directory and its files are created accessible to
/// their owner only.
///
/// Once locked, it keeps using the same directory, even if another node's directory is mounted or
/// moved to its path.
#[derive(Clone, Debug)]
pub struct FileDisk {
    path: PathBuf,
    /// The directory that `lock` has opened. Clones share it, and address files relative to it.
    locked: Arc<Mutex<Option<Arc<OpenDir>>>>,
    /// Without a lock, the path is used only while these directories are in place.
    anchors: Vec<Anchor>,
}

/// A path, and the directory that it must lead to.
#[derive(Clone, Debug)]
struct Anchor {
    path: PathBuf,
    id: FileId,
}

/// An open directory.
#[derive(Debug)]
struct OpenDir {
    directory: Directory,
    /// Absolute, since the process may change its working directory.
    path: PathBuf,
    /// `false` once a directory sync has failed, since durability is then unknown.
    is_healthy: Mutex<bool>,
}

impl FileDisk {
    /// Creates a handle for `path`. The directory is created when it is locked.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), locked: Arc::default(), anchors: Vec::new() }
    }

    /// A handle for the directory that is now at `path`, inside the locked directory `root`. It
    /// keeps no file open. If another directory takes the path, the handle finds no directory.
    pub(crate) fn within(root: &Path, path: &Path) -> io::Result<Self> {
        let mut disk = Self::new(path);
        // A new directory can get the inode of a deleted one, but not that of the open `root`.
        for path in [root, path] {
            disk.anchors.push(Anchor { path: path.to_owned(), id: FileId::of_path(path)? });
        }
        Ok(disk)
    }

    /// The path, unless it now leads to another directory, whose files may be another node's.
    fn own_path(&self) -> io::Result<&Path> {
        for anchor in &self.anchors {
            if !false_if_absent(FileId::of_path(&anchor.path).map(|id| id == anchor.id))? {
                let reason = "the directory was deleted, moved or replaced";
                return Err(io::Error::new(io::ErrorKind::NotFound, reason));
            }
        }
        Ok(&self.path)
    }

    fn locked(&self) -> MutexGuard<'_, Option<Arc<OpenDir>>> {
        self.locked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn dir(&self) -> io::Result<Arc<OpenDir>> {
        self.pinned().map_or_else(|| OpenDir::open(self.own_path()?).map(Arc::new), Ok)
    }

    /// The locked directory. Without one, files are addressed by path.
    fn pinned(&self) -> Option<Arc<OpenDir>> {
        self.locked().clone()
    }

    fn file(&self, name: &str, access: Access) -> io::Result<File> {
        match self.pinned() {
            Some(dir) => dir.directory.open_file(name, access),
            None => platform::open_file(&self.own_path()?.join(name), access),
        }
    }
}

impl OpenDir {
    fn open(path: &Path) -> io::Result<Self> {
        let directory = Directory::open(path)?;
        Ok(Self { directory, path: path::absolute(path)?, is_healthy: Mutex::new(true) })
    }

    /// Syncs the directory. The OS reports a failure only once and durability stays unknown, so all
    /// later syncs fail too, on any thread.
    fn sync(&self) -> io::Result<()> {
        let mut is_healthy = self.is_healthy.lock().unwrap_or_else(PoisonError::into_inner);
        if !*is_healthy {
            return Err(io::Error::other("an earlier sync of the directory failed"));
        }
        self.directory.sync().map_err(|error| {
            *is_healthy = false;
            // Hide the error kind: the failure is permanent whatever its cause.
            io::Error::other(error)
        })
    }
}

impl Disk for FileDisk {
    type File = OpenFile;
    type Lock = FileLock;

    fn anew(&self) -> Self {
        Self::new(&self.path)
    }

    fn lock(&self) -> Result<FileLock, LockError> {
        create_dir(&self.path)?;
        sync_ancestors(&self.path, !self.path.join(LOCK).exists())?;
        let dir = Arc::new(OpenDir::open(&self.path)?);
        *self.locked() = Some(Arc::clone(&dir));
        let Some(lock) = dir.directory.try_lock(LOCK)? else {
            return Err(LockError::Held(holder(&dir.directory)));
        };
        // The file may still hold the longer process ID of an earlier holder.
        lock.file.set_len(0)?;
        // The process ID only improves an error message, so a full volume must not fail the lock.
        let holder = format!("{}\n", process::id());
        let _optional = platform::write_all_at(&lock.file, holder.as_bytes(), 0);
        Ok(FileLock { _lock: lock })
    }

    fn list(&self) -> io::Result<Vec<String>> {
        match self.dir() {
            Ok(dir) => dir.directory.list(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    fn open(&self, name: &str) -> io::Result<OpenFile> {
        match self.file(name, Access::ReadWrite) {
            Err(error) if platform::is_sharing_violation(&error) => {
                let file = self.file(name, Access::Read)?;
                let late_writer = LateWriter::new(self.dir()?.path.join(name));
                return Ok(OpenFile { file, late_writer: Some(late_writer) });
            }
            // Fall back to read-only access to allow inspection; a write fails later.
            Err(error) if may_be_read_only(&error) => self.file(name, Access::Read),
            opened => opened,
        }
        .map(OpenFile::new)
    }

    fn create(&self, name: &str) -> io::Result<OpenFile> {
        self.file(name, Access::Create).map(OpenFile::new)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        match self.pinned() {
            Some(dir) => dir.directory.rename(from, to),
            None => portable::rename(self.own_path()?.join(from), self.path.join(to)),
        }
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        match self.pinned() {
            Some(dir) => dir.directory.remove(name),
            None => portable::remove_file(self.own_path()?.join(name)),
        }
    }

    #[cfg(windows)]
    fn is_held_open(&self, name: &str) -> bool {
        self.dir().is_ok_and(|dir| dir.directory.is_held_open(name))
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.dir()?.sync()
    }

    fn space(&self) -> io::Result<Option<Space>> {
        let space = self.dir()?.directory.space()?;
        // Some file systems report no size.
        Ok((space.total > 0).then_some(space))
    }

    fn is_copy_on_write(&self) -> bool {
        self.dir().is_ok_and(|dir| dir.directory.is_copy_on_write())
    }

    fn is_in_place(&self) -> io::Result<bool> {
        match self.pinned() {
            Some(dir) => false_if_absent(dir.directory.is_at(&dir.path)),
            None => false_if_absent(self.own_path().map(|_| true)),
        }
    }

    fn is_same_file(&self, name: &str, file: &OpenFile) -> io::Result<bool> {
        false_if_absent(self.dir()?.directory.is_same_file(name, &file.file))
    }

    fn path(&self, name: &str) -> PathBuf {
        if name.is_empty() { self.path.clone() } else { self.path.join(name) }
    }
}

fn false_if_absent(result: io::Result<bool>) -> io::Result<bool> {
    result.or_else(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => Ok(false),
        _ => Err(error),
    })
}

fn may_be_read_only(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem)
}

/// Durably creates a directory and its missing parents.
pub(crate) fn create_dir(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
    if let Some(parent) = parent {
        create_dir(parent)?;
    }
    match Directory::create(dir) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && dir.is_dir() => {}
        result => result?,
    }
    // The new name is stored in the parent. Without this sync, a power cut could lose the directory
    // with all the synced files in it.
    Directory::open(parent.unwrap_or_else(|| Path::new(".")))?.sync()
}

/// Makes the path of an existing directory durable. An operator or an interrupted start may have
/// created it, or moved it there, moments ago and without a sync.
///
/// A service may be unable to read an outer directory, and not every file system can sync one. So
/// only a failure of the device counts, and any other error only for the parent of a new directory.
pub(crate) fn sync_ancestors(dir: &Path, is_new: bool) -> io::Result<()> {
    let real = fs::canonicalize(dir).or_else(|_| path::absolute(dir))?;
    let depth = if is_new { usize::MAX } else { 1 };
    for (level, ancestor) in real.ancestors().skip(1).take(depth).enumerate() {
        let Err(error) = Directory::open(ancestor).and_then(|open| open.sync()) else { continue };
        let is_impossible = may_be_read_only(&error) || portable::is_unsupported(&error);
        let is_needed = is_new && level == 0 && !is_impossible;
        if is_needed || platform::is_device_failure(&error) {
            return Err(error);
        }
    }
    Ok(())
}

/// Identifies the lock holder, using the process ID in the lock file.
fn holder(directory: &Directory) -> LockHolder {
    let mut text = String::new();
    let file = directory.open_file(LOCK, Access::Read);
    let read = file.and_then(|file| file.take(20).read_to_string(&mut text));
    match read.ok().and_then(|_| text.trim().parse::<u32>().ok()) {
        Some(pid) if pid == process::id() => LockHolder::ThisProcess,
        Some(pid) => LockHolder::Process(pid),
        None => LockHolder::Other("another process".to_owned()),
    }
}

/// An operating system lock on a directory, released on drop or when the process exits.
#[derive(Debug)]
pub struct FileLock {
    _lock: platform::Lock,
}

/// A file of a [`FileDisk`].
#[derive(Debug)]
pub struct OpenFile {
    file: File,
    /// Present if another program allowed `file` only to be opened for reading.
    late_writer: Option<LateWriter>,
}

impl DiskFile for OpenFile {
    fn size(&self) -> io::Result<u64> {
        self.file.metadata().map(|metadata| metadata.len())
    }

    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<usize> {
        let mut read = 0;
        while read < into.len() {
            match platform::read_at(&self.file, &mut into[read..], at + read as u64) {
                Ok(0) => break,
                Ok(count) => read += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(read)
    }

    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        platform::write_all_at(self.writer()?, bytes, at)
    }

    #[cfg(target_os = "linux")]
    fn allocate(&self, size: u64) -> io::Result<()> {
        Ok(rustix::fs::fallocate(&self.file, rustix::fs::FallocateFlags::empty(), 0, size)?)
    }

    fn sync(&self) -> io::Result<()> {
        // `fdatasync`, which also persists a changed length; `F_FULLFSYNC` on macOS.
        portable::sync_data(self.writer()?)
    }

    fn sync_and_rest(&self) -> io::Result<()> {
        let start = Instant::now();
        self.sync()?;
        #[cfg(target_os = "linux")]
        self.trim_page_cache();
        rest(start);
        Ok(())
    }

    fn free_gradually(self) {
        // An operator may keep the file under another name, as `cp --link` does.
        if !platform::has_no_name(&self.file) {
            return;
        }
        // After any failure the file is closed, which frees the rest at once.
        let thread = thread::Builder::new().name("skiff-free".to_owned());
        let _detached = thread.spawn(move || self.truncate_in_steps());
    }
}

impl OpenFile {
    const fn new(file: File) -> Self {
        Self { file, late_writer: None }
    }

    fn writer(&self) -> io::Result<&File> {
        match &self.late_writer {
            Some(late) => late.get(&self.file),
            None => Ok(&self.file),
        }
    }

    /// Lets a long write reuse its memory. Otherwise it would push the log and the state machine's
    /// files out of the cache, and the file's removal would release all that memory at once.
    #[cfg(target_os = "linux")]
    fn trim_page_cache(&self) {
        use std::num::NonZeroU64;

        use rustix::fs::{Advice, fadvise};

        let excess = self.size().unwrap_or(0).saturating_sub(CACHED_BYTES);
        if let Some(excess) = NonZeroU64::new(excess) {
            let _only_advice = fadvise(&self.file, 0, Some(excess), Advice::DontNeed);
        }
    }

    fn truncate_in_steps(&self) -> io::Result<()> {
        let mut size = self.size()?;
        while size > 0 {
            let start = Instant::now();
            size = size.saturating_sub(FREE_STEP_BYTES);
            self.file.set_len(size)?;
            // A journal would otherwise collect many steps, and free their blocks together.
            self.sync()?;
            rest(start);
        }
        Ok(())
    }
}

/// Leaves the disk to other writers for as long as it has been used since `start`.
fn rest(start: Instant) {
    thread::sleep(start.elapsed().min(SYNC_PAUSE_MAX));
}
