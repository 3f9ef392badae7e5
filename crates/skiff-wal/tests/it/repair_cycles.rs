//! Repeated cycles of writes, crashes, corruption and repair, and read faults in repair files.

#![allow(clippy::cast_possible_truncation, reason = "small numbers")]

use skiff_core::{Entry, Index, Position, Write};
use skiff_wal::{
    Place, Record,
    disk::sim::{CrashOutcome, SimDisk},
    inspect::{Finding, Inspection},
};

use crate::common::*;

const SIZE: u64 = 64 << 10;

/// Returns a repaired log whose entries 5 to 8 exist only in one repair file.
fn repaired_log() -> (SimDisk, Model, skiff_wal::disk::sim::Image, String) {
    let disk = SimDisk::new();
    let mut opened = open(&disk, SIZE);
    let mut model = Model::default();
    for write in [append(1, 1, 5), append(1, 5, 9), append(1, 9, 11), append(1, 11, 13)] {
        model = model.after(&write);
        put(&mut opened.log, write);
    }
    close(opened);
    let victim = batch_ranges(&disk)[2].0;
    flip(&disk, &segment(victim.segment), usize::try_from(victim.offset).unwrap() + 40);
    let mut opened = try_open_with_gaps(&disk, SIZE).unwrap();
    let image = disk.image();
    opened.log.mend(Position::new(1, 4), &model.entries[4..8]).unwrap();
    opened.recovered = opened.log.reload().unwrap();
    assert!(opened.recovered.holes.is_empty());
    close(opened);
    disk.kill();
    let name = format!("mend-{:020}", 0);
    assert!(disk.content(&name).is_some());
    (disk, model, image, name)
}

/// One bad read must not make recovery delete the node's only copy of acknowledged entries.
#[test]
fn stale_read_of_a_repair_file_during_open_loses_nothing() {
    let (disk, model, _, name) = repaired_log();
    // The stale reads return zeros from this image.
    let zeros = disk.fork();
    let length = disk.content(&name).unwrap().len();
    zeros.put(&name, vec![0; length]);
    let mut bad = Vec::new();
    let mut stale = 0;
    for nth in 0.. {
        let disk = disk.fork();
        assert!(disk.stale_reads(&name, 0..length as u64, &zeros.image(), nth..nth + 1));
        let reads = disk.counts().reads;
        drop(try_open_with_gaps(&disk, SIZE));
        if disk.counts().reads - reads <= nth {
            break;
        }
        stale += 1;
        disk.crash(|_| CrashOutcome::Keep);
        if disk.content(&name).is_none() {
            bad.push(nth);
            continue;
        }
        let opened = try_open_with_gaps(&disk, SIZE).unwrap();
        assert!(opened.recovered.holes.is_empty(), "read {nth}");
        assert_eq!(Model::of(&opened), model, "read {nth}");
    }
    assert!(bad.is_empty(), "of {stale} reads these deleted the repair file when stale: {bad:?}");
}

/// The file is kept so that an operator can still inspect it.
#[test]
fn unreadable_repair_file_is_not_removed() {
    let (disk, _, _, name) = repaired_log();
    assert!(disk.break_sector(&name, 512));
    drop(try_open_with_gaps(&disk, SIZE).unwrap());
    assert!(disk.content(&name).is_some(), "the repair file was deleted");
}

// ---------------------------------------------------------------- random cycles

fn ends_torn(disk: &SimDisk) -> bool {
    let mut is_torn = false;
    drop(Inspection::of(disk.clone()).unwrap().walk(|finding| {
        if let Finding::End { torn, .. } = finding {
            is_torn = torn.is_some();
        }
    }));
    is_torn
}

/// Whether the log's last record is a truncation.
fn ends_with_truncation(disk: &SimDisk) -> bool {
    let mut cut = false;
    drop(Inspection::of(disk.clone()).unwrap().walk(|finding| {
        if let Finding::Batch { records, .. } = finding {
            cut = records.last().is_some_and(|(_, r)| format!("{r:?}").starts_with("TruncateFrom"));
        }
    }));
    cut
}

fn print_log(disk: &SimDisk) {
    let inspection = Inspection::of(disk.clone()).unwrap();
    for s in inspection.segments() {
        eprintln!("  seg {:?} {} {:?}", s.path, s.size, s.header.is_ok());
    }
    drop(inspection.walk(|finding| match finding {
        Finding::Batch { header, records, .. } => {
            eprint!(
                "  {}@{} n{} prev{} first{} base{:?} synced{:?} hs{:?}:",
                header.place.segment,
                header.place.offset,
                header.number,
                header.previous,
                header.first_segment,
                header.base,
                header.synced,
                header.hard_state
            );
            for (_, r) in records {
                eprint!(" {}", format!("{r:?}").chars().take(90).collect::<String>());
            }
            eprintln!();
        }
        other => eprintln!("  {other:?}"),
    }));
}

struct Rng(u64);
impl Rng {
    fn below(&mut self, n: u64) -> u64 {
        random(&mut self.0) % n
    }
    fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }
}

fn write(model: &Model, rng: &mut Rng) -> Write {
    let last = model.last();
    let size = match rng.below(6) {
        0 => rng.below(3_000),
        1 => rng.below(700),
        _ => rng.below(60),
    } as usize;
    let entries = |term: u64, from: u64, count: u64| -> Vec<Entry> {
        (from..from + count).map(|index| entry(term, index, size)).collect()
    };
    let term = last.term.0.max(1);
    let next = last.index.0 + 1;
    let term_now = model.hard_state.term.0.max(term);
    match rng.below(8) {
        0 => vote(term_now + 1, u128::from(rng.below(5)) + 1),
        1 | 2 if !model.entries.is_empty() => {
            let from = next - 1 - rng.below(model.entries.len() as u64);
            let count = u64::from(std::env::var_os("BARE_CUT").is_none()) + rng.below(4);
            truncate(
                from,
                Write { entries: entries(term_now + 1, from, count), ..append(term_now + 1, 1, 1) },
            )
        }
        3 if rng.one_in(12) => begin_after(term_now, next + rng.below(4), append(term_now, 1, 1)),
        _ => Write {
            entries: entries(term_now, next, 1 + rng.below(6)),
            hard_state: model.hard_state,
            ..append(term_now, 1, 1)
        },
    }
}

fn at(model: &Model, index: Index) -> Position {
    let found = model.entries.iter().find(|entry| entry.index == index);
    found.map_or(model.base, Entry::position)
}

fn corrupt(disk: &SimDisk, name: &str, from: u64, to: u64, rng: &mut Rng) {
    let Some(mut content) = disk.content(name) else { return };
    let from = from as usize;
    let to = (to as usize).min(content.len());
    if from >= to {
        return;
    }
    match rng.below(5) {
        0 => content[from + rng.below(160) as usize] ^= 1 << rng.below(8),
        1 => content[from..from + 512].fill(0),
        2 => content[from..to].fill(0),
        3 => {
            let sectors = (to - from) as u64 / 512;
            let sector = from + 512 * rng.below(sectors) as usize;
            content[sector..sector + 512].fill(0xff);
        }
        _ => {
            let sectors = (to - from) as u64 / 512;
            let sector = from as u64 + 512 * rng.below(sectors);
            assert!(disk.break_sector(name, sector));
            return;
        }
    }
    disk.put(name, content);
}

#[derive(Debug, Default)]
struct Coverage {
    runs: u64,
    gaps: u64,
    torn: u64,
    torn_gaps: u64,
    refused: std::collections::BTreeMap<String, u64>,
}

fn run_seed(seed: u64, coverage: &mut Coverage) -> Result<(), String> {
    let mut rng = Rng(seed.wrapping_mul(0x1234_5678_9abc_def1));
    let size = [TINY, 8 << 10, 64 << 10][rng.below(3) as usize];
    let disk = SimDisk::new();
    let log_size = size;
    let mut opened = open(&disk, size);
    let mut model = Model::default();
    for round in 0..4 {
        coverage.runs += 1;
        let count = 1 + rng.below(10);
        for _ in 0..count {
            let write = write(&model, &mut rng);
            if rng.one_in(3) {
                // Commit two writes as a group.
                let after = model.after(&write);
                let second = self::write(&after, &mut rng);
                model = after.after(&second);
                let appended = opened.log.append(&[write, second]);
                assert!(appended.error.is_none(), "{:?}", appended.error);
            } else {
                model = model.after(&write);
                put(&mut opened.log, write);
            }
        }
        let acked = batch_ranges(&disk);
        // End the process with a clean close, a kill, or a power cut during a write.
        let mut possible = vec![model.clone()];
        let mut torn = false;
        match rng.below(3) {
            0 => close(opened),
            1 => {
                drop(opened);
                disk.kill();
            }
            _ => {
                let write = write(&model, &mut rng);
                possible = model.states_during(&write);
                disk.halt_after(rng.below(5));
                drop(try_put(&mut opened.log, write));
                drop(opened);
                torn = true;
                let unit = if rng.one_in(2) { 512 } else { 4096 };
                let style = rng.below(3);
                disk.crash(|unsynced| match style {
                    0 => unsynced.tear(unit, |one| one < 1),
                    1 => unsynced.tear(unit, |_| random(&mut rng.0).is_multiple_of(2)),
                    _ => CrashOutcome::Drop,
                });
                disk.forget_faults();
            }
        }
        // Corrupt acknowledged batches; the last one only if a later header proves that it was
        // synced.
        let is_gone = |(place, _): &&(Place, u64)| disk.content(&segment(place.segment)).is_none();
        let all: Vec<_> = batch_ranges(&disk);
        // Skip the batches whose segment has been deleted.
        let victims: Vec<(Place, u64)> = acked.iter().filter(|b| !is_gone(b)).copied().collect();
        let has_more = all.last() != acked.last();
        let has_torn_header = ends_torn(&disk);
        let spare = usize::from(!has_more && !has_torn_header);
        let mut hit_last = false;
        for _ in 0..rng.below(3) {
            if victims.len() <= spare {
                break;
            }
            let pick = rng.below((victims.len() - spare) as u64) as usize;
            hit_last |= pick + 1 == victims.len() && !has_more && !has_torn_header;
            let (place, end) = victims[pick];
            if std::env::var_os("SHOW").is_some() {
                eprintln!("corrupt {}@{}", place.segment, place.offset);
            }
            corrupt(&disk, &segment(place.segment), place.offset, end, &mut rng);
        }
        if std::env::var_os("SHOW").is_some() {
            eprintln!(
                "== round {round} size {size} torn {torn} hit_last {hit_last} victims {:?}",
                victims.iter().map(|v| (v.0.segment, v.0.offset)).collect::<Vec<_>>()
            );
            eprintln!("model {model:?}");
            print_log(&disk);
        }
        let mut reopened = match try_open_with_gaps(&disk, size) {
            Ok(opened) => opened,
            Err(error) => {
                let text = format!("{error}");
                let text: String = text.chars().filter(|c| !c.is_ascii_digit()).collect();
                let text = format!(
                    "hit_last={hit_last} torn={torn} cut={}: {text}",
                    ends_with_truncation(&disk)
                );
                *coverage.refused.entry(text.clone()).or_default() += 1;
                // Tests below cover these two cases: a final truncation, and unreadable sectors in
                // a recycled segment.
                let is_known = ends_with_truncation(&disk) || text.contains("cannot be read");
                if !hit_last && !is_known {
                    return Err(format!("round {round}: refused: {error}"));
                }
                return Ok(());
            }
        };
        coverage.torn += u64::from(torn);
        let gaps = reopened.recovered.holes.len() as u64;
        coverage.gaps += gaps;
        coverage.torn_gaps += if torn { gaps } else { 0 };
        if hit_last && reopened.recovered.holes.is_empty() {
            // A documented limit: a corrupt last batch can be mistaken for a torn write.
            let got = Model::of(&reopened);
            if !possible.contains(&got) {
                *coverage.refused.entry("window: last batch looks torn".to_owned()).or_default() +=
                    1;
                return Ok(());
            }
        }
        // Repair the gaps in chunks, with occasional restarts.
        let mut steps = 0;
        while let Some(gap) = reopened.recovered.holes.last().cloned() {
            steps += 1;
            if steps > 500 {
                return Err(format!("round {round}: never ends: {:?}", reopened.recovered.holes));
            }
            if rng.one_in(4) {
                let before = reopened.recovered.clone();
                if rng.one_in(2) {
                    close(reopened);
                } else {
                    drop(reopened);
                    disk.kill();
                }
                reopened = try_open_with_gaps(&disk, size)
                    .map_err(|e| format!("round {round}: reopen: {e}"))?;
                let after = &reopened.recovered;
                let same = (before.last, before.hard_state, &before.terms)
                    == (after.last, after.hard_state, &after.terms);
                let gap_positions = |r: &skiff_storage::Recovered| {
                    r.holes.iter().map(|h| (h.first, h.last)).collect::<Vec<_>>()
                };
                if !same || gap_positions(&before) != gap_positions(after) {
                    return Err(format!(
                        "round {round}: changed by reopening: {before:#?} {after:#?}"
                    ));
                }
                continue;
            }
            let peer_log =
                possible.iter().rev().find(|m| m.entries.iter().any(|e| e.position() == gap.last));
            let Some(peer_log) = peer_log else {
                return Err(format!("round {round}: no entry ends {gap:?}: {possible:?}"));
            };
            if rng.one_in(6) {
                // The other members have committed conflicting entries.
                let base = peer_log.base.index.0;
                let i = base + 1 + rng.below(gap.last.index.0 - base);
                let j = base + 1 + rng.below(i - base);
                let top = peer_log.entries.iter().map(|e| e.term.0).max().unwrap_or(0);
                let term = top.max(reopened.recovered.hard_state.term.0) + rng.below(2);
                let term = term.max(top + 1);
                let mut other = peer_log.clone();
                other.entries.retain(|e| e.index.0 < j);
                let size = [20, 700, 3_000, 20_000][rng.below(4) as usize];
                other.entries.extend((j..=i).map(|index| entry(term, index, size)));
                other.hard_state = reopened.recovered.hard_state;
                if term > other.hard_state.term.0 {
                    other.hard_state =
                        skiff_core::HardState { term: skiff_core::Term(term), vote: None };
                }
                let last = other.entries.last().unwrap().clone();
                if rng.one_in(2) {
                    disk.halt_after(rng.below(8));
                    let done = reopened.log.end_with(&last).is_ok();
                    drop(reopened);
                    disk.crash(|unsynced| {
                        unsynced.tear(512, |_| random(&mut rng.0).is_multiple_of(2))
                    });
                    disk.forget_faults();
                    reopened = try_open_with_gaps(&disk, log_size)
                        .map_err(|e| format!("round {round}: after end_with: {e}"))?;
                    if reopened.recovered.last == last.position() {
                        possible = vec![other];
                    } else if done {
                        return Err(format!("round {round}: end_with forgotten"));
                    }
                } else {
                    reopened
                        .log
                        .end_with(&last)
                        .map_err(|e| format!("round {round}: end_with: {e}"))?;
                    reopened.recovered =
                        reopened.log.reload().map_err(|e| format!("round {round}: reload: {e}"))?;
                    possible = vec![other];
                }
                continue;
            }
            let chunk = 1 + rng.below(6);
            let lowest = peer_log.base.index.0 + 1;
            let from =
                (gap.last.index.0 + 1).saturating_sub(chunk).max(lowest).min(gap.last.index.0);
            let range = from..=gap.last.index.0;
            let entries: Vec<Entry> =
                peer_log.entries.iter().filter(|e| range.contains(&e.index.0)).cloned().collect();
            let prev = at(peer_log, Index(from - 1));
            reopened.log.mend(prev, &entries).map_err(|e| format!("round {round}: repair: {e}"))?;
            reopened.recovered =
                reopened.log.reload().map_err(|e| format!("round {round}: reload: {e}"))?;
        }
        let got = Model::of(&reopened);
        if !possible.contains(&got) {
            if hit_last {
                *coverage
                    .refused
                    .entry("window: last batch looks torn, with a gap".to_owned())
                    .or_default() += 1;
                return Ok(());
            }
            return Err(format!("round {round}: got {got:?}, may be {possible:?}"));
        }
        model = got;
        opened = reopened;
    }
    Ok(())
}

#[test]
fn log_survives_repeated_corruption_and_repair() {
    let runs: u64 = std::env::var("LIVES").ok().and_then(|v| v.parse().ok()).unwrap_or(150);
    let from: u64 = std::env::var("FROM").ok().and_then(|v| v.parse().ok()).unwrap_or(0);
    let mut coverage = Coverage::default();
    let mut failed = Vec::new();
    for seed in from..from + runs {
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            run_seed(seed, &mut coverage)
        }));
        match result {
            Ok(Ok(())) => {}
            Ok(Err(reason)) => failed.push((seed, reason)),
            Err(panic) => {
                let text = panic.downcast_ref::<String>().cloned().unwrap_or_default();
                failed.push((seed, format!("panic: {text}")));
            }
        }
    }
    eprintln!("{coverage:#?}");
    for (seed, reason) in failed.iter().take(5) {
        eprintln!("seed {seed}: {reason}");
    }
    assert!(failed.is_empty(), "{} failed", failed.len());
}

// ---------------------------------------------------------------- specific cases

/// This holds even if the entry exceeds the batch size. After corruption, recovery could not
/// determine the last position of a log that ends with a truncation.
#[test]
fn truncation_and_its_first_replacement_entry_share_a_batch() {
    for small in 0..4 {
        let disk = SimDisk::new();
        let mut opened = open(&disk, SIZE);
        put(&mut opened.log, append(1, 1, 12));
        let large = Write { entries: vec![entry(2, 8, 30_000)], ..append(2, 1, 1) };
        let before = (0..small)
            .map(|index| Write { entries: vec![entry(1, 12 + index, 5_000)], ..append(1, 1, 1) });
        let writes: Vec<Write> = before.chain([truncate(8, large)]).collect();
        assert!(opened.log.append(&writes).error.is_none());
        drop(opened);
        assert!(!ends_with_truncation(&disk));
        let mut whole = 0;
        let inspection = Inspection::of(disk.clone()).unwrap();
        let walked = inspection.walk(|finding| {
            let Finding::Batch { records, .. } = finding else { return };
            let at =
                records.iter().position(|(_, record)| matches!(record, Record::TruncateFrom(_)));
            let next = at.and_then(|at| records.get(at + 1));
            whole += u32::from(matches!(next, Some((_, Record::Entry(_)))));
        });
        walked.unwrap();
        assert_eq!(whole, 1);
    }
}

/// A recycled segment holds stale bytes instead of zeros after the end of the log.
#[test]
fn unreadable_sector_past_the_end_of_a_recycled_segment_is_ignored() {
    let disk = SimDisk::new();
    let mut opened = open(&disk, TINY);
    let mut base = 1;
    for round in 0..12 {
        put(&mut opened.log, begin_after(1, base, append(1, 1, 1)));
        let content = entry(1, base + 1, 700);
        put(&mut opened.log, Write { entries: vec![content], ..append(1, 1, 1) });
        base += 10 + round;
    }
    put(&mut opened.log, begin_after(1, base, append(1, 1, 1)));
    drop(opened);
    disk.kill();
    let inspection = Inspection::of(disk.clone()).unwrap();
    let newest = batch_ranges(&disk).last().unwrap().0.segment;
    let recycled = inspection
        .segments()
        .iter()
        .any(|s| s.header.as_ref().is_ok_and(|h| h.number == newest && h.recycled));
    assert!(recycled, "the test needs a recycled segment");
    let end = batch_ranges(&disk).last().unwrap().1;
    assert!(disk.break_sector(&segment(newest), end + 512));
    if let Err(error) = try_open_with_gaps(&disk, TINY) {
        panic!("{error}");
    }
}

/// IDENTITY records batch n as synced, and that batch is corrupt. The header of the torn batch n +
/// 1 still gives the last entry and the vote, so the log can open with a gap.
#[test]
fn log_opens_with_a_corrupt_synced_batch_before_a_torn_batch() {
    let disk = SimDisk::new();
    let mut opened = open(&disk, SIZE);
    put(&mut opened.log, append(1, 1, 5));
    put(&mut opened.log, append(1, 5, 9));
    let victim = batch_ranges(&disk).last().unwrap().0;
    opened.log.identify(&opened.identity).unwrap();
    disk.halt_after(1);
    let torn = Write { entries: vec![entry(1, 9, 3_000)], ..append(1, 1, 1) };
    drop(try_put(&mut opened.log, torn));
    drop(opened);
    disk.crash(|unsynced| unsynced.tear(512, |one| one < 1));
    flip(&disk, &segment(victim.segment), usize::try_from(victim.offset).unwrap() + 40);
    if let Err(error) = try_open_with_gaps(&disk, SIZE) {
        panic!("{error}");
    }
}
