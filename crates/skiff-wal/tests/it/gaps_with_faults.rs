//! Gaps combined with other faults: a torn tail, unreadable sectors and invalid repairs.

use skiff_core::{HardState, Index, NodeId, Position, Term, Write};
use skiff_storage::StoreError;
use skiff_wal::{
    Opened,
    disk::sim::{CrashOutcome, SimDisk},
};

use crate::common::*;

const SIZE: u64 = 64 << 10;

/// Returns a log with a corrupt batch followed by a torn one. The torn batch's header survives, and
/// proves that the corrupt batch was synced and may have been acknowledged.
fn corrupt_before_torn(acknowledged: Write) -> SimDisk {
    let disk = SimDisk::new();
    let mut opened = open(&disk, SIZE);
    put(&mut opened.log, append(1, 1, 4));
    put(&mut opened.log, acknowledged);
    let victim = *batches(&disk).last().unwrap();
    disk.halt_after(1);
    let torn = Write { entries: vec![entry(2, 7, 3_000)], ..vote(2, 3) };
    let torn =
        Write { entries: torn.entries.clone(), hard_state: torn.hard_state, ..append(2, 7, 7) };
    drop(try_put(&mut opened.log, torn));
    drop(opened);
    // Only the first sector survives.
    disk.crash(|unsynced| CrashOutcome::Tear((0..unsynced.sectors()).map(|one| one < 1).collect()));
    flip(&disk, &segment(victim.segment), usize::try_from(victim.offset).unwrap() + 40);
    disk
}

fn acked_entries() -> Write {
    Write { hard_state: HardState { term: Term(2), vote: Some(NodeId(3)) }, ..append(2, 4, 7) }
}

#[test]
fn corruption_before_a_torn_tail_fails_a_strict_open() {
    let disk = corrupt_before_torn(acked_entries());
    match try_open(&disk, SIZE) {
        Err(error) => eprintln!("refused, as it must be: {error}"),
        Ok(opened) => panic!(
            "opened with {:?} {:?} gaps {:?}",
            opened.recovered.hard_state, opened.recovered.last, opened.recovered.holes
        ),
    }
}

#[test]
fn corruption_before_a_torn_tail_is_a_gap_or_fails_open() {
    let disk = corrupt_before_torn(acked_entries());
    match try_open_with_gaps(&disk, SIZE) {
        Err(error) => eprintln!("refused: {error}"),
        Ok(Opened { recovered, .. }) => {
            assert_eq!(recovered.hard_state, acked_entries().hard_state, "{recovered:#?}");
            assert_eq!(recovered.holes.len(), 1, "{recovered:#?}");
        }
    }
}

/// Losing the vote would let the node vote twice in term 2.
#[test]
fn corrupt_vote_before_a_torn_tail_is_not_silently_lost() {
    let disk = SimDisk::new();
    let mut opened = open(&disk, SIZE);
    put(&mut opened.log, append(1, 1, 7));
    put(&mut opened.log, vote(2, 3));
    let victim = *batches(&disk).last().unwrap();
    disk.halt_after(1);
    let hard_state = HardState { term: Term(2), vote: Some(NodeId(3)) };
    let torn = Write { hard_state, entries: vec![entry(2, 7, 3_000)], ..Write::default() };
    drop(try_put(&mut opened.log, torn));
    drop(opened);
    disk.crash(|unsynced| CrashOutcome::Tear((0..unsynced.sectors()).map(|one| one < 1).collect()));
    flip(&disk, &segment(victim.segment), usize::try_from(victim.offset).unwrap() + 40);
    for open in [try_open, try_open_with_gaps] {
        match open(&disk.fork(), SIZE) {
            Err(error) => eprintln!("refused: {error}"),
            Ok(Opened { recovered, .. }) => assert_eq!(recovered.hard_state, hard_state),
        }
    }
}

/// Returns a log with entries 1 to 4 of term 1, 5 to 8 of term 2 (corrupt), and 9 to 12 of term 3.
fn log_with_gap() -> (SimDisk, Opened<SimDisk>) {
    let disk = SimDisk::new();
    let mut opened = open(&disk, SIZE);
    for write in [append(1, 1, 5), append(2, 5, 9), append(3, 9, 11), append(3, 11, 13)] {
        put(&mut opened.log, write);
    }
    close(opened);
    let victim = batches(&disk)[2];
    flip(&disk, &segment(victim.segment), usize::try_from(victim.offset).unwrap() + 40);
    let opened = try_open_with_gaps(&disk, SIZE).unwrap();
    (disk, opened)
}

/// The entry exceeds the batch size. If `end_with` split its write, the second batch header would
/// name a last entry inside the gap, whose term is unknown.
#[test]
fn ending_a_log_with_a_large_entry_moves_the_gap_end_to_it() {
    let (_disk, mut opened) = log_with_gap();
    let gap = opened.recovered.holes[0].clone();
    // The batch with entries 5 to 8 is corrupt.
    assert_eq!((gap.first, gap.last), (Index(5), Position::new(2, 8)));
    // The other members have committed a large entry of term 4 at index 7.
    let large = entry(4, 7, 40_000);
    opened.log.end_with(&large).unwrap();
    let recovered = opened.log.reload().unwrap();
    let gap = recovered.holes.last().unwrap();
    assert_eq!(gap.last, Position::new(4, 7), "{:#?}", recovered.holes);
}

/// A power cut must not separate the truncation from the entry that follows it.
#[test]
fn log_opens_after_a_crash_while_ending_it_with_a_large_entry() {
    for ops in 0..8 {
        let (disk, mut opened) = log_with_gap();
        disk.halt_after(ops);
        let done = opened.log.end_with(&entry(4, 7, 40_000)).is_ok();
        drop(opened);
        disk.crash(|_| CrashOutcome::Drop);
        if let Err(error) = try_open_with_gaps(&disk, SIZE) {
            panic!("after {ops} operations (done: {done}): {error}");
        }
    }
}

/// A read error is handled like a checksum mismatch.
#[test]
fn unreadable_sector_inside_the_log_becomes_a_gap() {
    let disk = SimDisk::new();
    let mut opened = open(&disk, SIZE);
    for write in [append(1, 1, 5), append(2, 5, 9), append(3, 9, 11), append(3, 11, 13)] {
        put(&mut opened.log, write);
    }
    close(opened);
    let victim = batches(&disk)[2];
    assert!(disk.break_sector(&segment(victim.segment), victim.offset));
    match try_open_with_gaps(&disk, SIZE) {
        Ok(opened) => assert_eq!(opened.recovered.holes.len(), 1),
        Err(error) => panic!("{error}"),
    }
}

/// No batch was ever written to the unreadable sector.
#[test]
fn unreadable_sector_past_the_log_end_is_ignored() {
    let disk = SimDisk::new();
    let mut opened = open(&disk, SIZE);
    put(&mut opened.log, append(1, 1, 5));
    close(opened);
    assert!(disk.break_sector(&segment(1), 40_960));
    if let Err(error) = try_open_with_gaps(&disk, SIZE) {
        assert!(matches!(error, StoreError::Io { .. }));
        panic!("{error}");
    }
}

/// A peer X holds uncommitted entries 5 and 6 of term 1. The cluster has committed 5 and 6 of term
/// 2, and a large entry 7 of term 4, which this node adopts. If its gap then ended at entry 6 of
/// term 1, the node would fetch X's entries and violate log matching.
#[test]
fn gap_never_ends_at_an_entry_from_another_history() {
    let (_disk, mut opened) = log_with_gap();
    opened.log.end_with(&entry(4, 7, 40_000)).unwrap();
    let recovered = opened.log.reload().unwrap();
    let gap = recovered.holes.last().unwrap().clone();
    // X would serve a repair request for either of these entries.
    let x = [entry(1, 5, 30), entry(1, 6, 30)];
    assert_ne!(gap.last, x[1].position(), "the gap ends in another history");
}

/// The repair includes an entry that the log has already compacted.
#[test]
fn repair_starting_before_the_log_base_leaves_the_log_openable() {
    let disk = SimDisk::new();
    let mut opened = open(&disk, SIZE);
    for write in [begin_after(1, 1, append(1, 2, 5)), append(2, 5, 9), append(3, 9, 11)] {
        put(&mut opened.log, write);
    }
    close(opened);
    let victim = batches(&disk)[2];
    flip(&disk, &segment(victim.segment), usize::try_from(victim.offset).unwrap() + 40);
    let mut opened = try_open_with_gaps(&disk, SIZE).unwrap();
    let last = opened.recovered.holes[0].last;
    let entries: Vec<_> = (1..=last.index.0).map(|index| entry(2, index, 30)).collect();
    assert_eq!(entries.last().unwrap().position(), last);
    let repaired = opened.log.mend(Position::new(0, 0), &entries);
    drop(opened);
    if let Err(error) = try_open_with_gaps(&disk, SIZE) {
        panic!("repair: {repaired:?}; cannot reopen: {error}");
    }
}

/// Opening overwrites the torn batch, which was the only evidence of the gap.
#[test]
fn gap_before_a_torn_tail_persists_across_restarts() {
    let disk = corrupt_before_torn(acked_entries());
    for _ in 0..3 {
        let Opened { recovered, log, .. } = match try_open_with_gaps(&disk, SIZE) {
            Ok(opened) => opened,
            Err(error) => panic!("{error}"),
        };
        assert_eq!(recovered.hard_state, acked_entries().hard_state, "{recovered:#?}");
        let gap = recovered.holes.first().expect("a gap");
        assert_eq!((gap.first, gap.last), (Index(4), Position::new(2, 6)));
        drop(log);
        disk.kill();
    }
}
