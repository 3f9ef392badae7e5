//! A second data directory inside a locked one, kept apart by a prefix on its file names.

use std::{io, path::PathBuf};

use crate::disk::{Disk, LockError};

/// Begins like a quarantined file's name, so that a node ignores staged files.
const PREFIX: &str = "aside-staged-";

#[derive(Clone, Debug)]
pub(super) struct Staging<D>(pub(super) D);

impl<D: Disk> Staging<D> {
    /// Moves a staged file into the enclosing directory.
    pub(super) fn publish(&self, name: &str, to: &str) -> io::Result<()> {
        self.0.rename(&staged(name), to)
    }

    pub(super) fn clear(&self) -> io::Result<()> {
        self.list()?.iter().try_for_each(|name| self.remove(name))?;
        self.sync_dir()
    }
}

fn staged(name: &str) -> String {
    format!("{PREFIX}{name}")
}

impl<D: Disk> Disk for Staging<D> {
    type File = D::File;
    type Lock = ();

    fn lock(&self) -> Result<(), LockError> {
        Ok(())
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let names = self.0.list()?;
        Ok(names.iter().filter_map(|name| name.strip_prefix(PREFIX)).map(String::from).collect())
    }

    fn open(&self, name: &str) -> io::Result<Self::File> {
        self.0.open(&staged(name))
    }

    fn create(&self, name: &str) -> io::Result<Self::File> {
        self.0.create(&staged(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(&staged(from), &staged(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(&staged(name))
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.0.sync_dir()
    }

    fn path(&self, name: &str) -> PathBuf {
        if name.is_empty() { self.0.path(name) } else { self.0.path(&staged(name)) }
    }

    fn is_copy_on_write(&self) -> bool {
        self.0.is_copy_on_write()
    }
}
