//! Group commit: the number of syncs per write, and the outcome of queued writes.

use std::sync::mpsc;

use skiff_core::{Index, Write};
use skiff_storage::{Done, Persistence, StoreError, Written};
use skiff_wal::{DiskPersistence, disk::sim::SimDisk};

use crate::common::*;

#[test]
fn group_commit_costs_one_write_and_one_sync() {
    let disk = SimDisk::new();
    let mut opened = open(&disk, 64 << 10);
    for group in [1, 2, 50] {
        let first = opened.log.reader();
        let before = disk.counts();
        let writes: Vec<Write> =
            (1..=group).map(|index| truncate(index, append(1, index, index + 1))).collect();
        assert!(opened.log.append(&writes).error.is_none());
        let after = disk.counts();
        assert_eq!((after.writes - before.writes, after.syncs - before.syncs), (1, 1));
        assert_eq!(after.changes - before.changes, 2, "nothing else is touched");
        drop(first);
    }
}

#[test]
fn a_long_log_takes_little_memory_and_few_extra_syncs() {
    let disk = SimDisk::new();
    let mut opened = open(&disk, 512 << 10);
    let before = disk.counts();
    for index in 1..=1_000 {
        put(&mut opened.log, append(1, index, index + 1));
    }
    let syncs = disk.counts().syncs - before.syncs;
    assert!((1_000..1_060).contains(&syncs), "{syncs} syncs for 1000 writes in 8 segments");
}

/// Writes that arrive while the writer thread is busy share a sync. The first write's callback
/// blocks that thread until the others are queued.
#[test]
fn queued_writes_are_group_committed() {
    let disk = SimDisk::new();
    let mut store =
        DiskPersistence::on(disk.clone()).segment_size(64 << 10).open(&opening()).unwrap();
    let before = disk.counts().syncs;
    let (release, released) = mpsc::channel::<()>();
    let (sender, receiver) = mpsc::channel();
    let first = Done::new(move |result| {
        assert!(result.is_ok());
        released.recv().unwrap();
    });
    assert_eq!(store.log.write(append(1, 1, 2), first).unwrap(), Written::Later);
    for index in 2..100 {
        let sender = sender.clone();
        let done = Done::new(move |result| sender.send((index, result.is_ok())).unwrap());
        store.log.write(append(1, index, index + 1), done).unwrap();
    }
    // The first group may include some of the other writes, but no second group has started.
    release.send(()).unwrap();
    let results: Vec<(u64, bool)> = receiver.iter().take(98).collect();
    assert_eq!(results, (2..100).map(|index| (index, true)).collect::<Vec<_>>());
    let syncs = disk.counts().syncs - before;
    assert!(syncs < 20, "{syncs} syncs for 99 writes");
}

#[test]
fn failed_write_fails_queued_writes_and_poisons_the_store() {
    let disk = SimDisk::new();
    let mut store =
        DiskPersistence::on(disk.clone()).segment_size(64 << 10).open(&opening()).unwrap();
    let (sender, receiver) = mpsc::channel();
    disk.fail_sync(1);
    let mut accepted = 0;
    for index in 1..50 {
        let sender = sender.clone();
        let done = Done::new(move |result| sender.send(result).unwrap());
        match store.log.write(append(1, index, index + 1), done) {
            Ok(_) => accepted += 1,
            Err(error) => {
                assert!(matches!(error, StoreError::Poisoned { .. }), "{error}");
                break;
            }
        }
    }
    drop(sender);
    let results: Vec<Result<(), StoreError>> = receiver.iter().collect();
    assert_eq!(results.len(), accepted);
    assert!(results.iter().all(Result::is_err));
    let error = store.log.write(append(1, 1, 2), Done::new(|_| ())).unwrap_err();
    assert!(matches!(error, StoreError::Poisoned { .. }), "{error}");
}

#[test]
fn store_reports_a_full_disk_and_resumes_when_space_is_freed() {
    let disk = SimDisk::new();
    let persistence = DiskPersistence::on(disk.clone()).segment_size(TINY);
    let mut store = persistence.open(&opening()).unwrap();
    let put = |store: &mut skiff_storage::Store, write| {
        let (sender, receiver) = mpsc::channel();
        store.log.write(write, Done::new(move |result| sender.send(result).unwrap())).unwrap();
        receiver.recv().unwrap()
    };
    disk.limit(Some(4 * TINY));
    let mut next = 1;
    let error = loop {
        match put(&mut store, append(1, next, next + 1)) {
            Ok(()) => next += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(error, StoreError::Full { .. }), "{error}");
    disk.limit(None);
    // The first retry may fail, if its segment was requested while the disk was still full.
    let tries = (0..3).map(|_| put(&mut store, append(1, next, next + 1)));
    assert!(tries.take_while(Result::is_err).count() < 2);
    let read = store.log.reader().read(Index(1), Index(next + 1), usize::MAX).unwrap();
    assert_eq!(read.last().unwrap().index, Index(next));
}
