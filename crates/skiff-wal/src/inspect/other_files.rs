//! Checks of the files beside the log and the snapshots.

use skiff_storage::StoreError;

use super::Inspection;
use crate::{
    directory::successor,
    disk::{self, Disk},
    feed,
};

impl<D: Disk> Inspection<D> {
    /// Fails if the record of a successor exists, but cannot be read.
    pub fn check_successor(&self) -> Result<(), StoreError> {
        successor::read(&self.disk).map(drop)
    }

    /// Verifies every frame of the feed history.
    pub fn check_feed(&self) -> Result<(), StoreError> {
        let mut names = self.disk.list().map_err(|error| self.unreadable(error))?;
        names.retain(|name| feed::is_segment(name));
        names.sort_unstable();
        for name in names {
            // A running node may have removed the file since the listing.
            let Some(file) = disk::open_if_present(&self.disk, &name)? else { continue };
            let path = self.disk.path(&name);
            let found = feed::find_corruption(&file);
            if let Some(offset) = found.map_err(|error| StoreError::io("read", &path, error))? {
                let reason = "a frame of the feed history has a wrong checksum".to_owned();
                return Err(StoreError::Corrupt { path, offset, index: None, reason });
            }
        }
        Ok(())
    }
}
