//! Surveys, which list the readable entries and the missing ranges of a corrupt log.

use std::{collections::BTreeMap, env};

use proptest::{
    collection::vec,
    prelude::{ProptestConfig, any, proptest},
    sample::Index as Pick,
};
use skiff_core::{Entry, Index, Position};
use skiff_wal::{
    disk::{Disk, DiskFile, sim::SimDisk},
    inspect::{Inspection, Part},
};

use crate::common::*;

/// A segment size that fits the whole test log.
const LARGE: u64 = 64 << 10;

/// Summarises a survey: `4/t2` is entry 4 of term 2, `?` marks an entry that may have been
/// replaced, and `-5..6/t2` is a missing range with its last term.
fn summary(disk: &SimDisk) -> Vec<String> {
    let mut summary = Vec::new();
    Inspection::of(disk.clone()).unwrap().survey().parts(|part| {
        summary.push(match part {
            Part::Entry { entry, is_certain } => {
                assert_eq!(entry, self::entry(entry.term.0, entry.index.0, 30));
                format!("{}{}", entry.position(), if is_certain { "" } else { "?" })
            }
            Part::Missing { first, last: Some(last), last_term, .. } => {
                format!("-{first}..{last}/t{}", last_term.unwrap_or_default())
            }
            Part::Missing { first, last: None, .. } => format!("-{first}.."),
        });
    });
    summary
}

/// Writes entries 1 to 5 of term 1, replaces 4 and 5 with 4 to 6 of term 2, and adds 7 and 8 of
/// term 3.
fn written(size: u64) -> SimDisk {
    let disk = SimDisk::new();
    let mut opened = open(&disk, size);
    put(&mut opened.log, append(1, 1, 6));
    put(&mut opened.log, truncate(4, append(2, 4, 7)));
    put(&mut opened.log, append(3, 7, 9));
    close(opened);
    disk
}

/// Flips a bit in the entry's payload.
fn flip_entry(disk: &SimDisk, term: u64, index: u64) {
    let entry = entry(term, index, 30).payload.body();
    for name in disk.list().unwrap() {
        let content = disk.content(&name).unwrap();
        if let Some(at) = content.windows(30).rposition(|window| window == &*entry) {
            return flip(disk, &name, at);
        }
    }
    panic!("{term}/{index} is nowhere");
}

#[test]
fn survey_lists_all_entries_of_an_intact_log() {
    for size in [TINY, LARGE] {
        let all = ["1/t1", "2/t1", "3/t1", "4/t2", "5/t2", "6/t2", "7/t3", "8/t3"];
        assert_eq!(summary(&written(size)), all);
    }
    assert_eq!(summary(&SimDisk::new()), [""; 0]);
}

/// The corrupt batch also held the truncation, so the replaced entries of term 1 reappear.
#[test]
fn survey_lists_intact_entries_of_a_corrupt_batch() {
    let disk = written(LARGE);
    flip_entry(&disk, 2, 5);
    let before = ["1/t1?", "2/t1?", "3/t1?", "4/t1?", "5/t1?"];
    let all = [&before[..], &["6/t2", "7/t3", "8/t3"]].concat();
    assert_eq!(summary(&disk), all);
    let inspection = Inspection::of(disk).unwrap();
    let examined = inspection.examine().unwrap();
    assert_eq!(inspection.survey().holes(), examined.holes);
    assert_eq!(examined.holes[0].last, Position::new(2, 6));
}

#[test]
fn survey_reports_lost_entries_as_missing() {
    let disk = written(LARGE);
    flip_entry(&disk, 2, 6);
    let before = ["1/t1?", "2/t1?", "3/t1?", "4/t1?", "5/t1?"];
    let all = [&before[..], &["-6..6/t2", "7/t3", "8/t3"]].concat();
    assert_eq!(summary(&disk), all);
}

/// Only IDENTITY and the close marker show that the last batch of entries was synced.
#[test]
fn survey_lists_intact_entries_of_a_corrupt_tail() {
    let disk = SimDisk::new();
    let mut opened = open(&disk, LARGE);
    put(&mut opened.log, append(1, 1, 4));
    put(&mut opened.log, append(1, 4, 8));
    close(opened);
    let last = *batches(&disk).last().unwrap();
    // Erase the markers below, so that IDENTITY is the only evidence.
    opened = open(&disk, LARGE);
    drop(opened);
    disk.kill();
    flip_entry(&disk, 1, 6);
    for place in batches(&disk).into_iter().filter(|place| place.offset >= last.offset) {
        disk.open(&segment(1)).unwrap().write_at(&[0; 512], place.offset).unwrap();
    }
    let inspection = Inspection::of(disk.clone()).unwrap();
    assert!(inspection.examine().is_err());
    let all = ["1/t1?", "2/t1?", "3/t1?", "4/t1?", "5/t1?", "-6..6/t1", "7/t1?", "-8.."];
    assert_eq!(summary(&disk), all);
}

#[test]
fn survey_without_identity_lists_all_entries_as_uncertain() {
    let disk = written(TINY);
    disk.remove("IDENTITY").unwrap();
    let summary = summary(&disk);
    assert_eq!(summary.len(), 9, "{summary:?}");
    assert!(summary[..8].iter().all(|one| one.ends_with('?')), "{summary:?}");
    assert_eq!(summary[8], "-9..");
}

#[test]
fn survey_lists_remaining_segments_when_one_is_missing() {
    let disk = written(TINY);
    let mut places = batches(&disk);
    places.dedup_by_key(|place| place.segment);
    let summary = places.iter().map(|place| {
        let disk = disk.fork();
        disk.remove(&segment(place.segment)).unwrap();
        summary(&disk).join(" ")
    });
    let expected = ["-1..4/t2 5/t2 6/t2 7/t3 8/t3", "1/t1? 2/t1? 3/t1? 4/t1? 5/t1? -6.."];
    assert_eq!(summary.collect::<Vec<_>>(), expected);
}

/// The survey reads repair files. The second one here is redundant, so it counts as left over.
#[test]
fn survey_lists_repaired_entries_as_certain() {
    let disk = written(LARGE);
    flip_entry(&disk, 2, 6);
    let mut opened = try_open_with_gaps(&disk, LARGE).unwrap();
    let from_peers = [entry(2, 4, 30), entry(2, 5, 30), entry(2, 6, 30)];
    opened.log.mend(Position::new(1, 3), &from_peers).unwrap();
    opened.log.mend(Position::new(1, 2), &[entry(1, 3, 30)]).unwrap();
    drop(opened);
    let all = ["1/t1", "2/t1", "3/t1", "4/t2", "5/t2", "6/t2", "7/t3", "8/t3"];
    assert_eq!(summary(&disk), all);
    let examined = Inspection::of(disk).unwrap().check().unwrap();
    assert_eq!((examined.mended, examined.left_over), (1, 1));
}

#[test]
fn survey_reports_a_torn_write_with_its_record_count() {
    let disk = SimDisk::new();
    let mut opened = open(&disk, LARGE);
    put(&mut opened.log, append(1, 1, 4));
    put(&mut opened.log, append(1, 4, 12));
    drop(opened);
    disk.kill();
    let last = batches(&disk).pop().unwrap();
    assert!(disk.zero_sector(&segment(1), last.offset + 512));
    let inspection = Inspection::of(disk.clone()).unwrap();
    assert_eq!(inspection.examine().unwrap().last, Position::new(1, 3));
    let survey = inspection.survey();
    let torn = survey.torn().unwrap();
    assert_eq!((torn.records, torn.after), (8, Position::new(1, 3)));
    // A torn write was never acknowledged, so its entries are not part of the log.
    assert_eq!(summary(&disk), ["1/t1", "2/t1", "3/t1"]);
}

/// Returns every entry that was written, including replaced ones, by index and term.
fn all_written() -> BTreeMap<(u64, u64), Entry> {
    let of = |term: u64, from: u64, to: u64| (from..to).map(move |index| entry(term, index, 30));
    let all = of(1, 1, 6).chain(of(2, 4, 7)).chain(of(3, 7, 9));
    all.map(|entry| ((entry.index.0, entry.term.0), entry)).collect()
}

/// Whether the entry is in the final log, as opposed to replaced.
fn is_current(entry: &Entry) -> bool {
    let term = match entry.index.0 {
        1..=3 => 1,
        4..=6 => 2,
        _ => 3,
    };
    entry.term.0 == term
}

/// Every entry reported as certain must be in the log, and every entry in the log must be listed or
/// reported as missing.
#[test]
fn survey_marks_only_current_entries_certain_after_a_byte_flip() {
    for size in [TINY, LARGE] {
        let disk = written(size);
        for name in disk.list().unwrap() {
            let length = disk.content(&name).unwrap().len().min(5_000);
            for at in (0..length).step_by(7) {
                let disk = disk.fork();
                flip(&disk, &name, at);
                let mut accounted = 0;
                Inspection::of(disk).unwrap().survey().parts(|part| match part {
                    Part::Entry { entry, is_certain } => {
                        assert!(!is_certain || is_current(&entry), "{name} {at}: {entry:?}");
                        accounted = entry.index.0;
                    }
                    Part::Missing { last, .. } => accounted = last.map_or(u64::MAX, |last| last.0),
                });
                assert!(accounted >= 8, "{name} {at}: the survey ends at {accounted}");
            }
        }
    }
}

fn cases() -> ProptestConfig {
    let config = ProptestConfig { failure_persistence: None, ..ProptestConfig::default() };
    match env::var_os("PROPTEST_CASES") {
        Some(_) => config,
        None => ProptestConfig { cases: 600, ..config },
    }
}

proptest! {
    #![proptest_config(cases())]

    /// Each listed entry was really written, and each index appears once, in order.
    #[test]
    fn survey_of_mutated_files_never_invents_entries(
        mutations in vec((any::<Pick>(), any::<Pick>(), any::<u8>(), 0..6_u8), 1..5),
        is_large in any::<bool>(),
    ) {
        let disk = written(if is_large { LARGE } else { TINY });
        let all_written = all_written();
        for (file, at, byte, kind) in mutations {
            let names = disk.list().unwrap();
            if names.is_empty() {
                break;
            }
            let name = file.get(&names);
            let mut content = disk.content(name).unwrap();
            let at = at.index(content.len().min(4_000) + 1).min(content.len());
            match kind {
                0 => content.truncate(at),
                1 => content.splice(at..at, [byte; 7]).for_each(drop),
                2 => content[at..].iter_mut().take(4).for_each(|one| *one ^= byte),
                3 => content.iter_mut().skip(at).take(512).for_each(|one| *one = 0),
                4 => {
                    disk.remove(name).unwrap();
                    continue;
                }
                _ => content = disk.content(pick(&names, at)).unwrap(),
            }
            disk.put(name, content);
        }
        let inspection = Inspection::of(disk).unwrap();
        let survey = inspection.survey();
        let mut next = survey.base().index.next();
        survey.parts(|part| match part {
            Part::Entry { entry, .. } => {
                assert_eq!(entry.index, next);
                assert_eq!(all_written.get(&(entry.index.0, entry.term.0)), Some(&entry));
                next = next.next();
            }
            Part::Missing { first, last, .. } => {
                assert_eq!(first, next);
                next = last.map_or(Index(u64::MAX), Index::next);
            }
        });
        match inspection.examine() {
            Ok(found) => {
                assert_eq!(survey.holes(), found.holes);
                assert_eq!((survey.base(), survey.last()), (found.base, found.last));
            }
            Err(_) => assert!(survey.torn().is_none()),
        }
    }
}

fn pick(names: &[String], at: usize) -> &str {
    &names[at % names.len()]
}
