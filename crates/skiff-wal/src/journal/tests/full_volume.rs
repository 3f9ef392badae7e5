//! The journal on a volume that another program keeps full.

use skiff_core::{Entry, HardState, LogTime, NodeId, Payload, Term, Write};
use skiff_storage::StoreError;

use super::{GROUPS, Harness, Model, Replica};
use crate::{
    disk::{
        Disk, DiskFile,
        sim::{CrashOutcome, SimDisk},
    },
    journal::{record::State, writer::Change},
};

/// As in a real journal, a page of padding is a small part of a segment.
const SEGMENT: u64 = 256 << 10;
const VOLUME: u64 = 80 * SEGMENT;
/// Above the size of the writes that pass on a full volume.
const LARGE: usize = 30 << 10;

fn used(disk: &SimDisk) -> u64 {
    let size = |name: &String| disk.open(name).unwrap().size().unwrap();
    disk.list().unwrap().iter().map(size).sum()
}

/// Leaves no free byte.
fn fill(disk: &SimDisk) {
    disk.limit(Some(used(disk)));
}

impl Harness {
    /// Five groups of about three segments each. Those of group 1 are the oldest.
    fn with_logs(disk: &SimDisk) -> Self {
        disk.limit(Some(VOLUME));
        let mut harness = Self::with_segments(SEGMENT, disk, 1, &Model::new()).unwrap();
        for group in 1..=GROUPS {
            let node = NodeId(group.into());
            harness.attempted.insert(group, Replica { node, ..Replica::default() });
            let create = move |_| State { group, node, ..State::default() };
            harness.commit(vec![(group, Change::State(Box::new(create)))]).unwrap();
            for _ in 0..21 {
                harness.append(group, command(LARGE)).unwrap();
            }
        }
        harness
    }

    fn append(&mut self, group: u64, payload: Payload) -> Result<(), StoreError> {
        self.attempted = self.acknowledged.clone();
        let replica = self.attempted.get_mut(&group).unwrap();
        let hard_state = HardState { term: Term(1), vote: None };
        let index = replica.last().index.next();
        let entry = Entry { term: Term(1), index, time: LogTime(9), payload };
        replica.hard_state = hard_state;
        replica.entries.push(entry.clone());
        let write = Write { hard_state, entries: vec![entry], ..Write::default() };
        self.commit(vec![(group, Change::Write(write))])
    }

    fn delete(&mut self, group: u64) -> Result<(), StoreError> {
        self.attempted = self.acknowledged.clone();
        self.attempted.remove(&group);
        self.commit(vec![(group, Change::State(Box::new(move |_| State::tombstone(group))))])
    }

    /// Reclaims until nothing is due, while the other program takes every byte that becomes free.
    fn reclaim_while_full(&mut self, disk: &SimDisk) -> Result<(), StoreError> {
        for _ in 0..1000 {
            fill(disk);
            self.writer.update_space();
            if !self.reclaimer.step(&mut self.writer, 100 << 10)? {
                return Ok(());
            }
        }
        panic!("reclaiming does not end");
    }

    /// Writes until even the smallest command is refused.
    fn exhaust(&mut self, disk: &SimDisk) {
        for _ in 0..1000 {
            fill(disk);
            if let Err(error) = self.append(2, command(12 << 10)) {
                return assert!(matches!(error, StoreError::Full { .. }), "{error}");
            }
        }
        panic!("the journal grows without space");
    }
}

fn command(bytes: usize) -> Payload {
    Payload::Command(vec![7; bytes].into())
}

#[test]
fn a_short_journal_refuses_large_writes_first_and_noops_never() {
    let disk = SimDisk::new();
    let mut harness = Harness::with_logs(&disk);
    fill(&disk);
    assert!(matches!(harness.append(1, command(LARGE)), Err(StoreError::Full { .. })));
    harness.append(1, command(10)).unwrap();
    harness.exhaust(&disk);
    harness.append(1, Payload::Noop).unwrap();

    disk.limit(Some(VOLUME));
    harness.append(1, command(LARGE)).unwrap();
    assert_eq!(harness.model(), harness.acknowledged);
}

#[test]
fn the_journal_leaves_space_for_snapshots() {
    let disk = SimDisk::new();
    let mut harness = Harness::with_logs(&disk);
    let is_refused = (0..VOLUME / LARGE as u64).any(|_| harness.append(1, command(LARGE)).is_err());
    assert!(is_refused);
    assert!(VOLUME - used(&disk) >= SEGMENT / 2, "{}", used(&disk));

    // Once another program has taken that space, the journal gives up some of its own.
    fill(&disk);
    let full = used(&disk);
    harness.writer.update_space();
    assert_eq!(full - used(&disk), SEGMENT / 2);
}

#[test]
fn a_deletion_frees_space_although_live_entries_must_move_first() {
    let disk = SimDisk::new();
    let mut harness = Harness::with_logs(&disk);
    harness.exhaust(&disk);
    let before = used(&disk);
    // Too little for the rule that applies with ample space. The first part refills the reserve.
    harness.delete(GROUPS - 1).unwrap();
    harness.delete(GROUPS).unwrap();
    harness.reclaim_while_full(&disk).unwrap();
    assert!(used(&disk) + 2 * SEGMENT <= before, "{} of {before}", used(&disk));
    assert_eq!(harness.model(), harness.acknowledged);
}

#[test]
fn endless_votes_do_not_use_up_the_reserve() {
    let disk = SimDisk::new();
    let mut harness = Harness::with_logs(&disk);
    harness.exhaust(&disk);
    for _ in 0..250 {
        harness.commit(vec![(1, Change::State(Box::new(|state| state)))]).unwrap();
        harness.reclaim_while_full(&disk).unwrap();
    }
    assert_eq!(harness.model(), harness.acknowledged);
}

#[test]
fn a_power_cut_on_a_full_volume_loses_nothing_and_leaves_it_recoverable() {
    for point in (0..).step_by(23) {
        let disk = SimDisk::new();
        let mut harness = Harness::with_logs(&disk);
        harness.exhaust(&disk);
        let before = used(&disk);
        harness.delete(GROUPS - 1).unwrap();
        harness.delete(GROUPS).unwrap();
        disk.halt_after(point);
        match harness.reclaim_while_full(&disk) {
            Ok(()) => return assert!(point > 100, "{point}"),
            // Only the power cut may fail a step, or this loop would never end.
            Err(error) => assert!(!matches!(error, StoreError::Full { .. }), "{error}"),
        }
        let disk = disk.fork();
        disk.crash(|_| if harness.rng.bool() { CrashOutcome::Keep } else { CrashOutcome::Drop });
        // Opening needs a few small files, for which a host deletes its ballast.
        disk.limit(Some(used(&disk) + SEGMENT));
        let mut again = Harness::with_segments(SEGMENT, &disk, 1, &harness.acknowledged).unwrap();
        again.reclaim_while_full(&disk).unwrap();
        assert!(used(&disk) + SEGMENT <= before, "point {point}");
        assert_eq!(again.model(), harness.acknowledged, "point {point}");
    }
}
