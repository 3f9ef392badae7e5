//! Checks the journal against a model of each group, at every crash point and corrupt page.

mod directories;
mod full_volume;

use std::collections::BTreeMap;

use skiff_core::{Entry, HardState, Index, LogTime, NodeId, Payload, Position, Term, Write};
use skiff_storage::{Opening, Standing, StoreError};

use super::{
    lock,
    reclaim::Reclaimer,
    record::{Phase, Record, State, is_summary},
    writer::{Change, Writer},
};
use crate::{
    Log, LogId, Options,
    disk::{
        Disk, DiskFile,
        sim::{CrashOutcome, PAGE, SECTOR, SimDisk},
    },
    recovery::open::Owner,
    write::allocator::OnDemand,
};

const GROUPS: u64 = 5;

#[derive(Clone, Debug, Default, PartialEq)]
struct Replica {
    node: NodeId,
    hard_state: HardState,
    base: Position,
    entries: Vec<Entry>,
}

impl Replica {
    fn position(&self, index: Index) -> Position {
        self.entries.iter().find(|it| it.index == index).map_or(self.base, Entry::position)
    }

    fn last(&self) -> Position {
        self.entries.last().map_or(self.base, Entry::position)
    }
}

type Model = BTreeMap<u64, Replica>;

struct Harness {
    rng: fastrand::Rng,
    writer: Writer<SimDisk>,
    reclaimer: Reclaimer,
    acknowledged: Model,
    /// The model if the flush in flight is durable.
    attempted: Model,
}

impl Harness {
    fn open(disk: &SimDisk, seed: u64, model: &Model) -> Result<Self, StoreError> {
        Self::with_segments(32 << 10, disk, seed, model)
    }

    fn with_segments(
        segment_size: u64,
        disk: &SimDisk,
        seed: u64,
        model: &Model,
    ) -> Result<Self, StoreError> {
        let options = Options { segment_size, fresh_log: LogId(7) };
        let allocator = Box::new(OnDemand::new(disk.clone()));
        let owner = Owner::Journal(is_summary);
        let opened = Log::open_with(disk.clone(), &Opening::default(), options, allocator, owner)?;
        let rng = fastrand::Rng::with_seed(seed);
        let writer = Writer::open(opened.log, &opened.recovered)?;
        let acknowledged = model.clone();
        let attempted = model.clone();
        Ok(Self { rng, writer, reclaimer: Reclaimer::default(), acknowledged, attempted })
    }

    fn change(&mut self, group: u64) -> Change {
        let rng = &mut self.rng;
        let model = &mut self.attempted;
        let Some(replica) = model.get_mut(&group).filter(|_| rng.u8(..30) > 0) else {
            let node = NodeId(rng.u128(..));
            let is_deleted = model.remove(&group).is_some() && rng.bool();
            model.extend((!is_deleted).then(|| (group, Replica { node, ..Replica::default() })));
            let phase = if is_deleted { Phase::Deleted } else { Phase::Active };
            return Change::State(Box::new(move |_| State {
                group,
                node,
                phase,
                ..State::default()
            }));
        };
        let mut write = Write::default();
        let action = rng.u8(..12);
        if action < 4 {
            let term = replica.hard_state.term.next();
            let vote = Some(NodeId(rng.u128(..)));
            replica.hard_state = HardState { term, vote };
        }
        let term = replica.hard_state.term;
        let some = rng.choice(&replica.entries).map(Entry::position);
        match (action, some) {
            (0, Some(some)) => {
                replica.base = Position { term, ..some };
                replica.entries = Vec::new();
                write.begin_after = Some(replica.base);
            }
            (1 | 2, Some(some)) => {
                replica.entries.retain(|it| it.index < some.index);
                write.truncate_from = Some(some.index);
            }
            (4, Some(some)) => {
                replica.entries.retain(|it| it.index > some.index);
                replica.base = some;
                write.compact_to = Some(some);
            }
            _ => {}
        }
        for _ in 0..rng.u8(..4) {
            let payload = Payload::Command(vec![rng.u8(..); rng.usize(..400)].into());
            let entry =
                Entry { term, index: replica.last().index.next(), time: LogTime(9), payload };
            write.entries.push(entry.clone());
            replica.entries.push(entry);
        }
        Change::Write(Write { hard_state: replica.hard_state, ..write })
    }

    fn commit(&mut self, changes: Vec<(u64, Change)>) -> Result<(), StoreError> {
        let groups: Vec<_> = changes.iter().map(|it| it.0).collect();
        self.writer.update_space();
        let mut records = Vec::new();
        for (group, change) in changes {
            match self.writer.prepare(group, change) {
                Err(error @ StoreError::Full { .. }) => return Err(error),
                record => records.push(record.unwrap()),
            }
        }
        let appended = self.writer.flush(records, None);
        for group in &groups[..appended.durable] {
            self.acknowledged.remove(group);
            self.acknowledged.extend(self.attempted.get(group).map(|it| (*group, it.clone())));
        }
        appended.error.map_or(Ok(()), Err)
    }

    /// Groups with higher numbers write less often, so their data must be relocated.
    fn flushes(&mut self, count: usize) -> Result<(), StoreError> {
        for _ in 0..count {
            let groups: Vec<_> =
                (1..=GROUPS).filter(|it| self.rng.u64(..2 * it - 1) == 0).collect();
            let changes = groups.into_iter().map(|group| (group, self.change(group))).collect();
            self.commit(changes)?;
            self.reclaimer.step(&mut self.writer, 2000)?;
        }
        self.writer.seal()
    }

    fn stored(&self, group: u64) -> Option<Replica> {
        let State { node, phase, standing, .. } = lock(&self.writer.logs.table).state(group);
        let log = self.writer.logs.load(group).unwrap();
        assert_eq!((standing, &log.holes[..]), (Standing::Fresh, &[][..]), "group {group}");
        let entries =
            self.writer.logs.read(group, log.base.index.next(), Index(u64::MAX), usize::MAX);
        let entries = if log.last == log.base { Vec::new() } else { entries.unwrap() };
        assert!(entries.iter().all(|it| log.term_at(it.index) == Some(it.term)));
        (phase == Phase::Active).then_some(Replica {
            node,
            hard_state: log.hard_state,
            base: log.base,
            entries,
        })
    }

    fn model(&self) -> Model {
        (1..=GROUPS).filter_map(|group| Some((group, self.stored(group)?))).collect()
    }

    /// Fills a group's gaps as its peers would. Returns whether it had any.
    fn repair(&mut self, group: u64) -> bool {
        let Some(gap) = self.writer.logs.load(group).unwrap().holes.pop() else { return false };
        let replica = &self.acknowledged[&group];
        assert_eq!(replica.position(gap.last.index), gap.last);
        let entries =
            replica.entries.iter().filter(|it| (gap.first..=gap.last.index).contains(&it.index));
        let change = Change::Repair(replica.position(gap.first.prev()), entries.cloned().collect());
        self.commit(vec![(group, change)]).unwrap();
        self.repair(group);
        true
    }
}

fn seeds(count: u64) -> std::ops::Range<u64> {
    0..std::env::var("JOURNAL_SEEDS").map_or(count, |count| count.parse().unwrap())
}

/// Each page of each segment.
fn pages(disk: &SimDisk) -> Vec<(String, usize)> {
    let segments = disk.synced_files().into_iter().filter(|(name, _)| name.starts_with("log-"));
    segments
        .flat_map(|(name, size)| {
            (0..usize::try_from(size).unwrap()).step_by(PAGE).map(move |at| (name.to_string(), at))
        })
        .collect()
}

fn corrupt(disk: &SimDisk, (name, at): &(String, usize)) {
    let mut content = disk.content(name).unwrap();
    content[*at..at + PAGE].fill(0xA5);
    disk.put(name, content);
}

#[test]
fn a_power_cut_at_any_point_keeps_every_acknowledged_write() {
    for seed in seeds(2) {
        for point in 0.. {
            let disk = SimDisk::new();
            let mut harness = Harness::open(&disk, seed, &Model::new()).unwrap();
            disk.halt_after(point);
            if harness.flushes(40).is_ok() {
                assert!(harness.writer.log.tail.base.index > Index::ZERO, "no space was reclaimed");
                break;
            }
            for survival in [0, 1, 2] {
                let disk = disk.fork();
                disk.crash(|_| {
                    if harness.rng.u8(..2) < survival {
                        CrashOutcome::Keep
                    } else {
                        CrashOutcome::Drop
                    }
                });
                let found = Harness::open(&disk, seed, &Model::new()).unwrap().model();
                for group in 1..=GROUPS {
                    let allowed = [harness.acknowledged.get(&group), harness.attempted.get(&group)];
                    assert!(allowed.contains(&found.get(&group)), "seed {seed}, point {point}");
                }
            }
        }
    }
}

#[test]
fn a_torn_flush_never_counts_as_corrupt() {
    for seed in seeds(2) {
        for point in 0.. {
            let disk = SimDisk::new();
            let mut harness = Harness::open(&disk, seed, &Model::new()).unwrap();
            disk.halt_after(point);
            if harness.flushes(40).is_ok() {
                assert!(harness.writer.log.tail.base.index > Index::ZERO, "no space was reclaimed");
                break;
            }
            let tears = if disk.unsynced().is_empty() { 0 } else { 4 };
            for _ in 0..tears {
                let disk = disk.fork();
                disk.crash(|unsynced| unsynced.tear(SECTOR, |_| harness.rng.u8(..4) > 0));
                let opened = Harness::open(&disk, seed, &Model::new());
                let found =
                    opened.unwrap_or_else(|error| panic!("{seed}, {point}: {error}")).model();
                for group in 1..=GROUPS {
                    let allowed = [harness.acknowledged.get(&group), harness.attempted.get(&group)];
                    assert!(allowed.contains(&found.get(&group)), "seed {seed}, point {point}");
                }
            }
        }
    }
}

/// The old content of an unwritten sector then often differs from the new in a single bit.
#[test]
fn a_flush_that_is_torn_over_nearly_equal_commands_is_dropped() {
    for at in [1_500, 2_999] {
        let disk = SimDisk::new();
        let mut harness = Harness::with_segments(64 << 10, &disk, 1, &Model::new()).unwrap();
        let create = harness.change(1);
        harness.commit(vec![(1, create)]).unwrap();
        let mut recycled = 0;
        for index in 1..120 {
            let mut value = vec![b'x'; 3_000];
            value[at] = harness.rng.u8(b'0'..b'4');
            let payload = Payload::Command(value.into());
            let entry = Entry { term: Term(1), index: Index(index), time: LogTime(9), payload };
            let write = Write {
                hard_state: HardState { term: Term(1), vote: None },
                compact_to: (index > 1).then(|| Position::new(1, index - 1)),
                entries: vec![entry],
                ..Write::default()
            };
            let before = disk.fork();
            let start = usize::try_from(harness.writer.log.offset).unwrap();
            let number = harness.writer.log.current.number;
            let name = crate::format::segment::name(number);
            harness.commit(vec![(1, Change::Write(write))]).unwrap();
            let has_rolled = harness.writer.log.current.number != number;
            let old = before.content(&name).unwrap();
            let new = disk.content(&name).unwrap();
            harness.reclaimer.step(&mut harness.writer, 2000).unwrap();
            if has_rolled || !old[start..].starts_with(b"SKIFFBAT") {
                continue;
            }
            recycled += 1;
            for lost in (start..start + PAGE).step_by(SECTOR) {
                for end in [lost + SECTOR, start + PAGE] {
                    let mut torn = new.clone();
                    torn[lost..end].copy_from_slice(&old[lost..end]);
                    let disk = before.fork();
                    disk.put(&name, torn);
                    let error = Harness::with_segments(64 << 10, &disk, 1, &Model::new()).err();
                    assert!(error.is_none(), "entry {index}, bytes {lost} to {end}: {error:?}");
                }
            }
        }
        assert!(recycled > 20, "only {recycled} flushes have overwritten an old batch");
    }
}

/// Opens the journal once for each of many flipped bits in the batch that `write` adds.
fn open_with_flips(write: fn(&mut Harness), check: fn(Result<Harness, StoreError>, &Model)) {
    for flushes in [3, 60] {
        let disk = SimDisk::new();
        let mut harness = Harness::open(&disk, 1, &Model::new()).unwrap();
        harness.flushes(flushes).unwrap();
        write(&mut harness);
        let name = crate::format::segment::name(harness.writer.log.current.number);
        let content = disk.content(&name).unwrap();
        let written = &content[..usize::try_from(harness.writer.log.offset).unwrap()];
        let start =
            PAGE * written.chunks(PAGE).rposition(|it| it.starts_with(b"SKIFFBAT")).unwrap();
        let length = u32::from_le_bytes(*content[start + 12..].first_chunk().unwrap());
        let start = start as u64;
        // The first bytes have the header and the types, and are all tried.
        for at in (0..160 + u64::from(length)).filter(|at| *at < 210 || at % 13 == 0) {
            let disk = disk.fork();
            assert!(disk.flip_bit(&name, start + at, 1));
            check(Harness::open(&disk, 0, &Model::new()), &harness.acknowledged);
        }
    }
}

#[test]
fn a_flipped_bit_in_the_last_flush_is_corruption() {
    let write = |harness: &mut Harness| {
        let change = harness.change(1);
        harness.commit(vec![(1, change)]).unwrap();
    };
    open_with_flips(write, |opened, _| assert!(opened.is_err_and(|error| error.is_damage())));
}

#[test]
fn a_flipped_bit_in_the_seal_is_harmless() {
    open_with_flips(|_| {}, |opened, model| assert_eq!(&opened.unwrap().model(), model));
}

#[test]
fn a_corrupt_page_loses_no_vote_and_affects_only_its_groups() {
    let mut repairs = 0;
    for seed in seeds(12) {
        let disk = SimDisk::new();
        let mut harness = Harness::open(&disk, seed, &Model::new()).unwrap();
        harness.flushes(5 + usize::try_from(seed).unwrap() * 7 % 90).unwrap();
        for page in pages(&disk) {
            let disk = disk.fork();
            corrupt(&disk, &page);
            let opened = Harness::open(&disk, !seed, &harness.acknowledged);
            let mut again = opened.unwrap_or_else(|error| panic!("seed {seed}, {page:?}: {error}"));
            for group in (1..=GROUPS).filter(|group| again.repair(*group)) {
                let table = lock(&harness.writer.logs.table);
                let is_in_batch = table.groups[&group].extents.after(Index::ZERO).any(|it| {
                    crate::format::segment::name(it.at.place.segment) == page.0
                        && it.at.place.offset.abs_diff(page.1 as u64) < 3 * PAGE as u64
                });
                assert!(is_in_batch, "seed {seed}, {page:?}: group {group} was not there");
                repairs += 1;
            }
            assert_eq!(again.model(), harness.acknowledged, "seed {seed}, {page:?}");
            again.flushes(page.1 / PAGE * 5).unwrap();
            assert_eq!(
                Harness::open(&disk.fork(), 0, &Model::new()).unwrap().model(),
                again.acknowledged
            );
        }
    }
    assert!(repairs > 50, "{repairs}");
}

#[test]
fn wider_corruption_is_repaired_or_reported_for_good() {
    let mut lost = 0;
    for seed in seeds(12).flat_map(|seed| 40 * seed..40 * (seed + 1)) {
        let disk = SimDisk::new();
        let mut harness = Harness::open(&disk, seed, &Model::new()).unwrap();
        harness.flushes(20 + usize::try_from(seed % 30).unwrap()).unwrap();
        let (disk, mut pages) = (disk.fork(), pages(&disk));
        pages.retain(|_| harness.rng.u64(..4) <= seed % 3);
        pages.iter().for_each(|page| corrupt(&disk, page));
        if let Err(error) = Harness::open(&disk, 0, &Model::new()) {
            assert!(error.is_damage(), "seed {seed}: {error}");
            continue;
        }
        let mut again = Harness::open(&disk, 0, &harness.acknowledged).unwrap();
        for group in 1..=GROUPS {
            let state = lock(&again.writer.logs.table).groups.get(&group).map(|it| it.state);
            // The directory of an unknown group shows that it is lost.
            if state.is_none_or(|it| it.standing == Standing::Lost) {
                lost += u32::from(state.is_some());
                continue;
            }
            again.repair(group);
            assert_eq!(
                again.stored(group).as_ref(),
                harness.acknowledged.get(&group),
                "seed {seed}"
            );
        }
    }
    assert!(lost > 0);
}

/// A start fills the journal's gaps with placeholders before it records which groups are lost.
#[test]
fn a_power_cut_during_the_start_after_corruption_forgets_no_lost_group() {
    let lost_groups = |disk: &SimDisk| -> Result<Vec<u64>, StoreError> {
        let harness = Harness::open(disk, 0, &Model::new())?;
        let table = lock(&harness.writer.logs.table);
        Ok((1..=GROUPS).filter(|group| table.state(*group).standing == Standing::Lost).collect())
    };
    let mut checked = 0;
    for seed in 0..120 {
        let disk = SimDisk::new();
        let mut harness = Harness::open(&disk, seed, &Model::new()).unwrap();
        harness.flushes(20 + usize::try_from(seed % 30).unwrap()).unwrap();
        let disk = disk.fork();
        for page in pages(&disk).iter().filter(|_| harness.rng.bool()) {
            corrupt(&disk, page);
        }
        let expected = lost_groups(&disk.fork()).unwrap_or_default();
        if expected.is_empty() {
            continue;
        }
        checked += 1;
        for point in 0..1000 {
            let disk = disk.fork();
            disk.halt_after(point);
            if lost_groups(&disk).is_ok() {
                break;
            }
            let disk = disk.fork();
            disk.crash(|_| CrashOutcome::Keep);
            assert_eq!(lost_groups(&disk).unwrap(), expected, "seed {seed}, point {point}");
        }
    }
    assert!(checked >= 3, "{checked}");
}

#[test]
fn reclaiming_passes_a_corrupt_record_and_leaves_a_gap() {
    let (failures, repaired) = reclaim_after(|disk, name, at| _ = disk.flip_bit(name, at, 0));
    assert_eq!((failures, repaired), (0, vec![1]));
}

#[test]
fn reclaiming_retries_an_unreadable_sector_and_then_leaves_a_gap() {
    let (failures, repaired) = reclaim_after(|disk, name, at| _ = disk.break_sector(name, at));
    assert!(failures == 59 && repaired.contains(&1), "{failures}, {repaired:?}");
}

#[test]
fn reclaiming_loses_nothing_to_a_brief_read_error() {
    let disk = SimDisk::new();
    let mut harness = Harness::open(&disk, 1, &Model::new()).unwrap();
    harness.flushes(20).unwrap();
    let first =
        lock(&harness.writer.logs.table).groups[&1].extents.after(Index::ZERO).next().unwrap();
    let name = crate::format::segment::name(first.at.place.segment);
    let mut failures = 0;
    disk.break_sector(&name, first.at.place.offset);
    for _ in 0..200 {
        harness.commit(Vec::new()).unwrap();
        while harness
            .reclaimer
            .step(&mut harness.writer, 1 << 20)
            .inspect_err(|_| failures += 1)
            .unwrap_or(false)
        {}
        if let Some(content) = disk.content(&name).filter(|_| failures == 50) {
            disk.open(&name).unwrap().write_at(&content, 0).unwrap();
        }
    }
    assert_eq!(failures, 50);
    assert!(harness.writer.log.tail.base.index >= first.at.record, "the segment was kept");
    assert_eq!(
        Harness::open(&disk.fork(), 0, &Model::new()).unwrap().model(),
        harness.acknowledged
    );
}

#[test]
fn each_unreadable_record_has_its_own_attempts() {
    let disk = SimDisk::new();
    let mut harness = Harness::open(&disk, 1, &Model::new()).unwrap();
    harness.flushes(20).unwrap();
    let first =
        lock(&harness.writer.logs.table).groups[&1].extents.after(Index::ZERO).next().unwrap();
    let name = crate::format::segment::name(first.at.place.segment);
    let mut failures = 0;
    for offset in (0..disk.content(&name).unwrap().len() as u64).step_by(512) {
        disk.break_sector(&name, offset);
    }
    // With this budget, only the first record is tried.
    for _ in 0..500 {
        harness.commit(Vec::new()).unwrap();
        failures += u32::from(harness.reclaimer.step(&mut harness.writer, 1).is_err());
        if failures == 59 {
            break;
        }
    }
    assert_eq!(failures, 59);
    assert!(harness.reclaimer.step(&mut harness.writer, 1 << 20).is_err());
}

/// Corrupts the oldest record of group 1. Returns the failed steps, and the groups that had gaps.
fn reclaim_after(corrupt: fn(&SimDisk, &str, u64)) -> (u32, Vec<u64>) {
    let disk = SimDisk::new();
    let mut harness = Harness::open(&disk, 1, &Model::new()).unwrap();
    harness.flushes(20).unwrap();
    let first =
        lock(&harness.writer.logs.table).groups[&1].extents.after(Index::ZERO).next().unwrap();
    corrupt(
        &disk,
        &crate::format::segment::name(first.at.place.segment),
        first.at.place.offset + 60,
    );
    let mut failures = 0;
    for _ in 0..200 {
        harness.commit(Vec::new()).unwrap();
        while harness
            .reclaimer
            .step(&mut harness.writer, 1 << 20)
            .inspect_err(|_| failures += 1)
            .unwrap_or(false)
        {}
    }
    assert!(pages(&disk).len() * PAGE <= 9 * (32 << 10), "the journal keeps growing");
    let mut again = Harness::open(&disk.fork(), 0, &harness.acknowledged).unwrap();
    let repaired = (1..=GROUPS).filter(|group| again.repair(*group)).collect();
    assert_eq!(again.model(), harness.acknowledged);
    (failures, repaired)
}

#[test]
fn a_full_disk_refuses_writes_until_it_has_space() {
    for kibibytes in (36..160).step_by(12) {
        let disk = SimDisk::new();
        let mut harness = Harness::open(&disk, kibibytes, &Model::new()).unwrap();
        disk.limit(Some(kibibytes << 10));
        assert!(matches!(harness.flushes(100), Err(StoreError::Full { .. })));
        assert_eq!(harness.model(), harness.acknowledged);
        disk.limit(None);
        harness.attempted = harness.acknowledged.clone();
        harness.flushes(40).unwrap();
        assert_eq!(
            Harness::open(&disk.fork(), 0, &Model::new()).unwrap().model(),
            harness.acknowledged
        );
    }
}

#[test]
fn a_record_has_the_documented_bytes() {
    let hard_state = HardState { term: Term(5), vote: Some(NodeId(3)) };
    let prev = Position::new(4, 8);
    let standing = Standing::Lost;
    let last = Position::new(5, 9);
    let state = State {
        group: 7,
        standing,
        node: NodeId(2),
        boot: 6,
        hard_state,
        last,
        ..State::default()
    };
    let entry = Entry {
        term: Term(5),
        index: Index(9),
        time: LogTime(1),
        payload: Payload::Command("x".into()),
    };
    let kind = entry.payload.kind().into();
    let record = Record::Group { state, prev, entries: vec![entry], is_copy: true };
    let widths = [1, 8, 1, 1, 16, 1, 16, 1, 16, 8, 8, 16, 8, 8, 8, 8, 8, 8, 4, 4, 1];
    let values = [3_u128, 7, 0, 4, 2, 0, 0, 1, 3, 6, 5, 0, 5, 9, 4, 8, 5, 1, kind, 1, 120];
    let fields = values.into_iter().zip(widths);
    let bytes: Vec<_> =
        fields.flat_map(|(it, width)| it.to_le_bytes().into_iter().take(width)).collect();
    assert_eq!(record.encode(), bytes);
    let decodes = |length: &usize| Record::decode(record.encode().slice(..*length)).is_some();
    assert_eq!(
        (0..bytes.len()).filter(decodes).collect::<Vec<_>>(),
        [125],
        "only without the entry"
    );
    assert_eq!(Record::decode(bytes.into()), Some(record));
}

#[test]
fn a_newer_host_format_is_refused_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let format = 1002_u32.to_le_bytes();
    let mark = [&b"SKIFFIDE"[..], &crc32c::crc32c(&format).to_le_bytes(), &format].concat();
    std::fs::write(dir.path().join("IDENTITY"), &mark).unwrap();
    let error = super::Journal::open(dir.path(), &Opening::default()).unwrap_err();
    assert!(matches!(error, StoreError::NewerFormat { found: 1002, known: 1001, .. }), "{error}");
    assert_eq!(std::fs::read(dir.path().join("IDENTITY")).unwrap(), mark);
    assert!(!dir.path().join("journal").exists());
}
