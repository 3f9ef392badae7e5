//! Random writes, identity changes and snapshots, interleaved with disk faults, kills, power cuts
//! and interrupted opens. Acknowledged or recovered data must survive, no data may be invented, and
//! a power cut alone must never prevent a start.

mod coverage;

use std::collections::BTreeMap;
use std::env;

use skiff_core::{Entry, HardState, Index, NodeId, Position, Term, Write};
use skiff_storage::{
    Identity, InstanceId, LogReader, SnapshotMeta, SnapshotStore, Standing, StoreError,
};
use skiff_wal::{
    Opened,
    disk::sim::{CrashOutcome, PAGE, SECTOR, SimDisk, Unsynced},
};

use self::coverage::Coverage;
use crate::common::*;

/// The number of seeds to run: `SKIFF_LIVES`, or a small default.
pub(super) fn runs() -> u64 {
    env::var("SKIFF_LIVES").ok().and_then(|runs| runs.parse().ok()).unwrap_or(100)
}

#[test]
fn log_keeps_acknowledged_writes_under_random_faults() {
    let first: u64 =
        env::var("SKIFF_FIRST_LIFE").ok().and_then(|scenario| scenario.parse().ok()).unwrap_or(0);
    let mut coverage = Coverage::default();
    for seed in first..first + runs() {
        let mut scenario = Scenario::new(seed);
        let steps = scenario.below(30) + 5;
        for _ in 0..steps {
            scenario.step();
        }
        scenario.end();
        coverage.add(&scenario.coverage);
    }
    println!("{coverage:?}");
    // The test is meaningful only if each kind of event occurred.
    let Coverage { crashes, failed, full, failed_opens, torn, snapshots, resets } = coverage;
    for (count, what) in [
        (crashes, "crashes"),
        (failed, "failures"),
        (full, "full disks"),
        (failed_opens, "openings that failed"),
        (torn, "torn writes"),
        (snapshots, "snapshots"),
        (resets, "log resets"),
    ] {
        assert!(count > 0, "there were no {what}");
    }
}

pub(super) type Snapshot = (Position, Vec<u8>);

pub(super) struct Scenario {
    pub(super) seed: u64,
    random: u64,
    pub(super) disk: SimDisk,
    pub(super) size: u64,
    opened: Option<Opened<SimDisk>>,
    /// The log's contents as acknowledged to the running process.
    pub(super) current: Model,
    /// The states that the next process may recover.
    possible: Vec<Model>,
    pub(super) identity: Identity,
    identities: Vec<Identity>,
    /// The highest boot counter that an open has returned.
    boot: u64,
    pub(super) snapshot: Option<Snapshot>,
    snapshots: Vec<Option<Snapshot>>,
    /// Whether a sync failed while the newest snapshot was not yet durable. That snapshot is
    /// visible, but may never reach the disk.
    may_lose_snapshot: bool,
    count: u64,
    trace: Vec<String>,
    coverage: Coverage,
    /// The payload size of each entry, by term and index.
    sizes: BTreeMap<(u64, u64), usize>,
}

/// The disk fault injected into an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
    Halt,
    Sync,
    Write,
    Full,
}

impl Drop for Scenario {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("seed {} with segments of {}:", self.seed, self.size);
            self.trace.iter().for_each(|line| println!("  {line}"));
        }
    }
}

impl Scenario {
    pub(super) fn new(seed: u64) -> Self {
        let mut scenario = Self {
            seed,
            random: seed.wrapping_mul(0x1_0000_0001_0001) ^ 0x5eed,
            disk: SimDisk::new(),
            size: 0,
            opened: None,
            current: Model::default(),
            possible: vec![Model::default()],
            identity: Identity { boot: 0, ..opening().fresh() },
            identities: Vec::new(),
            boot: 0,
            snapshot: None,
            snapshots: vec![None],
            may_lose_snapshot: false,
            count: 0,
            trace: Vec::new(),
            coverage: Coverage::default(),
            sizes: BTreeMap::new(),
        };
        scenario.size = scenario.pick(&[2_048, 4_096, 20_000, 32_768, 100_000]);
        scenario.identities = vec![scenario.identity.clone()];
        scenario.open();
        scenario
    }

    pub(super) fn below(&mut self, bound: u64) -> u64 {
        random(&mut self.random) % bound.max(1)
    }

    fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[usize::try_from(self.below(of.len() as u64)).unwrap()]
    }

    fn chance(&mut self, one_in: u64) -> bool {
        self.below(one_in) == 0
    }

    pub(super) fn note(&mut self, line: impl Into<String>) {
        self.trace.push(line.into());
    }

    pub(super) fn step(&mut self) {
        match self.below(20) {
            0..9 => self.append(),
            9..11 => self.identify(),
            11..13 => drop(self.save()),
            13 => self.reset(),
            14 => self.close(),
            15..18 => self.end_process(),
            _ => self.check_reads(),
        }
        if self.opened.is_none() {
            self.open();
        }
    }

    /// Shuts down cleanly, which records all data as synced.
    pub(super) fn shut_down(&mut self) {
        let opened = self.opened.take().unwrap();
        opened.log.close();
        drop(opened.snapshots);
        self.disk.kill();
    }

    fn end(&mut self) {
        self.opened = None;
        self.crash();
        self.open();
    }

    /// With a probability of 1 in `one_in`, schedules a fault within the next `horizon` operations.
    fn inject_fault(&mut self, one_in: u64, horizon: u64) -> Fault {
        if !self.chance(one_in) {
            return Fault::None;
        }
        let nth = self.below(horizon);
        let fault = self.pick(&[Fault::Halt, Fault::Halt, Fault::Sync, Fault::Write, Fault::Full]);
        match fault {
            Fault::None => {}
            Fault::Halt => self.disk.halt_after(nth),
            Fault::Sync => self.disk.fail_sync(nth + 1),
            Fault::Write => self.disk.fail_write(nth + 1),
            Fault::Full => {
                let used: u64 = self.used();
                let free_space =
                    self.pick(&[0, 1, 100, 511, 512, 700, 5_000, 16_383, 16_384, 40_000]);
                self.disk.limit(Some(used + free_space));
            }
        }
        self.note(format!("fault: {fault:?} at {nth}"));
        fault
    }

    fn used(&self) -> u64 {
        use skiff_wal::disk::Disk;
        let names = self.disk.list().unwrap();
        names.iter().map(|name| self.disk.content(name).unwrap().len() as u64).sum()
    }

    fn clear_faults(&self) {
        self.disk.halt_after(u64::MAX);
        self.disk.fail_sync(u64::MAX);
        self.disk.fail_write(u64::MAX);
        self.disk.limit(None);
    }

    /// Checks that `fault` explains `error`. Returns `true` if the error is recoverable; otherwise
    /// ends the process.
    fn survives(&mut self, fault: Fault, error: &StoreError) -> bool {
        self.note(format!("failed: {error}"));
        assert_ne!(fault, Fault::None, "error without a fault: {error}");
        if error.is_recoverable() {
            assert_eq!(fault, Fault::Full, "{error}");
            self.coverage.full += 1;
            return true;
        }
        let expected = matches!(error, StoreError::Io { .. } | StoreError::Poisoned { .. });
        assert!(expected, "{error}");
        self.coverage.failed += 1;
        if fault != Fault::Halt {
            self.clear_faults();
            let opened = self.opened.as_mut().unwrap();
            let again = try_put(&mut opened.log, vote(1_000_000, 1)).unwrap_err();
            assert!(matches!(again, StoreError::Poisoned { .. }), "{again}");
            let again = opened.log.identify(&self.identity).unwrap_err();
            assert!(matches!(again, StoreError::Poisoned { .. }), "{again}");
        }
        self.opened = None;
        self.kill_or_crash();
        false
    }

    fn write(&mut self, state: &Model) -> Write {
        let term = Term(state.hard_state.term.0 + self.below(2));
        // Entries that a snapshot covers are committed, so they are never truncated.
        let covered = self.snapshots.iter().flatten().map(|(position, _)| position.index.0).max();
        let last = state.last().index.0;
        let base = state.base.index.0.max(covered.unwrap_or(0));
        let truncated = if self.chance(4) { self.below(6) } else { 0 };
        let from = last.saturating_sub(truncated).max(base) + 1;
        let first = if truncated > 0 { from } else { last + 1 };
        let large = self.chance(3);
        let (count, size_max) =
            if large { (self.below(7) + 1, 3_000) } else { (self.below(4), 200) };
        let mut term = if count > 0 { Term(term.0.max(1)) } else { term };
        // Log matching: entries of a term never reappear after other predecessors.
        let start = |term| self.sizes.keys().filter(|at| at.0 == term).map(|at| at.1).min();
        while start(term.0).is_some_and(|start| first < start) {
            term = term.next();
        }
        let entries = (first..first + count).map(|index| {
            let size = usize::try_from(self.below(size_max)).unwrap();
            self.entry_at(term.0, index, size)
        });
        let entries: Vec<Entry> = entries.collect();
        let vote = self.chance(3).then(|| NodeId(u128::from(self.below(5))));
        Write {
            hard_state: HardState { term, vote },
            truncate_from: (truncated > 0).then_some(Index(from)),
            entries,
            ..Write::default()
        }
    }

    /// Returns the same entry for a given term and index, even after it was truncated.
    fn entry_at(&mut self, term: u64, index: u64, size: usize) -> Entry {
        entry(term, index, *self.sizes.entry((term, index)).or_insert(size))
    }

    fn append(&mut self) {
        let mut writes = Vec::new();
        let mut state = self.current.clone();
        for _ in 0..=self.below(3) {
            let write = self.write(&state);
            state = state.after(&write);
            writes.push(write);
        }
        self.put(&writes);
    }

    fn put(&mut self, writes: &[Write]) {
        let fault = self.inject_fault(2, 8);
        self.note(format!("append {}", describe(writes)));
        let appended = self.opened.as_mut().unwrap().log.append(writes);
        let mut possible = vec![self.current.clone()];
        for write in &writes[..appended.durable] {
            self.current = self.current.after(write);
            possible = vec![self.current.clone()];
        }
        if appended.durable == 0 {
            // No write was acknowledged, so the states left by earlier failed writes remain
            // possible.
            possible.clone_from(&self.possible);
            possible.retain(|model| *model != self.current);
            possible.push(self.current.clone());
        }
        for write in &writes[appended.durable..] {
            let state = possible.last().unwrap().clone();
            possible.extend(state.states_during(write));
        }
        self.possible = possible;
        match appended.error {
            None => {
                assert_eq!(appended.durable, writes.len());
                self.possible = vec![self.current.clone()];
                self.clear_faults();
                if self.chance(4) {
                    self.check_image();
                }
            }
            Some(error) => {
                if self.survives(fault, &error) {
                    self.clear_faults();
                    self.check_reads();
                }
            }
        }
    }

    fn identify(&mut self) {
        let fault = self.inject_fault(3, 6);
        self.count += 1;
        let instance = Some(InstanceId(u128::from(self.count)));
        let new = Identity { standing: Standing::Member, instance, ..self.identity.clone() };
        self.note(format!("identify {instance:?}"));
        self.identities.push(new.clone());
        match self.opened.as_ref().unwrap().log.identify(&new) {
            Ok(()) => {
                self.identity = new.clone();
                self.identities = vec![new];
                self.clear_faults();
                if self.chance(4) {
                    self.check_image();
                }
            }
            Err(error) => {
                if self.survives(fault, &error) {
                    // A recoverable failure leaves the old identity.
                    self.identities.pop();
                    self.clear_faults();
                }
            }
        }
    }

    /// Saves a snapshot at the log's last position. Returns `true` on success.
    fn save(&mut self) -> bool {
        let fault = self.inject_fault(3, 6);
        let position = self.current.last();
        // The state at a given position is deterministic.
        let mut content = (position.term.0 << 32 | position.index.0).to_le_bytes().to_vec();
        content.resize(8 + [0, 10, 600, 5_000][usize::try_from(position.index.0 % 4).unwrap()], 7);
        self.note(format!("save a snapshot at {position:?}"));
        let meta = SnapshotMeta { position, ..SnapshotMeta::default() };
        let new = Some((position, content.clone()));
        let saved = self.opened.as_mut().unwrap().snapshots.save(&meta, &content);
        match saved {
            Ok(()) => {
                self.coverage.snapshots += 1;
                // An existing snapshot at a later position remains the newest.
                if self.snapshot.as_ref().is_none_or(|(old, _)| key(*old) <= key(position)) {
                    self.snapshot = new;
                    self.may_lose_snapshot = false;
                }
                if !self.may_lose_snapshot {
                    self.snapshots = vec![self.snapshot.clone()];
                }
                self.clear_faults();
                if self.chance(4) {
                    self.check_image();
                }
                true
            }
            Err(error) => {
                let before = self.snapshots.clone();
                self.snapshots.push(new);
                if self.survives(fault, &error) {
                    self.snapshots = before;
                    self.clear_faults();
                }
                false
            }
        }
    }

    /// Resets the log to begin after a snapshot, as a snapshot installation or a bootstrap does.
    fn reset(&mut self) {
        if !self.save() {
            return;
        }
        let base = self.current.last();
        let begin_after = Some(base);
        let hard_state = self.current.hard_state;
        let term = hard_state.term.0.max(base.term.0).max(1);
        let hard_state = HardState { term: Term(term), ..hard_state };
        let first = base.index.0 + 1;
        let count = self.below(4);
        let size = usize::try_from(self.pick(&[30, 400, 1_500])).unwrap();
        let entries = (first..first + count).map(|index| self.entry_at(term, index, size));
        let entries = entries.collect();
        let reset = Write { hard_state, begin_after, entries, ..Write::default() };
        let mut writes = vec![reset];
        if self.chance(2) {
            writes.insert(0, self.write(&self.current.clone()));
        }
        if self.chance(2) {
            let state = writes.iter().fold(self.current.clone(), |model, write| model.after(write));
            writes.push(self.write(&state));
        }
        self.coverage.resets += 1;
        self.put(&writes);
    }

    fn close(&mut self) {
        let opened = self.opened.take().unwrap();
        let fault = self.inject_fault(4, 4);
        self.note("close");
        opened.log.close();
        drop(opened.snapshots);
        if fault == Fault::None {
            // A clean close leaves no partial write.
            self.possible = vec![self.current.clone()];
        }
        self.kill_or_crash();
    }

    fn end_process(&mut self) {
        self.opened = None;
        self.kill_or_crash();
    }

    /// Kills the process or cuts the power, at random.
    fn kill_or_crash(&mut self) {
        if self.chance(2) {
            self.note("the process ends");
            self.disk.kill();
        } else {
            self.crash();
        }
    }

    fn crash(&mut self) {
        let outcomes = self.outcomes();
        self.note("the power is cut");
        self.coverage.crashes += 1;
        cut_power(&self.disk, outcomes);
    }

    fn outcomes(&mut self) -> Vec<(usize, CrashOutcome)> {
        let operations = self.disk.unsynced();
        let mode = self.below(7);
        let mut outcomes = Vec::new();
        for (nth, operation) in operations.iter().enumerate() {
            let outcome = match mode {
                0 => CrashOutcome::Drop,
                1 => CrashOutcome::Keep,
                2 if self.chance(2) => CrashOutcome::Keep,
                2 => CrashOutcome::Drop,
                3 => {
                    let whole = usize::try_from(self.below(operation.sectors() as u64)).unwrap();
                    operation.tear(SECTOR, |part| part < whole)
                }
                4 => operation.tear(PAGE, |_| self.chance(2)),
                _ => operation.tear(SECTOR, |_| self.chance(2)),
            };
            self.coverage.torn += u64::from(is_torn(&outcome));
            outcomes.push((nth, outcome));
        }
        if self.chance(3) {
            for nth in (1..outcomes.len()).rev() {
                let other = usize::try_from(self.below(nth as u64 + 1)).unwrap();
                outcomes.swap(nth, other);
            }
        }
        outcomes
    }

    /// Cuts the power on a copy of the disk, and checks that acknowledged data survives.
    fn check_image(&mut self) {
        let outcomes = self.outcomes();
        let image = self.disk.fork();
        cut_power(&image, outcomes);
        let opened = match try_open(&image, self.size) {
            Ok(opened) => opened,
            Err(error) => panic!("an image cannot be opened: {error}"),
        };
        self.compare(&opened);
    }

    fn check_reads(&mut self) {
        let opened = self.opened.as_ref().unwrap();
        let base = self.current.base.index;
        let last = self.current.last().index;
        if base < last {
            let read = opened.log.reader().read(base.next(), last.next(), usize::MAX).unwrap();
            assert!(read == self.current.entries, "the entries read differ from those written");
        }
        let snapshot = opened.snapshots.newest().unwrap();
        let snapshot = snapshot.map(|(meta, content)| (meta.position, content.to_vec()));
        assert_eq!(snapshot, self.snapshot);
    }

    /// Opens the log, after up to four attempts that fail with injected faults.
    fn open(&mut self) {
        for _ in 0..4 {
            let fault = self.inject_fault(2, 14);
            match try_open(&self.disk, self.size) {
                Ok(opened) => {
                    self.clear_faults();
                    return self.adopt(opened);
                }
                Err(error) => {
                    self.note(format!("not opened: {error}"));
                    self.coverage.failed_opens += 1;
                    let expected = match fault {
                        Fault::None => false,
                        Fault::Full => matches!(error, StoreError::Full { .. }),
                        Fault::Halt | Fault::Sync | Fault::Write => {
                            matches!(error, StoreError::Io { .. } | StoreError::Poisoned { .. })
                        }
                    };
                    assert!(expected, "{fault:?}, and then: {error}");
                    self.may_lose_snapshot |= fault == Fault::Sync && self.snapshots.len() > 1;
                    self.kill_or_crash();
                }
            }
        }
        match try_open(&self.disk, self.size) {
            Ok(opened) => self.adopt(opened),
            Err(error) => panic!("cannot be opened: {error}"),
        }
    }

    fn adopt(&mut self, opened: Opened<SimDisk>) {
        (self.current, self.identity, self.snapshot) = self.compare(&opened);
        self.note(format!("opened as {:?}, boot {}", self.current, self.identity.boot));
        self.possible = vec![self.current.clone()];
        self.identities = vec![self.identity.clone()];
        if !self.may_lose_snapshot {
            self.snapshots = vec![self.snapshot.clone()];
        }
        self.boot = self.identity.boot;
        self.opened = Some(opened);
        if self.chance(4) {
            // The recovered state must survive a power cut.
            self.check_image();
        }
    }

    #[track_caller]
    fn compare(&self, opened: &Opened<SimDisk>) -> (Model, Identity, Option<Snapshot>) {
        let found = Model::of(opened);
        assert!(self.possible.contains(&found), "found {found:?} of {:?}", self.possible);
        let identity = opened.identity.clone();
        let is_same = |one: &Identity| {
            Identity { boot: 0, ..one.clone() } == Identity { boot: 0, ..identity.clone() }
        };
        assert!(self.identities.iter().any(is_same), "{identity:?} of {:?}", self.identities);
        assert!(identity.boot > self.boot, "boot {} after {}", identity.boot, self.boot);
        let snapshot = opened.snapshots.newest().unwrap();
        let snapshot = snapshot.map(|(meta, content)| (meta.position, content.to_vec()));
        assert!(self.snapshots.contains(&snapshot), "{snapshot:?} of {:?}", self.snapshots);
        (found, identity, snapshot)
    }
}

fn key(position: Position) -> (Index, Term) {
    (position.index, position.term)
}

fn is_torn(outcome: &CrashOutcome) -> bool {
    matches!(outcome, CrashOutcome::Tear(kept) if kept.contains(&true) && kept.contains(&false))
}

fn describe(writes: &[Write]) -> String {
    let one = |write: &Write| {
        let begin =
            write.begin_after.map_or(String::new(), |base| format!("reset after {base:?}, "));
        let truncated =
            write.truncate_from.map_or(String::new(), |from| format!("truncate from {from}, "));
        let sizes: Vec<usize> = write.entries.iter().map(Entry::size).collect();
        format!("({begin}{truncated}{:?}, {sizes:?})", write.hard_state)
    };
    writes.iter().map(one).collect()
}

/// Cuts the power. `outcomes` lists the unsynced operations in the order in which they reach the
/// disk.
fn cut_power(disk: &SimDisk, outcomes: Vec<(usize, CrashOutcome)>) {
    let order: Vec<usize> = outcomes.iter().map(|(nth, _)| *nth).collect();
    let mut outcomes = outcomes.into_iter();
    let outcome = |_: &Unsynced| outcomes.next().map_or(CrashOutcome::Drop, |(_, outcome)| outcome);
    disk.crash_in_order(|_| order, outcome);
}
