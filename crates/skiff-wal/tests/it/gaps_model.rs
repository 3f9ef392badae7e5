//! Property test: repair restores a random log after random corruption, with any chunk size. Set
//! `PROPTEST_CASES=10000` for a longer run.

use std::env;

use proptest::{
    collection::vec,
    prelude::{ProptestConfig, any, proptest},
    sample::Index as Pick,
};
use skiff_core::{Entry, Index, Position, Write};
use skiff_storage::{LogReader, StoreError};
use skiff_wal::{
    Opened, Place,
    disk::sim::SimDisk,
    inspect::{Finding, Inspection},
};

use crate::common::*;

fn config() -> ProptestConfig {
    let config = ProptestConfig { failure_persistence: None, ..ProptestConfig::default() };
    match env::var_os("PROPTEST_CASES") {
        Some(_) => config,
        None => ProptestConfig { cases: 250, ..config },
    }
}

/// The parameters of a write: its kind, a count or distance, and the size of its entries.
type Step = (u8, u8, u16);

/// Converts a step to a write that is valid for the log in `model`.
fn write(model: &Model, (kind, by, size): Step) -> Write {
    let last = model.last();
    let entries = |term: u64, from: u64, count: u64| -> Vec<Entry> {
        (from..from + count).map(|index| entry(term, index, usize::from(size % 700))).collect()
    };
    let term = last.term.0.max(1);
    let next = last.index.0 + 1;
    let by = u64::from(by);
    let term_now = model.hard_state.term.0.max(term);
    match kind % 8 {
        0 => vote(term_now + 1, u128::from(by) + 1),
        // A leader of a later term replaces a suffix of the log.
        1 | 2 if !model.entries.is_empty() => {
            let from = next - 1 - by % (model.entries.len() as u64);
            let write = Write {
                entries: entries(term_now + 1, from, 1 + by % 3),
                ..append(term_now + 1, 1, 1)
            };
            truncate(from, write)
        }
        3 if !model.entries.is_empty() && by % 2 == 0 => {
            let base = model.entries[usize::from(size) % model.entries.len()].position();
            Write { compact_to: Some(base), ..append(term_now, 1, 1) }
        }
        3 if by % 5 == 0 => begin_after(term_now, next + by, append(term_now, 1, 1)),
        _ => Write { entries: entries(term, next, 1 + by % 6), ..append(term_now, 1, 1) },
    }
}

/// Corrupts a batch's header, its first sector, or all of it.
fn corrupt(disk: &SimDisk, (place, end): (Place, u64), (kind, at): (u8, u16)) {
    let name = segment(place.segment);
    let Some(mut content) = disk.content(&name) else { return };
    let from = usize::try_from(place.offset).unwrap();
    let to = usize::try_from(end).unwrap();
    let at = from + usize::from(at) % (to - from);
    match kind % 3 {
        // Flip a header bit, because no checksum covers the padding after the records.
        0 => content[from + (at - from) % 160] ^= 1 << (kind % 8),
        1 => content[from..from + 512].fill(0),
        _ => content[from..to].fill(0xff),
    }
    disk.put(&name, content);
}

fn position_at(model: &Model, index: Index) -> Position {
    let found = model.entries.iter().find(|entry| entry.index == index);
    found.map_or(model.base, Entry::position)
}

/// Fills all gaps from `model`, up to `chunk` entries at a time.
fn repair(opened: &mut Opened<SimDisk>, model: &Model, chunk: u64) {
    for _ in 0..1_000 {
        let Some(gap) = opened.recovered.holes.last().cloned() else { return };
        let lowest = model.base.index.0 + 1;
        let from = (gap.last.index.0 + 1).saturating_sub(chunk).max(lowest);
        let from = from.min(gap.last.index.0);
        let range = from..=gap.last.index.0;
        let entries: Vec<Entry> =
            model.entries.iter().filter(|e| range.contains(&e.index.0)).cloned().collect();
        assert_eq!(entries.last().map(Entry::position), Some(gap.last), "no entry ends {gap:?}");
        opened.log.mend(position_at(model, Index(from - 1)), &entries).unwrap();
        opened.recovered = opened.log.reload().unwrap();
    }
    panic!("repair does not finish: {:?}", opened.recovered.holes);
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn random_history_is_restored_by_repair_after_corruption(
        steps in vec(any::<Step>(), 1..25),
        hits in vec((any::<Pick>(), any::<(u8, u16)>()), 1..5),
        small in any::<bool>(),
        reopens in any::<bool>(),
        chunk in 1_u64..9,
    ) {
        let size = if small { TINY } else { 64 << 10 };
        let disk = SimDisk::new();
        let mut opened = open(&disk, size);
        let mut model = Model::default();
        for (at, step) in steps.iter().enumerate() {
            let write = write(&model, *step);
            model = model.after(&write);
            put(&mut opened.log, write);
            if reopens && at == steps.len() / 2 {
                close(opened);
                opened = open(&disk, size);
            }
        }
        close(opened);
        // Keep the last batch intact: as the close marker, it proves that the others were synced.
        let all = batch_ranges(&disk);
        let (_, before) = all.split_last().unwrap();
        let mut corrupted: Vec<Place> = Vec::new();
        for (pick, how) in hits {
            let batch = *pick.get(before);
            if !corrupted.contains(&batch.0) {
                corrupt(&disk, batch, how);
                corrupted.push(batch.0);
            }
        }
        // If the close marker did not fit, the end of the log may be unrecoverable.
        let has_close_marker = matches!(last_records(&disk), Some(records) if records == "Closed");
        let mut opened = match try_open_with_gaps(&disk, size) {
            Ok(opened) => opened,
            Err(error) => {
                assert!(!has_close_marker, "{error}");
                return Ok(());
            }
        };
        assert_eq!(opened.recovered.last, model.last());
        assert_eq!(opened.recovered.hard_state, model.hard_state);
        let certain = opened.recovered.holes.last().map_or(Index::ZERO, |gap| gap.last.index);
        for entry in model.entries.iter().filter(|entry| entry.index > certain) {
            let read = opened.log.reader().read(entry.index, entry.index.next(), 0).unwrap();
            assert_eq!(read, std::slice::from_ref(entry));
        }
        for gap in &opened.recovered.holes {
            for index in (gap.first.0..=gap.last.index.0).map(Index) {
                let read = opened.log.reader().read(index, index.next(), 0);
                assert!(matches!(read, Err(StoreError::Corrupt { .. })), "{index}: {read:?}");
            }
        }
        repair(&mut opened, &model, chunk);
        assert_eq!(Model::of(&opened), model);
        drop(opened);
        disk.kill();
        assert_eq!(Model::of(&open(&disk, size)), model);
    }
}

/// Returns the debug form of the log's last record.
fn last_records(disk: &SimDisk) -> Option<String> {
    let mut last = None;
    let inspection = Inspection::of(disk.clone()).unwrap();
    let walked = inspection.walk(|finding| {
        if let Finding::Batch { records, .. } = finding {
            last = records.last().map(|(_, record)| format!("{record:?}"));
        }
    });
    walked.unwrap();
    last
}
