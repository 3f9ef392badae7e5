//! Runs out of disk space at many different offsets. No stored data may be lost, and writes must
//! succeed again once space is freed.

use skiff_core::{Position, Write};
use skiff_storage::{
    Identity, InstanceId, LogReader, Persistence, SnapshotMeta, SnapshotStore, Standing, StoreError,
};
use skiff_wal::{
    DiskPersistence, Opened,
    disk::{
        Disk, DiskFile,
        sim::{CrashOutcome, SimDisk},
    },
};

use crate::common::*;

/// The amounts of free space to test, below `to`: all near a page boundary, and a sample of the
/// rest.
fn free_spaces(to: u64) -> impl Iterator<Item = u64> {
    let step = 11 * (to / 2_400).max(1);
    (0..to).filter(move |space| space % step == 0 || (space + 4) % 4_096 < 8)
}

fn used(disk: &SimDisk) -> u64 {
    let names = disk.list().unwrap();
    names.iter().map(|name| disk.content(name).unwrap().len() as u64).sum()
}

/// Returns a log whose segment has space for one more small batch.
fn nearly_full_segment() -> (SimDisk, Model) {
    let disk = SimDisk::new();
    let mut opened = open(&disk, TINY);
    let write = append(1, 1, 2);
    put(&mut opened.log, write.clone());
    (disk, Model::default().after(&write))
}

/// Opens the log on a copy of the disk, then leaves only `space` bytes free.
fn open_with_space(disk: &SimDisk, space: u64) -> (SimDisk, Opened<SimDisk>) {
    let disk = disk.fork();
    let opened = open(&disk, TINY);
    disk.limit(Some(used(&disk) + space));
    (disk, opened)
}

/// Checks the log's contents after a power cut, and after a restart without one.
#[track_caller]
fn assert_recovers(disk: &SimDisk, model: &Model, context: &str) {
    for outcome in [CrashOutcome::Drop, CrashOutcome::Keep] {
        let image = disk.fork();
        image.crash(|_| outcome.clone());
        assert_eq!(Model::of(&open(&image, TINY)), *model, "{context}");
    }
    assert_eq!(Model::of(&open(&disk.fork(), TINY)), *model, "{context}");
}

#[track_caller]
fn assert_full<T>(result: Result<T, StoreError>, context: &str) {
    match result.map(drop) {
        Err(StoreError::Full { .. }) => {}
        other => panic!("{context}: {other:?}"),
    }
}

#[test]
fn full_disk_during_segment_roll_is_recoverable() {
    let (disk, model) = nearly_full_segment();
    let mut refused = 0;
    let mut accepted = 0;
    for space in free_spaces(SMALLEST + 600) {
        let context = format!("{space} bytes free");
        let (disk, mut opened) = open_with_space(&disk, space);
        let writes = [append(1, 2, 3), append(1, 3, 4)];
        let mut model = model.clone();
        for write in &writes {
            match try_put(&mut opened.log, write.clone()) {
                Ok(()) => {
                    accepted += 1;
                    model = model.after(write);
                }
                Err(error) => {
                    refused += 1;
                    assert_full(Err::<(), _>(error), &context);
                    assert_full(try_put(&mut opened.log, write.clone()), &context);
                    if space % 2 == 0 {
                        assert_recovers(&disk, &model, &context);
                    }
                    disk.limit(None);
                    put(&mut opened.log, write.clone());
                    model = model.after(write);
                }
            }
        }
        disk.crash(|_| CrashOutcome::Drop);
        assert_eq!(Model::of(&open(&disk, TINY)), model, "{context}");
    }
    assert!(refused > 200 && accepted > 50, "{refused} refused, {accepted} taken");
}

#[test]
fn full_disk_during_identity_write_keeps_the_old_identity() {
    let (disk, model) = nearly_full_segment();
    let mut refused = 0;
    for space in free_spaces(200) {
        let context = format!("{space} bytes free");
        let (disk, mut opened) = open_with_space(&disk, space);
        let old = opened.identity.clone();
        let instance = Some(InstanceId(3));
        let new = Identity { standing: Standing::Member, instance, ..old.clone() };
        let Err(error) = opened.log.identify(&new) else { continue };
        refused += 1;
        assert_full(Err::<(), _>(error), &context);
        let image = disk.fork();
        image.crash(|_| CrashOutcome::Keep);
        assert_eq!(open(&image, TINY).identity, Identity { boot: old.boot + 1, ..old });
        disk.limit(None);
        put(&mut opened.log, append(1, 2, 3));
        opened.log.identify(&new).unwrap();
        disk.crash(|_| CrashOutcome::Drop);
        let opened = open(&disk, TINY);
        assert_eq!(opened.identity, Identity { boot: new.boot + 1, ..new });
        assert_eq!(Model::of(&opened), model.after(&append(1, 2, 3)));
    }
    assert!((5..20).contains(&refused), "{refused}");
}

#[test]
fn full_disk_during_snapshot_save_is_recoverable() {
    let (disk, model) = nearly_full_segment();
    let meta =
        |index| SnapshotMeta { position: Position::new(1, index), ..SnapshotMeta::default() };
    let content = [7; 300];
    let newest = |opened: &Opened<SimDisk>| opened.snapshots.newest().unwrap();
    let old = meta(1);
    let new = meta(2);
    {
        let opened = open(&disk, TINY);
        opened.snapshots.save(&old, b"old").unwrap();
    }
    let mut refused = 0;
    for space in free_spaces(500) {
        let context = format!("{space} bytes free");
        let (disk, mut opened) = open_with_space(&disk, space);
        let Err(error) = opened.snapshots.save(&new, &content) else { continue };
        refused += 1;
        assert_full(Err::<(), _>(error), &context);
        assert_eq!(newest(&opened).unwrap().0, old, "{context}");
        let image = disk.fork();
        image.crash(|_| CrashOutcome::Keep);
        assert_eq!(newest(&open(&image, TINY)).unwrap().0, old, "{context}");
        disk.limit(None);
        put(&mut opened.log, append(1, 2, 3));
        opened.snapshots.save(&new, &content).unwrap();
        disk.crash(|_| CrashOutcome::Drop);
        let opened = open(&disk, TINY);
        assert_eq!(newest(&opened).unwrap(), (new.clone(), content.to_vec().into()));
        assert_eq!(Model::of(&opened), model.after(&append(1, 2, 3)));
    }
    assert!((30..50).contains(&refused), "{refused}");
}

/// Returns the numbers of all segment files, in ascending order.
fn numbers(disk: &SimDisk) -> Vec<u64> {
    let names = disk.list().unwrap();
    let numbers = names.iter().filter_map(|name| name.strip_prefix("log-")?.parse().ok());
    let mut numbers: Vec<u64> = numbers.collect();
    numbers.sort_unstable();
    numbers
}

/// Retries on a full disk must not use up segment numbers. The cases are no free space, space for
/// part of a segment, and a large entry.
#[test]
fn failed_segment_creation_consumes_no_segment_number() {
    for (space, size) in [(0, 30), (700, 30), (TINY, 3 * 2_048)] {
        let (disk, mut model) = nearly_full_segment();
        let (disk, mut opened) = open_with_space(&disk, space);
        let mut write = |index: u64| {
            let write = Write { entries: vec![entry(1, index, size)], ..append(1, index, index) };
            let result = try_put(&mut opened.log, write.clone());
            if result.is_ok() {
                model = model.after(&write);
            }
            result
        };
        let first = (2..9).find(|index| write(*index).is_err()).unwrap();
        let last = numbers(&disk).pop().unwrap();
        let before = used(&disk);
        for _ in 0..50 {
            assert_full(write(first), "retry");
            assert_eq!(used(&disk), before, "a partial segment remains");
        }
        disk.limit(None);
        write(first).unwrap();
        assert_eq!(numbers(&disk).pop(), Some(last + 1), "{space} bytes free");
        assert_recovers(&disk, &model, "after freeing space");
    }
}

/// The reported free space includes the unused parts of preallocated segments.
#[test]
fn log_reports_its_writable_space_as_free_space() {
    const PLENTY: u64 = 1 << 20;
    let disk = SimDisk::new();
    let mut opened = open(&disk, TINY);
    let reader = opened.log.reader();
    assert_eq!(reader.room(), None, "there is no limit");
    disk.limit(Some(PLENTY));
    let space = reader.room().unwrap();
    assert_eq!((space.total, space.step, space.path), (PLENTY, SMALLEST, disk.path("")));
    let mut before = space.free;
    let mut index = 1;
    while numbers(&disk).len() < 9 {
        put(&mut opened.log, append(1, index, index + 1));
        index += 1;
        let free = reader.room().unwrap().free;
        // An append uses one batch, and on a rollover also a link batch and a segment header.
        assert!(free < before && before - free <= SMALLEST, "{before}, then {free}");
        before = free;
    }
    // After a reset, all segments but the last are deleted or recycled.
    let last = index - 1;
    put(&mut opened.log, begin_after(1, last, append(1, index, index + 1)));
    let free = reader.room().unwrap().free;
    assert!(free > before + 4 * SMALLEST, "{before}, then {free}");
    disk.limit(Some(0));
    let space = reader.room().unwrap();
    assert_eq!((space.total, space.free < 4 * SMALLEST), (used(&disk), true), "{space:?}");
    assert!(space.free > 0, "preallocated space must count as free");
}

#[test]
fn a_partly_allocated_segment_does_not_change_the_free_space() {
    let disk = SimDisk::new();
    let opened = open(&disk, TINY);
    let reader = opened.log.reader();
    disk.limit(Some(1 << 30));
    let before = reader.room().unwrap();
    allocate(&disk, 100, SMALLEST / 2);
    assert_eq!(reader.room().unwrap(), before);
}

#[test]
fn a_segment_allocated_during_a_measurement_counts_once() {
    let disk = SimDisk::new();
    let opened = open(&disk, TINY);
    let reader = opened.log.reader();
    disk.limit(Some(1 << 30));
    let before = reader.room().unwrap();
    let allocator =
        std::thread::spawn(move || (100..1_100).for_each(|it| allocate(&disk, it, SMALLEST)));
    while !allocator.is_finished() {
        assert!(reader.room().unwrap().free <= before.free);
    }
    allocator.join().unwrap();
}

fn allocate(disk: &SimDisk, number: u64, size: u64) {
    let zeros = vec![0; size.try_into().unwrap()];
    disk.create(&format!("log-{number:020}")).unwrap().write_at(&zeros, 0).unwrap();
}

/// Includes the case in which the open marker needs a new segment.
#[test]
fn full_disk_during_open_loses_no_entries() {
    let (disk, mut model) = nearly_full_segment();
    let mut opened = open(&disk, TINY);
    for index in 2..6 {
        drop(opened);
        disk.kill();
        let mut refused = 0;
        for space in free_spaces(SMALLEST + 8_500) {
            let context = format!("{index} entries, {space} bytes free");
            let disk = disk.fork();
            let before = used(&disk);
            disk.limit(Some(before + space));
            let Err(error) = try_open(&disk, TINY) else { continue };
            refused += 1;
            assert_full(Err::<(), _>(error), &context);
            assert!(used(&disk) <= before, "{context}: it has left {}", used(&disk) - before);
            // Repeated failures to open lose nothing either.
            if space % 2 == 0 {
                (0..5).for_each(|_| assert_full(try_open(&disk, TINY), &context));
                assert_recovers_with_space(&disk, &model, &context);
            }
        }
        assert!(refused > 8, "{refused}");
        opened = open(&disk, TINY);
        let write = append(1, index, index + 1);
        put(&mut opened.log, write.clone());
        model = model.after(&write);
    }
}

#[track_caller]
fn assert_recovers_with_space(disk: &SimDisk, model: &Model, context: &str) {
    let disk = disk.fork();
    disk.limit(None);
    assert_recovers(&disk, model, context);
}

#[test]
fn full_disk_during_log_creation_is_recoverable() {
    let mut refused = 0;
    for space in free_spaces(SMALLEST + 8_500) {
        let context = format!("{space} bytes free");
        let disk = SimDisk::new();
        disk.limit(Some(space));
        let Err(error) = try_open(&disk, TINY) else { continue };
        refused += 1;
        assert_full(Err::<(), _>(error), &context);
        assert_full(try_open(&disk, TINY), &context);
        let power_cut = disk.fork();
        power_cut.crash(|_| if space % 2 == 0 { CrashOutcome::Keep } else { CrashOutcome::Drop });
        for disk in [power_cut, disk] {
            disk.limit(None);
            let mut opened = open(&disk, TINY);
            assert_eq!(
                (Model::of(&opened), opened.identity.boot),
                (Model::default(), 1),
                "{context}"
            );
            put(&mut opened.log, append(1, 1, 2));
        }
    }
    assert!(refused > 200, "{refused}");
}

#[test]
fn a_start_that_needs_a_new_segment_takes_that_before_its_start_space() {
    const SEGMENT: u64 = 64 << 10;
    // After one of these numbers of writes, the start's own record no longer fits the segment.
    for writes in 8..16 {
        let full = SimDisk::new();
        let mut opened = open(&full, SEGMENT);
        for index in 1..=writes {
            put(&mut opened.log, append(1, index, index + 1));
        }
        let with_space = |space| {
            let disk = full.fork();
            disk.limit(Some(used(&disk) + space));
            disk
        };
        let mut spaces = (0..2 * SEGMENT).step_by(4_096);
        let enough = spaces.find(|space| try_open(&with_space(*space), SEGMENT).is_ok()).unwrap();
        let persistence = DiskPersistence::on(with_space(enough)).segment_size(SEGMENT);
        assert!(persistence.open(&opening()).is_ok(), "{writes} writes, {enough} bytes free");
    }
}

#[test]
fn a_log_that_has_filled_its_volume_restarts_votes_and_shrinks() {
    const SEGMENT: u64 = 1 << 20;
    let disk = SimDisk::new();
    let start = || DiskPersistence::on(disk.clone()).segment_size(SEGMENT).open(&opening());
    drop(start().unwrap());
    // Less than a segment is free.
    disk.limit(Some(used(&disk) + SEGMENT / 2));
    let mut last = 0;
    for term in 1..10 {
        drop(start().unwrap());
        let mut opened = open(&disk, SEGMENT);
        while try_put(&mut opened.log, append(term, last + 1, last + 2)).is_ok() {
            last += 1;
        }
        put(&mut opened.log, vote(term + 1, 7));
    }
    assert!(last > 200, "{last}");
    let mut opened = open(&disk, SEGMENT);
    assert_eq!(opened.recovered.last.index.0, last);
    put(&mut opened.log, begin_after(10, 1_000, append(10, 1_001, 1_002)));
}
