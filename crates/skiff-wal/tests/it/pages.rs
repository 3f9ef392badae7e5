//! Power cuts that destroy the pages being written, and the detection of a missing tail.

use skiff_core::Write;
use skiff_storage::{Remark, StoreError};
use skiff_wal::{
    disk::sim::{CrashOutcome, PAGE, SimDisk},
    inspect::Inspection,
};

use crate::common::*;

const SIZE: u64 = 32 << 10;

/// Interrupts `work` after each disk operation and calls `check` with each outcome of a power cut.
pub(crate) fn crash_at_each_step<T>(
    disk: &SimDisk,
    work: impl Fn(&SimDisk) -> T,
    mut check: impl FnMut(&SimDisk, &T),
) {
    let whole = disk.fork();
    work(&whole);
    for halt in 0..=whole.counts().changes - disk.counts().changes {
        let halted = disk.fork();
        halted.halt_after(halt);
        let result = work(&halted);
        let outcomes = [
            (CrashOutcome::Drop, None),
            (CrashOutcome::Keep, None),
            (CrashOutcome::Drop, Some(0xa5)),
        ];
        let count = if halted.unsynced().is_empty() { 1 } else { outcomes.len() };
        for (outcome, byte) in &outcomes[..count] {
            let crashed = halted.fork();
            crashed.crash_destroying_pages(|_| outcome.clone(), |_, _| *byte);
            check(&crashed, &result);
        }
    }
}

/// Writes two entries and then `last`, updates SYNCED `records` times, and kills the process.
fn killed(last: &Write, records: usize) -> (SimDisk, Model) {
    let disk = SimDisk::new();
    let mut opened = open(&disk, SIZE);
    put(&mut opened.log, append(1, 1, 3));
    put(&mut opened.log, last.clone());
    disk.limit(Some(0));
    (0..records).for_each(|_| assert!(opened.log.record_synced().unwrap()));
    disk.kill();
    (disk, Model::default().after(&append(1, 1, 3)).after(last))
}

fn fill_page(disk: &SimDisk, name: &str, page: usize, byte: u8) {
    let mut content = disk.content(name).unwrap();
    content[page * PAGE..][..PAGE].fill(byte);
    disk.put(name, content);
}

#[track_caller]
fn assert_tail_is_missing(disk: &SimDisk) {
    let before = disk.counts().changes;
    let error = try_open_with_gaps(disk, SIZE).unwrap_err();
    assert!(error.is_damage() && error.to_string().contains("tail of the log"), "{error}");
    assert_eq!(disk.counts().changes, before);
    let verified = Inspection::of(disk.clone()).unwrap().verify().unwrap_err();
    assert_eq!(verified.to_string(), error.to_string());
}

#[test]
fn page_destroyed_by_a_power_cut_loses_no_acknowledged_data() {
    let run = |disk: &SimDisk, acknowledged: &mut u64| {
        for round in 0..4 {
            let mut opened = try_open(disk, SIZE)?;
            for _ in 0..2 {
                opened.log.record_synced()?;
                try_put(&mut opened.log, append(1, *acknowledged + 1, *acknowledged + 2))?;
                *acknowledged += 1;
            }
            if round == 1 {
                close(opened);
            }
        }
        Ok::<_, StoreError>(())
    };
    let work = |disk: &SimDisk| {
        let mut acknowledged = 0;
        let _interrupted = run(disk, &mut acknowledged);
        acknowledged
    };
    crash_at_each_step(&SimDisk::new(), work, |disk, acknowledged| {
        let opened = open(disk, SIZE);
        assert!(Model::of(&opened).last().index.0 >= *acknowledged);
        let remarks: Vec<_> = opened.recovered.remarks.iter().map(Remark::to_string).collect();
        let remarks = remarks.join("; ");
        for wrong in ["is corrupt", "SYNCED", "never acknowledged"] {
            assert!(!remarks.contains(wrong), "{remarks}");
        }
    });
}

#[test]
fn recovery_survives_two_power_cuts_while_it_rewrites_the_tail() {
    let (disk, model) = killed(&Write { entries: vec![entry(1, 3, 5_000)], ..vote(1, 7) }, 0);
    let work = |disk: &SimDisk| drop(try_open(disk, SIZE));
    crash_at_each_step(&disk, work, |disk, ()| {
        assert_eq!(Inspection::of(disk.clone()).unwrap().verify().unwrap().last, model.last());
        crash_at_each_step(disk, work, |disk, ()| {
            assert_eq!(Model::of(&open(disk, SIZE)), model);
            assert_eq!(disk.content("TAIL"), None);
        });
    });
}

#[test]
fn a_missing_entry_or_vote_is_detected_even_if_the_disk_was_full() {
    for last in [append(1, 3, 4), vote(2, 9)] {
        for (pages, byte) in [(3..4, 0), (3..4, 0xa5), (2..8, 0)] {
            let (disk, _) = killed(&last, 1);
            pages.for_each(|page| fill_page(&disk, &segment(1), page, byte));
            assert_tail_is_missing(&disk);
        }
    }
}

#[test]
fn either_copy_of_the_synced_position_is_enough() {
    for slot in 0..2 {
        let (disk, model) = killed(&vote(2, 9), 2);
        fill_page(&disk, "SYNCED", slot, 0xa5);
        assert_eq!(Model::of(&open(&disk.fork(), SIZE)), model);
        fill_page(&disk, &segment(1), 3, 0);
        assert_tail_is_missing(&disk);
    }
}

#[test]
fn idle_log_stops_updating_the_synced_position() {
    let opened = open(&SimDisk::new(), SIZE);
    assert_eq!([(); 3].map(|()| opened.log.record_synced().unwrap()), [true, true, false]);
}

#[test]
fn a_lost_synced_position_is_reported_once() {
    let (disk, model) = killed(&vote(2, 9), 2);
    disk.take_away("SYNCED");
    for is_reported in [true, false] {
        let opened = open(&disk, SIZE);
        assert_eq!(Model::of(&opened), model);
        let is_about_synced = |remark: &Remark| match remark {
            Remark::UnverifiedEnd(text) => text.contains("SYNCED is missing"),
            _ => false,
        };
        assert_eq!(opened.recovered.remarks.iter().any(is_about_synced), is_reported);
    }
}

/// Only the torn batch shows that the corrupt one before it was synced, and recovery overwrites it.
#[test]
fn overwriting_a_torn_batch_does_not_hide_corruption_before_it() {
    let (disk, _) = killed(&append(1, 3, 4), 0);
    fill_page(&disk, &segment(1), 2, 0);
    flip(&disk, &segment(1), 3 * PAGE + 200);
    let work = |disk: &SimDisk| drop(try_open_with_gaps(disk, SIZE));
    crash_at_each_step(&disk, work, |disk, ()| {
        assert!(try_open(disk, SIZE).unwrap_err().is_damage())
    });
}

#[test]
fn a_kill_and_a_power_cut_never_destroy_both_copies_of_the_synced_position() {
    let (disk, _) = killed(&vote(2, 9), 0);
    for _ in 0..2 {
        let opened = open(&disk, SIZE);
        disk.halt_after(1);
        opened.log.record_synced().unwrap_err();
        disk.kill();
    }
    disk.crash_destroying_pages(|_| CrashOutcome::Drop, |_, _| Some(0));
    assert_eq!(open(&disk, SIZE).recovered.remarks, []);
}

#[test]
fn a_directory_with_only_the_synced_position_is_not_new() {
    let (disk, _) = killed(&vote(2, 9), 1);
    ["IDENTITY", &segment(1)].iter().for_each(|name| disk.take_away(name));
    assert!(try_open(&disk, SIZE).unwrap_err().is_damage());
}

#[test]
fn losing_the_copy_of_a_destroyed_batch_is_detected() {
    let (disk, model) = killed(&append(1, 3, 4), 0);
    disk.limit(None);
    let start = |disk: &SimDisk| try_open(disk, SIZE).is_ok();
    crash_at_each_step(&disk, start, |once, _| {
        if once.content("TAIL").is_none() {
            return;
        }
        crash_at_each_step(once, start, |twice, _| {
            twice.take_away("TAIL");
            match try_open(twice, SIZE) {
                Ok(opened) => assert_eq!(Model::of(&opened), model),
                Err(error) => assert!(error.is_damage(), "{error}"),
            }
        });
    });
}
