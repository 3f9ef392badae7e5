//! Files that only hold space, so that another program cannot take it.
//!
//! There are three kinds:
//!
//! - A *reserve segment* becomes a segment by renaming, so its blocks are never free in between.
//! - The *ballast* is deleted on a full volume, to make space for snapshots. It is smaller than a
//!   segment, so the journal cannot take that space back.
//! - The *start files* are deleted by a start that finds no space for its temporary files. They are
//!   created again at once, so a host can restart any number of times on a volume that stays full.
//!   There are several, so that losing one block to another program does not lose them all.

use std::io;

use crate::{
    disk::{Disk, DiskFile, remove_obsolete},
    format::segment,
};

const PREFIX: &str = "reserve-";
const BALLAST: &str = "BALLAST";
const START_PREFIX: &str = "start-";
/// Together they have half a segment, which holds the copy of a batch that a start writes.
const START_FILES: u64 = 8;

/// Whether a file in the journal's directory belongs to the reserve.
pub(crate) fn is_reserve(name: &str) -> bool {
    name == BALLAST || number(name).is_some() || start_files().any(|file| file == name)
}

fn number(name: &str) -> Option<u32> {
    name.strip_prefix(PREFIX)?.parse().ok()
}

fn start_files() -> impl Iterator<Item = String> {
    (0..START_FILES).map(|number| format!("{START_PREFIX}{number}"))
}

/// Deletes the start files. Returns whether there were any.
pub(super) fn release_start_files<D: Disk>(disk: &D) -> bool {
    start_files().filter(|file| disk.remove(file).is_ok()).count() > 0
}

/// Makes space for a start: first from the start files, then from the ballast, and then from one
/// reserve segment after another. Returns `false` once nothing is left.
pub(super) fn release_for_start<D: Disk>(disk: &D) -> bool {
    if release_start_files(disk) || disk.remove(BALLAST).is_ok() {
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
    /// Never reused while the journal is open, since the log may still have an earlier name.
    next_number: u64,
    has_ballast: bool,
    missing_start_files: Vec<String>,
}

impl<D: Disk> Reserve<D> {
    /// Finds the existing files, and deletes those that a crash has left incomplete.
    pub(super) fn open(disk: D, segment_size: u64) -> Self {
        let mut names = disk.list().unwrap_or_default();
        names.sort_unstable();
        let mut reserve = Self {
            disk,
            segment_size,
            segments: Vec::new(),
            next_number: 0,
            has_ballast: false,
            missing_start_files: start_files().collect(),
        };
        for name in names.into_iter().filter(|name| is_reserve(name)) {
            let size = reserve.size_of(&name);
            if let Some(number) = number(&name).filter(|_| size >= segment_size) {
                reserve.next_number = reserve.next_number.max(u64::from(number) + 1);
                reserve.segments.push(name);
            } else if name == BALLAST && size >= reserve.ballast_size() {
                reserve.has_ballast = true;
            } else if name.starts_with(START_PREFIX) && size >= reserve.start_file_size() {
                reserve.missing_start_files.retain(|missing| *missing != name);
            } else {
                let _best_effort = reserve.disk.remove(&name);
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
        let position = self.segments.iter().rposition(|name| !self.disk.is_held_open(name))?;
        Some(self.segments.remove(position))
    }

    /// Adds a reserve segment from the volume's free space.
    pub(super) fn grow(&mut self) -> io::Result<()> {
        let name = self.next_name();
        create_reserve_file(&self.disk, &name, self.segment_size)?;
        self.add(name);
        Ok(())
    }

    /// Makes a file that the log no longer needs a reserve segment.
    pub(super) fn adopt(&mut self, file: &str) {
        let name = self.next_name();
        // The file is too small if it dates from before the volume was enlarged.
        if self.size_of(file) >= self.segment_size && self.disk.rename(file, &name).is_ok() {
            self.add(name);
        } else {
            let _removed_by_the_next_start = remove_obsolete(&self.disk, file);
        }
    }

    /// Returns all but `count` reserve segments to the volume.
    pub(super) fn shrink_to(&mut self, count: usize) {
        for name in self.segments.drain(count.min(self.segments.len())..) {
            let _best_effort = remove_obsolete(&self.disk, &name);
        }
    }

    /// Creates the missing start files that fit into `free` bytes. Returns the bytes left.
    pub(super) fn create_start_files(&mut self, mut free: u64) -> u64 {
        let size = self.start_file_size();
        while let Some(name) = self.missing_start_files.last() {
            if free < size || create_reserve_file(&self.disk, name, size).is_err() {
                break;
            }
            self.missing_start_files.pop();
            free -= size;
        }
        free
    }

    pub(super) fn create_ballast(&mut self) {
        if !self.has_ballast {
            self.has_ballast =
                create_reserve_file(&self.disk, BALLAST, self.ballast_size()).is_ok();
        }
    }

    pub(super) fn release_ballast(&mut self) {
        if self.has_ballast && !self.disk.is_held_open(BALLAST) {
            self.has_ballast = false;
            let _best_effort = self.disk.remove(BALLAST);
        }
    }

    const fn start_file_size(&self) -> u64 {
        self.segment_size / 2 / START_FILES
    }

    fn size_of(&self, name: &str) -> u64 {
        self.disk.open(name).and_then(|file| file.size()).unwrap_or(0)
    }

    fn next_name(&self) -> String {
        format!("{PREFIX}{}", self.next_number)
    }

    fn add(&mut self, name: String) {
        self.segments.push(name);
        self.next_number += 1;
    }
}

/// Creates a file that only holds space.
pub(crate) fn create_reserve_file<D: Disk>(disk: &D, name: &str, size: u64) -> io::Result<()> {
    let created = disk.create(name).and_then(|file| match file.allocate(size) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            segment::write_zeros(&file, 0, size)
        }
        allocated => allocated,
    });
    if created.is_err() {
        // A partial file would take the last free space.
        let _best_effort = disk.remove(name);
    }
    created
}
