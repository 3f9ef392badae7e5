//! Corruption in the middle of a log: the gap of lost entries that it leaves, and its repair.

use skiff_core::{Entry, Index, Position, Write};
use skiff_storage::{Gap, LogReader, StoreError};
use skiff_wal::{
    Opened, Place,
    disk::{
        Disk,
        sim::{CrashOutcome, SimDisk},
    },
};

use crate::common::*;

/// Returns a log with truncations and several segments, and its expected contents.
fn history() -> (SimDisk, Model) {
    let disk = SimDisk::new();
    let mut opened = open(&disk, TINY);
    let writes = [
        append(1, 1, 5),
        append(1, 5, 9),
        vote(2, 3),
        append(3, 9, 11),
        truncate(7, append(4, 7, 8)),
        append(4, 8, 14),
        truncate(12, append(6, 12, 13)),
        append(6, 13, 15),
        append(7, 15, 16),
    ];
    let mut model = Model::default();
    for write in writes {
        model = model.after(&write);
        put(&mut opened.log, write);
    }
    close(opened);
    (disk, model)
}

fn corrupt(disk: &SimDisk, place: Place) {
    let name = segment(place.segment);
    let mut content = disk.content(&name).unwrap();
    let at = usize::try_from(place.offset).unwrap() + 40;
    content[at] ^= 1;
    disk.put(&name, content);
}

/// Returns the names of the repair files.
fn repair_files(disk: &SimDisk) -> Vec<String> {
    disk.list().unwrap().into_iter().filter(|name| name.starts_with("mend-")).collect()
}

#[track_caller]
fn open_with_gaps(disk: &SimDisk) -> Opened<SimDisk> {
    match try_open_with_gaps(disk, TINY) {
        Ok(opened) => opened,
        Err(error) => panic!("cannot open: {error}"),
    }
}

/// Checks that the entries after the last gap are intact, and that reads inside a gap fail.
fn check_before_repair(opened: &Opened<SimDisk>, model: &Model) {
    let gaps = &opened.recovered.holes;
    let last_gap = gaps.last().map_or(Index::ZERO, |gap| gap.last.index);
    assert_eq!(opened.recovered.last, model.last());
    assert_eq!(opened.recovered.hard_state, model.hard_state);
    for entry in &model.entries {
        let read = opened.log.reader().read(entry.index, entry.index.next(), 0);
        if entry.index > last_gap {
            assert_eq!(read.unwrap(), std::slice::from_ref(entry));
        }
    }
    for gap in gaps {
        let index = gap.last.index;
        assert_eq!(Some(gap.last), entry_of(model, index).map(Entry::position));
        for index in (gap.first.0..=index.0).map(Index) {
            let read = opened.log.reader().read(index, index.next(), 0);
            assert!(matches!(read, Err(StoreError::Corrupt { .. })), "{index}: {read:?}");
        }
    }
}

fn entry_of(model: &Model, index: Index) -> Option<&Entry> {
    model.entries.iter().find(|entry| entry.index == index)
}

/// Fills all gaps from `model`, `chunk` entries at a time, as a peer would. Returns the number of
/// chunks.
fn repair(opened: &mut Opened<SimDisk>, model: &Model, chunk: u64) -> usize {
    let mut chunks = 0;
    while let Some(Gap { first, last, .. }) = opened.recovered.holes.last().cloned() {
        let from = first.0.max((last.index.0 + 1).saturating_sub(chunk));
        let prev = match entry_of(model, Index(from - 1)) {
            Some(entry) => entry.position(),
            None => model.base,
        };
        let range = from..=last.index.0;
        let entries: Vec<Entry> =
            range.map(|index| entry_of(model, Index(index)).unwrap().clone()).collect();
        opened.log.mend(prev, &entries).unwrap();
        opened.recovered = opened.log.reload().unwrap();
        chunks += 1;
        assert!(chunks < 100, "repair does not finish: {:?}", opened.recovered.holes);
    }
    chunks
}

#[track_caller]
fn assert_repairs(disk: &SimDisk, model: &Model, chunk: u64) {
    let mut opened = open_with_gaps(disk);
    check_before_repair(&opened, model);
    repair(&mut opened, model, chunk);
    assert_eq!(Model::of(&opened), *model);
    // The repair survives a restart, and the log accepts new writes.
    drop(opened);
    disk.kill();
    let mut opened = open(disk, TINY);
    assert_eq!(Model::of(&opened), *model);
    let next = model.last().index.0 + 1;
    let write = append(9, next, next + 3);
    let model = model.after(&write);
    put(&mut opened.log, write);
    close(opened);
    assert_eq!(Model::of(&open(disk, TINY)), model);
}

#[test]
fn any_single_corrupt_batch_is_repaired() {
    let (disk, model) = history();
    let all = batches(&disk);
    let mut gaps = 0;
    // Skip the last batch, which is the close marker.
    for place in &all[..all.len() - 1] {
        for chunk in [1, 2, 100] {
            let disk = disk.fork();
            corrupt(&disk, *place);
            gaps += open_with_gaps(&disk.fork()).recovered.holes.len();
            assert_repairs(&disk, &model, chunk);
        }
    }
    assert!(gaps >= 15, "{gaps}");
}

#[test]
fn any_two_corrupt_batches_are_repaired() {
    let (disk, model) = history();
    let all = batches(&disk);
    let all = &all[..all.len() - 1];
    for (at, one) in all.iter().enumerate() {
        for other in &all[at + 1..] {
            for chunk in [1, 100] {
                let disk = disk.fork();
                corrupt(&disk, *one);
                corrupt(&disk, *other);
                assert_repairs(&disk, &model, chunk);
            }
        }
    }
}

#[test]
fn log_is_repaired_when_all_but_the_last_batch_are_corrupt() {
    let (disk, model) = history();
    let all = batches(&disk);
    all[..all.len() - 2].iter().for_each(|place| corrupt(&disk, *place));
    assert_repairs(&disk, &model, 3);
}

#[test]
fn missing_or_empty_segment_is_repaired() {
    let (disk, model) = history();
    let newest = batches(&disk).last().unwrap().segment;
    assert!(newest > 2);
    for number in 1..newest {
        for empty in [false, true] {
            let disk = disk.fork();
            if empty {
                disk.put(&segment(number), Vec::new());
            } else {
                disk.take_away(&segment(number));
            }
            assert_repairs(&disk, &model, 2);
        }
    }
}

/// Each batch header names its own log and location, so recovery can do without the segment header.
#[test]
fn corrupt_segment_header_loses_no_entries() {
    let (disk, model) = history();
    let newest = batches(&disk).last().unwrap().segment;
    for number in 1..=newest {
        let disk = disk.fork();
        corrupt(&disk, Place { segment: number, offset: 0 });
        let opened = open_with_gaps(&disk);
        assert_eq!(opened.recovered.holes, []);
        assert_eq!(Model::of(&opened), model);
    }
}

/// Corruption of a repair file reopens the gap that the file had filled.
#[test]
fn corrupt_repair_file_is_kept_and_its_gap_is_repaired_again() {
    let (disk, model) = history();
    corrupt(&disk, batches(&disk)[1]);
    let mut opened = open_with_gaps(&disk);
    repair(&mut opened, &model, 100);
    drop(opened);
    let name = repair_files(&disk).remove(0);
    let mut content = disk.content(&name).unwrap();
    content[600] ^= 1;
    disk.put(&name, content);
    assert_repairs(&disk, &model, 100);
    assert!(repair_files(&disk).contains(&name), "the corrupt {name} was deleted");
}

/// The corrupt batch had replaced earlier entries, which now reappear. Recovery detects this when
/// the repaired entries do not match their predecessor's term, and extends the gap.
#[test]
fn gap_extends_back_over_entries_replaced_by_the_corrupt_batch() {
    let disk = SimDisk::new();
    let mut opened = open(&disk, 64 << 10);
    let writes = [append(1, 1, 9), truncate(4, append(2, 4, 12)), append(2, 12, 14)];
    let model = writes.iter().fold(Model::default(), |model, write| model.after(write));
    writes.into_iter().for_each(|write: Write| put(&mut opened.log, write));
    close(opened);
    corrupt(&disk, batches(&disk)[2]);
    let mut opened = open_with_gaps(&disk);
    let gap = opened.recovered.holes[0].clone();
    assert_eq!((gap.first, gap.last), (Index(9), Position::new(2, 11)));
    let entries: Vec<Entry> = model.entries[8..11].to_vec();
    opened.log.mend(Position::new(2, 8), &entries).unwrap();
    let gap = opened.log.reload().unwrap().holes[0].clone();
    assert_eq!((gap.first, gap.last), (Index(8), Position::new(2, 8)));
    drop(opened);
    assert_repairs(&disk, &model, 2);
}

/// The corrupt batch had replaced earlier entries, and a snapshot now covers some of their indexes.
#[test]
fn gap_starts_after_a_compaction_point_among_replaced_entries() {
    for base in 4..=13 {
        let disk = SimDisk::new();
        let mut opened = open(&disk, 64 << 10);
        let compact_to = Some(Position::new(2, base));
        let writes = [
            append(1, 1, 9),
            truncate(4, append(2, 4, 12)),
            append(2, 12, 14),
            Write { compact_to, ..append(2, 14, 16) },
        ];
        let model = writes.iter().fold(Model::default(), |model, write| model.after(write));
        writes.into_iter().for_each(|write| put(&mut opened.log, write));
        close(opened);
        corrupt(&disk, batches(&disk)[2]);
        let first = open_with_gaps(&disk.fork()).recovered.holes.first().map(|gap| gap.first);
        assert_eq!(first, (base < 11).then_some(Index(base + 1)));
        assert_repairs(&disk, &model, 2);
    }
}

/// The compaction record is corrupt, and the compaction point lies inside an earlier gap.
#[test]
fn corrupt_compaction_into_another_corrupt_batch_is_repaired() {
    let disk = SimDisk::new();
    let mut opened = open(&disk, 64 << 10);
    let compact_to = Some(Position::new(1, 10));
    let writes = [
        append(1, 1, 9),
        append(1, 9, 12),
        append(1, 12, 20),
        Write { compact_to, ..append(1, 20, 21) },
        append(1, 21, 22),
    ];
    let model = writes.iter().fold(Model::default(), |model, write| model.after(write));
    writes.into_iter().for_each(|write| put(&mut opened.log, write));
    close(opened);
    let all = batches(&disk);
    [all[2], all[4]].into_iter().for_each(|place| corrupt(&disk, place));
    let gaps = open_with_gaps(&disk.fork()).recovered.holes;
    let gaps: Vec<_> = gaps.iter().map(|gap| (gap.first.0, gap.last.index.0)).collect();
    assert_eq!(gaps, [(11, 11), (20, 20)]);
    assert_repairs(&disk, &model, 2);
}

/// The oldest remaining segment predates the compaction. Its readable entries must be kept, since
/// no other node may have them.
#[test]
fn corrupt_batch_in_the_first_segment_loses_only_its_own_entries() {
    let disk = SimDisk::new();
    let mut opened = open(&disk, TINY);
    let mut writes: Vec<Write> = (1..40).map(|index| append(1, index, index + 1)).collect();
    writes.push(Write { compact_to: Some(Position::new(1, 20)), ..append(1, 40, 41) });
    let model = writes.iter().fold(Model::default(), |model, write| model.after(write));
    writes.into_iter().for_each(|write| put(&mut opened.log, write));
    close(opened);
    let all = batches(&disk);
    assert!(all[0].segment > 1, "no segment was compacted");
    let mut gaps = 0;
    for place in &all[1..all.len() - 2] {
        let disk = disk.fork();
        corrupt(&disk, *place);
        for gap in open_with_gaps(&disk.fork()).recovered.holes {
            assert_eq!(gap.first, gap.last.index, "{place:?}");
            gaps += 1;
        }
        assert_repairs(&disk, &model, 2);
    }
    assert!(gaps > 15, "{gaps}");
}

/// A later write truncates the log inside or just after the corrupt range.
#[test]
fn gap_overlapped_by_a_later_truncation_is_repaired() {
    for from in 4..12 {
        let disk = SimDisk::new();
        let mut opened = open(&disk, 64 << 10);
        let writes = [
            append(1, 1, 4),
            append(1, 4, 9),
            append(1, 9, 11),
            truncate(from.min(11), append(3, from.min(11), 13)),
        ];
        let model = writes.iter().fold(Model::default(), |model, write| model.after(write));
        writes.into_iter().for_each(|write| put(&mut opened.log, write));
        close(opened);
        corrupt(&disk, batches(&disk)[2]);
        assert_repairs(&disk, &model, 2);
    }
}

/// The corrupt entries exist on no other node, and the cluster has committed different ones at
/// their indexes. The node adopts the committed entry at the gap's end, then repairs backwards.
#[test]
fn gap_in_uncommitted_entries_is_repaired_with_their_replacements() {
    for conflict in 5..=9 {
        let disk = SimDisk::new();
        let mut opened = open(&disk, 64 << 10);
        let writes = [append(1, 1, 9), append(3, 9, 11), append(3, 11, 13)];
        writes.into_iter().for_each(|write| put(&mut opened.log, write));
        close(opened);
        corrupt(&disk, batches(&disk)[2]);
        let mut opened = open_with_gaps(&disk);
        let gap = opened.recovered.holes[0].clone();
        assert_eq!((gap.first, gap.last), (Index(9), Position::new(3, 10)));
        // The log of the other members.
        let mut model = Model::default().after(&append(1, 1, conflict));
        model = model.after(&append(4, conflict, 11));
        opened.log.end_with(model.entries.last().unwrap()).unwrap();
        drop(opened);
        disk.kill();
        let mut opened = open_with_gaps(&disk);
        let gap = opened.recovered.holes[0].clone();
        assert_eq!((gap.first, gap.last), (Index(9), Position::new(4, 10)));
        repair(&mut opened, &model, 1);
        assert_eq!(Model::of(&opened).entries, model.entries);
    }
}

/// Cuts the power after each disk operation of opening and repairing the log. Unsynced writes are
/// kept, lost or torn.
#[test]
fn repair_survives_a_power_cut_at_every_operation() {
    let (intact, model) = history();
    let all = batches(&intact);
    for place in [all[1], all[4], all[all.len() - 2]] {
        let corrupted = intact.fork();
        corrupt(&corrupted, place);
        for operations in 0.. {
            let mut is_done = false;
            for outcome in
                [CrashOutcome::Keep, CrashOutcome::Drop, CrashOutcome::Tear(vec![true, false])]
            {
                let disk = corrupted.fork();
                disk.halt_after(operations);
                if let Ok(mut opened) = try_open_with_gaps(&disk, TINY) {
                    is_done = try_repair(&mut opened, &model);
                }
                disk.crash(|_| outcome.clone());
                assert_repairs(&disk, &model, 2);
            }
            if is_done {
                break;
            }
            assert!(operations < 200, "repair makes no progress");
        }
    }
}

/// Repairs one entry at a time until the disk fails. Returns `true` if all gaps were filled.
fn try_repair(opened: &mut Opened<SimDisk>, model: &Model) -> bool {
    while let Some(gap) = opened.recovered.holes.last().cloned() {
        let prev = entry_of(model, gap.last.index.prev()).map_or(model.base, Entry::position);
        let entry = entry_of(model, gap.last.index).unwrap().clone();
        if opened.log.mend(prev, &[entry]).is_err() {
            return false;
        }
        let Ok(recovered) = opened.log.reload() else { return false };
        opened.recovered = recovered;
    }
    true
}

#[test]
fn repair_with_empty_or_noncontiguous_entries_is_refused() {
    let (disk, model) = history();
    corrupt(&disk, batches(&disk)[1]);
    let mut opened = open_with_gaps(&disk);
    let entry = model.entries[2].clone();
    for (prev, entries) in [
        (Position::new(1, 1), vec![entry.clone()]),
        (Position::new(1, 2), vec![entry.clone(), entry]),
        (Position::new(1, 2), Vec::new()),
    ] {
        let refused = opened.log.mend(prev, &entries).unwrap_err();
        assert!(matches!(refused, StoreError::Misuse(_)), "{refused}");
    }
    assert!(repair_files(&disk).is_empty());
}
