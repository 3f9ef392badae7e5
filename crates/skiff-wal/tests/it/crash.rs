//! Cuts the power after each disk operation of a scripted run, and again during the following
//! recovery. Each power cut is repeated with different subsets of the unsynced sectors surviving.

use skiff_core::Write;
use skiff_storage::{Identity, Standing, StoreError};
use skiff_wal::disk::sim::{CrashOutcome, SimDisk};

use crate::common::*;

/// An action of a node on its store.
#[derive(Clone, Debug)]
enum Step {
    Write(Write),
    /// Several writes in one group commit.
    Group(Vec<Write>),
    /// Closes the log cleanly and reopens it.
    Restart,
    /// Reopens the log without closing it. The page cache survives.
    Kill,
    BecomeMember,
}

/// The progress of a run up to the power cut.
struct Run {
    /// The state after the last acknowledged write.
    durable: Model,
    /// The states that recovery may find, from the acknowledged writes to all submitted writes.
    possible: Vec<Model>,
    /// The highest boot counter that an open has returned.
    boot: u64,
    standing: Standing,
    is_complete: bool,
}

fn run(disk: &SimDisk, segment_size: u64, steps: &[Step]) -> Run {
    let durable = Model::default();
    let mut run = Run {
        possible: vec![durable.clone()],
        durable,
        boot: 0,
        standing: Standing::Fresh,
        is_complete: false,
    };
    run.is_complete = run.execute(disk, segment_size, steps).is_ok();
    run
}

impl Run {
    fn execute(&mut self, disk: &SimDisk, size: u64, steps: &[Step]) -> Result<(), StoreError> {
        let mut opened = try_open(disk, size)?;
        self.boot = opened.identity.boot;
        for step in steps {
            match step {
                Step::Write(write) => self.write(&mut opened.log, std::slice::from_ref(write))?,
                Step::Group(writes) => self.write(&mut opened.log, writes)?,
                Step::BecomeMember => {
                    let identity = opened.identity.clone();
                    opened.log.identify(&Identity { standing: Standing::Member, ..identity })?;
                    self.standing = Standing::Member;
                }
                Step::Restart | Step::Kill => {
                    if matches!(step, Step::Restart) {
                        opened.log.close();
                        drop(opened.snapshots);
                    } else {
                        drop(opened);
                    }
                    opened = try_open(disk, size)?;
                    assert_eq!(Model::of(&opened), self.durable);
                    self.boot = opened.identity.boot;
                }
            }
        }
        Ok(())
    }

    fn write(
        &mut self,
        log: &mut skiff_wal::Log<SimDisk>,
        writes: &[Write],
    ) -> Result<(), StoreError> {
        for write in writes {
            let from = self.possible.last().cloned().unwrap_or_default();
            self.possible.extend(from.states_during(write));
        }
        let appended = log.append(writes);
        for write in &writes[..appended.durable] {
            self.durable = self.durable.after(write);
        }
        let durable = &self.durable;
        let from = self.possible.iter().position(|state| state == durable);
        self.possible.drain(..from.unwrap_or(0));
        if appended.durable == writes.len() {
            self.possible = vec![self.durable.clone()];
        }
        appended.error.map_or(Ok(()), Err)
    }
}

/// Returns up to `limit` crash outcomes. Each says which sectors of each unsynced operation
/// survive.
fn outcomes(disk: &SimDisk, limit: usize) -> Vec<Vec<Vec<bool>>> {
    let sectors: Vec<usize> = disk.unsynced().iter().map(|one| one.sectors()).collect();
    let total: usize = sectors.iter().sum();
    let split = |bit: &dyn Fn(usize) -> bool| {
        let mut at = 0;
        let mut operation = |count: &usize| {
            let kept = (at..at + count).map(bit).collect();
            at += count;
            kept
        };
        sectors.iter().map(&mut operation).collect::<Vec<Vec<bool>>>()
    };
    if 1 << total.min(20) <= limit {
        return (0..1_usize << total).map(|mask| split(&|at| mask >> at & 1 == 1)).collect();
    }
    let mut all = vec![split(&|_| false), split(&|_| true)];
    for one in 0..total {
        all.push(split(&|at| at == one));
        all.push(split(&|at| at != one));
        all.push(split(&|at| at < one));
    }
    let mut state = total as u64;
    while all.len() < limit {
        let bits: Vec<bool> = (0..total).map(|_| random(&mut state) & 1 == 1).collect();
        all.push(split(&|at| bits[at]));
    }
    all.truncate(limit);
    all
}

fn crashed(disk: &SimDisk, outcomes: &[Vec<bool>]) -> SimDisk {
    let disk = disk.fork();
    let mut outcomes = outcomes.iter().cloned();
    disk.crash(|_| CrashOutcome::Tear(outcomes.next().unwrap_or_default()));
    disk
}

/// Checks that the recovered state is allowed and durable, and that the log accepts new writes.
fn check(disk: &SimDisk, size: u64, run: &Run, context: &str) {
    let opened = match try_open(disk, size) {
        Ok(opened) => opened,
        Err(error) => panic!("{context}: cannot open: {error}"),
    };
    let found = Model::of(&opened);
    assert!(run.possible.contains(&found), "{context}: found {found:?} of {:?}", run.possible);
    assert!(opened.identity.boot > run.boot, "{context}: the boot counter went back");
    if run.standing == Standing::Member {
        assert_eq!(opened.identity.standing, Standing::Member, "{context}");
    }
    let mut opened = opened;
    // The recovered state survives another power cut.
    let again = disk.fork();
    again.crash(|_| CrashOutcome::Drop);
    assert_eq!(Model::of(&open(&again, size)), found, "{context}: recovered data was lost");
    // Recovery does not confuse a new entry with the remnants of a torn write.
    let next = found.last().index.0 + 1;
    let term = found.last().term.0 + 10;
    let write = append(term, next, next + 1);
    put(&mut opened.log, write.clone());
    disk.crash(|_| CrashOutcome::Drop);
    assert_eq!(Model::of(&open(disk, size)), found.after(&write), "{context}: not as acknowledged");
}

/// Cuts the power after each disk operation of the run, and of the recovery that follows.
fn crash_at_each_step(size: u64, steps: &[Step], limit: usize) {
    let whole = SimDisk::new();
    assert!(run(&whole, size, steps).is_complete);
    let changes = whole.counts().changes;
    for halt in 0..=changes {
        let disk = SimDisk::new();
        disk.halt_after(halt);
        let run = run(&disk, size, steps);
        assert_eq!(run.is_complete, halt == changes);
        for (at, outcomes) in outcomes(&disk, limit).iter().enumerate() {
            let context = format!("halt {halt}, outcome {at}");
            let disk = crashed(&disk, outcomes);
            if at % 8 == 0 {
                crash_during_open(&disk, size, &run, &context);
            }
            check(&disk, size, &run, &context);
        }
    }
}

fn crash_during_open(disk: &SimDisk, size: u64, run: &Run, context: &str) {
    let probe = disk.fork();
    let before = probe.counts().changes;
    drop(open(&probe, size));
    for halt in 0..probe.counts().changes - before {
        let disk = disk.fork();
        disk.halt_after(halt);
        assert!(try_open(&disk, size).is_err(), "{context}: halted at {halt}");
        for outcomes in outcomes(&disk, 4) {
            check(&crashed(&disk, &outcomes), size, run, &format!("{context}, opening {halt}"));
        }
    }
}

fn entries(term: u64, from: u64, to: u64) -> Step {
    Step::Write(append(term, from, to))
}

#[test]
fn appends_and_segment_rollovers_survive_power_cuts() {
    let mut steps: Vec<Step> = (1..5).map(|index| entries(1, index, index + 1)).collect();
    steps.push(Step::Write(vote(2, 9)));
    steps.push(entries(2, 5, 8));
    crash_at_each_step(TINY, &steps, 32);
}

#[test]
fn large_writes_are_split_and_kept_in_order() {
    let large = Write { entries: vec![entry(3, 5, 4_000)], ..append(3, 5, 5) };
    let steps = [entries(1, 1, 2), entries(2, 2, 5), Step::Write(large), entries(3, 6, 7)];
    crash_at_each_step(TINY, &steps, 16);
}

#[test]
fn truncations_and_restarts_survive_power_cuts() {
    let steps = [
        entries(1, 1, 4),
        Step::Write(truncate(2, append(2, 2, 4))),
        Step::Kill,
        Step::Write(truncate(3, append(3, 3, 3))),
        Step::Restart,
        entries(4, 3, 4),
    ];
    crash_at_each_step(TINY, &steps, 16);
    crash_at_each_step(8 << 10, &steps, 16);
}

#[test]
fn log_resets_survive_a_power_cut_at_every_step() {
    let steps = [
        Step::Write(begin_after(1, 1, append(1, 2, 2))),
        entries(1, 2, 4),
        // Longer than a sector, so that the batch header can survive without the rest.
        Step::Write(begin_after(
            2,
            10,
            Write { entries: vec![entry(3, 11, 500)], ..append(3, 11, 11) },
        )),
        Step::Write(begin_after(3, 5, append(3, 6, 6))),
        Step::Restart,
        entries(3, 6, 8),
    ];
    crash_at_each_step(TINY, &steps, 16);
    crash_at_each_step(8 << 10, &steps, 16);
}

#[test]
fn group_commits_become_durable_in_order() {
    let steps = [
        Step::Group(vec![append(1, 1, 2), vote(1, 5), append(2, 2, 4)]),
        Step::Group(vec![append(2, 4, 6), truncate(3, append(3, 3, 4)), append(3, 4, 5)]),
        Step::Group(vec![append(3, 5, 6), begin_after(4, 9, append(4, 10, 11)), append(4, 11, 12)]),
    ];
    crash_at_each_step(TINY, &steps, 16);
    crash_at_each_step(8 << 10, &steps, 16);
}

#[test]
fn identity_is_replaced_atomically() {
    let steps = [entries(1, 1, 2), Step::BecomeMember, entries(1, 2, 3), Step::Restart];
    crash_at_each_step(TINY, &steps, 32);
}
