//! Runs the storage conformance suite on real and simulated disks, with several segment sizes.

use skiff_storage::{Done, Opening, Persistence, Store, StoreError, conformance};
use skiff_wal::{DiskPersistence, disk::sim::SimDisk, journal::Journal};
use tempfile::TempDir;

struct InTempDir {
    disk: DiskPersistence,
    _dir: TempDir,
}

impl Persistence for InTempDir {
    fn open(&self, opening: &Opening) -> Result<Store, StoreError> {
        self.disk.open(opening)
    }
}

#[test]
fn the_store_on_disk_conforms() {
    conformance::check_all(|| {
        let dir = TempDir::new().unwrap();
        let disk = DiskPersistence::new(dir.path().join("data")).segment_size(256 << 10);
        Box::new(InTempDir { disk, _dir: dir })
    });
}

#[test]
fn the_store_conforms_with_tiny_segments() {
    for size in [0, 2_048, 4_096, 10_000] {
        conformance::check_all(|| Box::new(DiskPersistence::on(SimDisk::new()).segment_size(size)));
    }
}

/// A group whose neighbour has writes in flight. Its journal is replayed for each opening, or stays
/// open.
struct InJournal(Option<Journal>, TempDir);

impl Persistence for InJournal {
    fn open(&self, opening: &Opening) -> Result<Store, StoreError> {
        let journal = self.0.clone().map_or_else(|| Journal::open(self.1.path(), opening), Ok)?;
        let store = journal.group(1).open(opening)?;
        let mut neighbour = journal.group(2).open(opening)?;
        for _ in 0..20 {
            neighbour.log.write(Default::default(), Done::new(Result::unwrap))?;
        }
        Ok(store)
    }
}

#[test]
fn a_group_in_a_journal_conforms() {
    let opening =
        Opening { cluster: "conformance".into(), name: Some("a".into()), ..Opening::default() };
    for stays_open in [false, true] {
        conformance::check_all(|| {
            let dir = TempDir::new().unwrap();
            Box::new(InJournal(
                stays_open.then(|| Journal::open(dir.path(), &opening).unwrap()),
                dir,
            ))
        });
    }
}
