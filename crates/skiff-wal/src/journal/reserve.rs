//! Files that only hold space, so that another program cannot take it.
//!
//! A *reserve segment* becomes a segment by renaming, so its blocks are never free in between.
//! The *ballast* is deleted instead, to make space for snapshots and for a start. It is smaller than
//! a segment, so the journal cannot take that space back.

use std::io;

use crate::{
    disk::{Disk, DiskFile},
    segment,
};

const PREFIX: &str = "reserve-";
const BALLAST: &str = "BALLAST";

/// Whether a file in the journal's directory belongs to the reserve.
pub(crate) fn is_reserve(name: &str) -> bool {
    name == BALLAST || number(name).is_some()
}

fn number(name: &str) -> Option<u32> {
    name.strip_prefix(PREFIX)?.parse().ok()
}

/// Deletes one file of a journal that is not open, the ballast first. Returns whether there was one.
pub(super) fn release_one<D: Disk>(disk: &D) -> bool {
    if disk.remove(BALLAST).is_ok() {
        return true;
    }
    let names = disk.list().unwrap_or_default();
    names.iter().any(|name| is_reserve(name) && disk.remove(name).is_ok())
}

/// The files hold no data, so no change of them needs to be durable, and no failure is fatal.
pub(super) struct Reserve<D> {
    disk: D,
    segment_size: u64,
    segments: Vec<String>,
    /// Never reused in a run, since the log may still hold an earlier name.
    next_number: u64,
    has_ballast: bool,
}

impl<D: Disk> Reserve<D> {
    /// Finds the files of an earlier run, and deletes those that a crash has left incomplete.
    pub(super) fn open(disk: D, segment_size: u64) -> Self {
        let mut names = disk.list().unwrap_or_default();
        names.sort_unstable();
        let mut reserve =
            Self { disk, segment_size, segments: Vec::new(), next_number: 0, has_ballast: false };
        for name in names.into_iter().filter(|name| is_reserve(name)) {
            let size = reserve.disk.open(&name).and_then(|file| file.size()).unwrap_or(0);
            match number(&name) {
                Some(number) if size >= segment_size => {
                    reserve.next_number = reserve.next_number.max(u64::from(number) + 1);
                    reserve.segments.push(name);
                }
                None if size >= reserve.ballast_size() => reserve.has_ballast = true,
                _ => drop(reserve.disk.remove(&name)),
            }
        }
        reserve
    }

    /// The number of reserve segments.
    pub(super) const fn len(&self) -> usize {
        self.segments.len()
    }

    pub(super) const fn ballast_size(&self) -> u64 {
        self.segment_size / 2
    }

    /// Gives up a reserve segment, and returns its file's name.
    pub(super) fn take(&mut self) -> Option<String> {
        self.segments.pop()
    }

    /// Adds a reserve segment from the volume's free space.
    pub(super) fn grow(&mut self) -> io::Result<()> {
        let name = self.next_name();
        self.create(&name, self.segment_size)?;
        self.add(name);
        Ok(())
    }

    /// Makes a file that the log no longer needs a reserve segment.
    pub(super) fn adopt(&mut self, file: &str) {
        let name = self.next_name();
        if self.disk.rename(file, &name).is_ok() {
            self.add(name);
        } else {
            let _removed_by_the_next_start = self.disk.remove(file);
        }
    }

    pub(super) fn create_ballast(&mut self) {
        if !self.has_ballast {
            self.has_ballast = self.create(BALLAST, self.ballast_size()).is_ok();
        }
    }

    pub(super) fn release_ballast(&mut self) {
        if self.has_ballast {
            self.has_ballast = false;
            let _best_effort = self.disk.remove(BALLAST);
        }
    }

    fn next_name(&self) -> String {
        format!("{PREFIX}{}", self.next_number)
    }

    fn add(&mut self, name: String) {
        self.segments.push(name);
        self.next_number += 1;
    }

    fn create(&self, name: &str, size: u64) -> io::Result<()> {
        let created = self.disk.create(name).and_then(|file| match file.allocate(size) {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                segment::write_zeros(&file, 0, size)
            }
            allocated => allocated,
        });
        if created.is_err() {
            // A partial file would take the last free space.
            let _best_effort = self.disk.remove(name);
        }
        created
    }
}
