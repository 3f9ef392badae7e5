//! A read-only view of a disk.

use std::{convert::Infallible, io, path::PathBuf, sync::Arc};

use crate::{
    disk::{Disk, DiskFile, LockError},
    format::segment,
    recovery::tail_copy::TailCopy,
};

/// Forwards reads to a disk and rejects all other operations.
#[derive(Clone, Debug)]
pub(crate) struct ReadOnlyDisk<D> {
    disk: D,
    /// Whether a file that cannot be opened appears as an unreadable file, so that the other files
    /// can still be inspected.
    is_lenient: bool,
    copy: Option<Arc<TailCopy>>,
}

impl<D: Disk> ReadOnlyDisk<D> {
    /// Creates a strict view: failing to open a file is an error, as when opening the log.
    pub(crate) const fn new(disk: D) -> Self {
        Self { disk, is_lenient: false, copy: None }
    }

    /// Shows the log as it will be once an interrupted rewrite of its tail is complete.
    pub(crate) fn with_copy(self, copy: Option<TailCopy>) -> Self {
        Self { copy: copy.map(Arc::new), ..self }
    }

    pub(crate) fn copy(&self) -> Option<&TailCopy> {
        self.copy.as_deref()
    }

    /// Returns a view in which a file that cannot be opened does not prevent reading the others.
    pub(super) fn lenient(&self) -> Self {
        Self { is_lenient: true, ..self.clone() }
    }
}

/// A read-only file.
#[derive(Debug)]
pub(crate) enum ReadOnlyFile<F> {
    Open(F),
    /// Part of it is read from the copy.
    Overlaid(F, Arc<TailCopy>),
    /// The file could not be opened, for this reason.
    Unreadable(io::ErrorKind, String),
}

impl<D: Disk> Disk for ReadOnlyDisk<D> {
    type File = ReadOnlyFile<D::File>;
    type Lock = Infallible;

    fn lock(&self) -> Result<Infallible, LockError> {
        Err(LockError::Io(read_only_error()))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn is_copy_on_write(&self) -> bool {
        self.disk.is_copy_on_write()
    }

    fn open(&self, name: &str) -> io::Result<Self::File> {
        match self.disk.open(name) {
            Ok(file) => Ok(match &self.copy {
                Some(copy) if segment::name(copy.place.segment) == name => {
                    ReadOnlyFile::Overlaid(file, Arc::clone(copy))
                }
                _ => ReadOnlyFile::Open(file),
            }),
            Err(error) if self.is_lenient && error.kind() != io::ErrorKind::NotFound => {
                Ok(ReadOnlyFile::Unreadable(error.kind(), error.to_string()))
            }
            Err(error) => Err(error),
        }
    }

    fn create(&self, _name: &str) -> io::Result<Self::File> {
        Err(read_only_error())
    }

    fn rename(&self, _from: &str, _to: &str) -> io::Result<()> {
        Err(read_only_error())
    }

    fn remove(&self, _name: &str) -> io::Result<()> {
        Err(read_only_error())
    }

    fn sync_dir(&self) -> io::Result<()> {
        Err(read_only_error())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.disk.path(name)
    }
}

impl<F: DiskFile> DiskFile for ReadOnlyFile<F> {
    fn size(&self) -> io::Result<u64> {
        match self {
            Self::Open(file) | Self::Overlaid(file, _) => file.size(),
            Self::Unreadable(..) => Ok(0),
        }
    }

    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<usize> {
        match self {
            Self::Open(file) => file.read_at(into, at),
            Self::Overlaid(file, copy) => {
                let read = file.read_at(into, at);
                // A destroyed page may be unreadable.
                let is_covered = copy.overlay(into, at) == into.len();
                read.or_else(|error| if is_covered { Ok(into.len()) } else { Err(error) })
            }
            Self::Unreadable(kind, reason) => Err(io::Error::new(*kind, reason.clone())),
        }
    }

    fn write_at(&self, _bytes: &[u8], _at: u64) -> io::Result<()> {
        Err(read_only_error())
    }

    fn sync(&self) -> io::Result<()> {
        Err(read_only_error())
    }
}

fn read_only_error() -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, "the directory is open read-only")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim::SimDisk;

    #[test]
    fn read_only_disk_rejects_all_changes() {
        let disk = SimDisk::new();
        disk.create("a").unwrap().write_at(b"old", 0).unwrap();
        let before = disk.counts();
        let view = ReadOnlyDisk::new(disk.clone()).lenient();
        let file = view.open("a").unwrap();
        assert!(file.write_at(b"new", 0).is_err() && file.sync().is_err());
        assert!(view.create("a").is_err() && view.remove("a").is_err());
        assert!(view.rename("a", "b").is_err() && view.sync_dir().is_err());
        assert!(view.lock().is_err());
        assert_eq!(disk.counts(), before);
        let mut read = [0; 3];
        assert_eq!(file.read_at(&mut read, 0).unwrap(), 3);
        assert_eq!((&read, view.list().unwrap()), (b"old", vec!["a".to_owned()]));
    }
}
