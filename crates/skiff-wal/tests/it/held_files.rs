//! On Windows, another program can keep a segment from being renamed or removed.

use std::{
    collections::BTreeSet,
    io,
    ops::Range,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard},
};

use skiff_core::{Index, Position, Write};
use skiff_storage::LogReader;
use skiff_wal::{
    Log,
    disk::{Disk, LockError, sim::SimDisk},
};

use crate::common::{append, opening, options};

#[derive(Debug, Default)]
struct Scanner {
    held: BTreeSet<String>,
    /// Whether it opens each segment just before the log renames it.
    wins_races: bool,
    /// The operations that it has blocked. A real disk would retry each for seconds.
    blocked: usize,
}

#[derive(Clone, Debug, Default)]
struct ScannedDisk {
    disk: SimDisk,
    scanner: Arc<Mutex<Scanner>>,
}

impl ScannedDisk {
    fn scanner(&self) -> MutexGuard<'_, Scanner> {
        self.scanner.lock().unwrap()
    }

    fn segments(&self) -> BTreeSet<String> {
        self.list().unwrap().into_iter().filter(|name| name.starts_with("log-")).collect()
    }

    fn open_log(&self) -> Log<Self> {
        Log::open(self.clone(), &opening(), options(16 << 10)).unwrap().log
    }

    fn refuse_if_held(&self, name: &str) -> io::Result<()> {
        if !self.is_held_open(name) {
            return Ok(());
        }
        self.scanner().blocked += 1;
        Err(io::Error::other("sharing violation"))
    }
}

impl Disk for ScannedDisk {
    type File = <SimDisk as Disk>::File;
    type Lock = <SimDisk as Disk>::Lock;

    fn lock(&self) -> Result<Self::Lock, LockError> {
        self.disk.lock()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn open(&self, name: &str) -> io::Result<Self::File> {
        self.disk.open(name)
    }

    fn create(&self, name: &str) -> io::Result<Self::File> {
        self.disk.create(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        if self.scanner().wins_races && from.starts_with("log-") {
            self.scanner().held.insert(from.to_owned());
        }
        self.refuse_if_held(from)?;
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.refuse_if_held(name)?;
        self.disk.remove(name)
    }

    fn is_held_open(&self, name: &str) -> bool {
        self.scanner().held.contains(name)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.disk.sync_dir()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.disk.path(name)
    }
}

/// Appends entries, and compacts the log at every twelfth, which makes six segments obsolete.
fn write(log: &mut Log<ScannedDisk>, indexes: Range<u64>) {
    for index in indexes {
        let compact_to = (index % 12 == 0).then(|| Position::new(1, index - 1));
        let appended = log.append(&[Write { compact_to, ..append(1, index, index + 1) }]);
        assert!(appended.error.is_none(), "entry {index}: {:?}", appended.error);
    }
}

#[test]
fn held_segments_delay_no_write_and_go_once_they_are_closed() {
    let disk = ScannedDisk::default();
    let mut log = disk.open_log();
    write(&mut log, 1..23);
    let held = disk.segments();
    disk.scanner().held.clone_from(&held);

    write(&mut log, 23..100);
    assert_eq!(disk.scanner().blocked, 0);
    assert!(disk.segments().is_superset(&held));

    disk.scanner().held.clear();
    write(&mut log, 100..130);
    assert!(disk.segments().is_disjoint(&held), "{:?}", disk.segments());
}

#[test]
fn a_segment_that_cannot_be_recycled_is_created_anew() {
    let disk = ScannedDisk::default();
    disk.scanner().wins_races = true;
    write(&mut disk.open_log(), 1..59);
    assert!(disk.scanner().blocked > 0);

    let entries = disk.open_log().reader().read(Index(48), Index(59), usize::MAX).unwrap();
    assert_eq!(entries, append(1, 48, 59).entries);
}
