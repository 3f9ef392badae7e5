//! Writes a log with intermittent crashes, then corrupts it. Recovery never returns unwritten data:
//! it rejects the log, restores a past state, or reports the lost entries and the last position.
//! Crashes alone never cause a rejection.

use std::collections::BTreeMap;

use skiff_core::{HardState, Index, NodeId, Position, Term, Write};
use skiff_wal::{
    Opened,
    disk::sim::{CrashOutcome, SECTOR, SimDisk, Unsynced},
};

use crate::{
    directory::{self, State},
    source::Source,
};

/// The first input bytes choose the writes, and the rest choose the corruption.
pub fn target(data: &[u8]) {
    let mut source = Source::new(data);
    let mut harness = Harness::new();
    for _ in 0..source.pick(12) {
        harness.act(&mut source);
    }
    let Harness { disk, opened, past, .. } = harness;
    match source.flag() {
        true => directory::close(opened),
        false => drop(opened),
    }
    while !source.is_empty() {
        corrupt(&disk, &mut source);
    }
    // After corruption, a torn batch can supply the newest vote. That vote may never have been
    // sent, since the entries written with it are missing.
    let has_vote_since = |held: usize, hard_state: HardState| {
        past[held..].iter().any(|state| state.hard_state == hard_state)
    };
    if let Some(found) = directory::check(&disk) {
        let held = past
            .iter()
            .position(|state| (state.base, &state.entries) == (found.base, &found.entries));
        let existed = held.is_some_and(|held| has_vote_since(held, found.hard_state));
        assert!(existed, "the log never had this state: {found:?}");
    } else if let Some((hard_state, last)) = directory::check_with_gaps(&disk) {
        let held = past.iter().position(|state| state.last() == last);
        let existed = held.is_some_and(|held| has_vote_since(held, hard_state));
        assert!(existed, "the log never ended with {last}, {hard_state:?}");
    }
}

struct Harness {
    disk: SimDisk,
    opened: Opened<SimDisk>,
    now: State,
    /// Every state that the log has had, or that a crash could have left.
    past: Vec<State>,
    /// The entry size for each term and index, so that an entry is identical each time it is
    /// truncated and appended again.
    sizes: BTreeMap<(u64, u64), usize>,
}

impl Harness {
    fn new() -> Self {
        let disk = SimDisk::new();
        let opened = directory::open(&disk);
        Self {
            disk,
            opened,
            now: State::default(),
            past: vec![State::default()],
            sizes: BTreeMap::new(),
        }
    }

    fn act(&mut self, source: &mut Source<'_>) {
        match source.pick(8) {
            0..4 => {
                let (writes, states) = self.group(source);
                let error = self.opened.log.append(&writes).error;
                assert!(error.is_none(), "a valid group failed: {error:?}");
                self.now = states.last().cloned().unwrap_or_default();
                self.past.extend(states);
            }
            4 | 5 => self.crash(source),
            6 => {
                let now = self.now.clone();
                self.reopen(&[now], directory::close);
            }
            _ => directory::save_snapshot(&mut self.opened, self.now.last()),
        }
    }

    /// Crashes during a group of writes. Unsynced data may or may not survive.
    fn crash(&mut self, source: &mut Source<'_>) {
        let (writes, states) = self.group(source);
        self.disk.halt_after(u64::from(source.byte() % 16));
        let is_durable = self.opened.log.append(&writes).error.is_none();
        let outcomes = source.long();
        let mut bit = 0_u32;
        let mut next = || {
            bit = (bit + 1) % u64::BITS;
            outcomes >> bit & 1 == 1
        };
        self.disk.crash(|unsynced: &Unsynced| match next() {
            true => unsynced.tear(SECTOR, |_| next()),
            false => CrashOutcome::Drop,
        });
        self.past.extend(states.iter().cloned());
        match is_durable {
            true => self.reopen(&states[states.len() - 1..], drop),
            false => self.reopen(&states, drop),
        }
    }

    fn reopen(&mut self, possible: &[State], end: impl FnOnce(Opened<SimDisk>)) {
        // A placeholder is needed while the log is reopened.
        let placeholder = directory::open(&SimDisk::new());
        end(std::mem::replace(&mut self.opened, placeholder));
        self.opened = directory::open(&self.disk);
        self.now = State::of(&self.opened);
        assert!(possible.contains(&self.now), "{:?} is none of {possible:?}", self.now);
    }

    /// Generates a few writes, and every state from before the first to after the last.
    fn group(&mut self, source: &mut Source<'_>) -> (Vec<Write>, Vec<State>) {
        let mut writes = Vec::new();
        let mut states = vec![self.now.clone()];
        let mut now = self.now.clone();
        for _ in 0..=source.pick(3) {
            let write = write(&now, &mut self.sizes, source);
            if let Some(base) = write.begin_after {
                directory::save_snapshot(&mut self.opened, base);
            }
            let during = now.during(&write);
            now = during.last().cloned().unwrap_or_default();
            states.extend(during);
            writes.push(write);
        }
        (writes, states)
    }
}

fn write(now: &State, sizes: &mut BTreeMap<(u64, u64), usize>, source: &mut Source<'_>) -> Write {
    let raised = now.hard_state.term.0 + u64::from(source.byte() % 4 == 3);
    let ahead = Some(source.byte()).filter(|byte| *byte >= 230).map(|byte| u64::from(byte % 5));
    let begin_after = ahead.map(|ahead| Position::new(raised, now.last().index.0 + ahead));
    let (base, end) = match begin_after {
        Some(base) => (base.index.0, base.index.0),
        None => (now.base.index.0, now.last().index.0),
    };
    let count = Some(source.byte()).filter(|byte| *byte >= 180).map(|byte| u64::from(byte % 8));
    let truncate_from = count.map(|count| Index(end.saturating_sub(count).max(base) + 1));
    let first = truncate_from.map_or(end + 1, |from| from.0.min(end + 1));
    let term = raised.max(1);
    let entries = (first..).zip(source.list(5, size)).map(|(index, size)| {
        directory::entry(term, index, *sizes.entry((term, index)).or_insert(size))
    });
    let vote = source.flag().then(|| NodeId(u128::from(source.byte() % 4)));
    let entries: Vec<_> = entries.collect();
    let term = if entries.is_empty() { raised } else { term };
    let hard_state = HardState { term: Term(term), vote };
    Write { hard_state, begin_after, truncate_from, entries, ..Write::default() }
}

fn size(source: &mut Source<'_>) -> usize {
    match source.byte() {
        small @ 0..200 => usize::from(small),
        large => usize::from(large - 199) * 50,
    }
}

fn corrupt(disk: &SimDisk, source: &mut Source<'_>) {
    let files: Vec<_> = disk.synced_files();
    if files.is_empty() {
        source.rest();
        return;
    }
    let (name, size) = &files[source.pick(files.len())];
    let mut content = disk.content(name).unwrap_or_default();
    let at = usize::from(source.byte()) * 16 + usize::from(source.byte() % 16);
    let at = directory::page_offset(at, content.len()) as u64 % size.max(&1);
    let offset = usize::try_from(at).unwrap_or(0).min(content.len());
    match source.pick(8) {
        0 | 1 => {
            disk.flip_bit(name, at, source.byte() % 8);
            return;
        }
        2 => {
            disk.zero_sector(name, at);
            return;
        }
        3 => content.truncate(offset),
        4 => drop(content.splice(offset..offset, source.bytes(600).iter().copied())),
        5 => {
            let bytes = source.bytes(600);
            content.iter_mut().skip(offset).zip(bytes).for_each(|(byte, with)| *byte = *with);
        }
        6 => {
            let (other, _) = &files[source.pick(files.len())];
            let from = usize::from(source.byte()) * SECTOR;
            let other = disk.content(other).unwrap_or_default();
            let sector =
                other.iter().copied().skip(directory::page_offset(from, other.len())).take(SECTOR);
            let to = offset / SECTOR * SECTOR;
            content.iter_mut().skip(to).zip(sector).for_each(|(byte, with)| *byte = with);
        }
        _ => {
            disk.take_away(name);
            return;
        }
    }
    disk.put(name, content);
}
