//! Read errors and full disks.

use super::*;

#[test]
fn a_failed_read_is_tried_once_more() {
    let (disk, model) = ten_entries(TINY);
    let opened = open(&disk, TINY);
    let read = || opened.log.reader().read(Index(1), Index(11), usize::MAX);
    disk.fail_reads(1);
    assert_eq!(read().unwrap(), model.entries);
    // If the read-ahead fails twice, the reader falls back to the requested range.
    disk.fail_reads(2);
    assert_eq!(read().unwrap(), model.entries);
    disk.fail_reads(4);
    assert!(matches!(read(), Err(StoreError::Io { .. })));
    assert_eq!(read().unwrap(), model.entries);
}

#[test]
fn log_keeps_entries_on_a_full_disk_and_resumes_when_space_is_freed() {
    let disk = SimDisk::new();
    let mut opened = open(&disk, TINY);
    let mut model = Model::default();
    disk.limit(Some(4 * SMALLEST));
    let mut next = 1;
    let error = loop {
        let write = append(1, next, next + 1);
        match try_put(&mut opened.log, write.clone()) {
            Ok(()) => (model, next) = (model.after(&write), next + 1),
            Err(error) => break error,
        }
    };
    assert!(matches!(error, StoreError::Full { .. }), "{error}");
    let error = try_put(&mut opened.log, append(1, next, next + 1)).unwrap_err();
    assert!(matches!(error, StoreError::Full { .. }), "{error}");
    let image = disk.fork();
    image.crash(|_| CrashOutcome::Drop);
    assert_recovers(&image, TINY, &model);
    disk.limit(None);
    let write = append(1, next, next + 5);
    put(&mut opened.log, write.clone());
    drop(opened);
    disk.crash(|_| CrashOutcome::Drop);
    assert_recovers(&disk, TINY, &model.after(&write));
}

#[test]
fn write_of_several_batches_is_refused_as_a_whole_on_a_full_disk() {
    let disk = SimDisk::new();
    let mut opened = open(&disk, TINY);
    disk.limit(Some(4 * SMALLEST));
    let error = try_put(&mut opened.log, append(1, 1, 100)).unwrap_err();
    assert!(matches!(error, StoreError::Full { .. }), "{error}");
    disk.limit(None);
    put(&mut opened.log, append(1, 1, 100));
    drop(opened);
    disk.crash(|_| CrashOutcome::Drop);
    assert_recovers(&disk, TINY, &Model::default().after(&append(1, 1, 100)));
}

/// Only a copy-on-write file system refuses a batch within an allocated segment.
#[test]
fn partial_write_on_a_full_disk_poisons_the_log() {
    let trial = SimDisk::new();
    let mut opened = open(&trial, TINY);
    let before = trial.counts().writes;
    put(&mut opened.log, append(1, 1, 100));
    let last_batch = trial.counts().writes - before;

    let disk = SimDisk::new();
    let mut opened = open(&disk, TINY);
    disk.refuse_write(last_batch);
    let error = try_put(&mut opened.log, append(1, 1, 100)).unwrap_err();
    assert!(matches!(error, StoreError::Poisoned { .. }), "{error}");
    drop(opened);
    disk.crash(|_| CrashOutcome::Drop);
    let found = Model::of(&open(&disk, TINY));
    assert!(Model::default().states_during(&append(1, 1, 100)).contains(&found));
}
