//! Checks that recovery finds all durable data, and is idempotent.

use std::collections::BTreeMap;

use skiff_replica::{
    Index,
    storage::{LogReader, Recovered, Remark, SnapshotStore},
};
use skiff_wal::{
    Opened,
    disk::{
        Disk as _,
        sim::{CrashOutcome, PAGE, SimDisk},
    },
};

use super::{disk::Disk, launcher::Launcher};
use crate::{
    checker::durable_log::{DurableLog, Survival},
    failure::{Verdict, must},
    world::context::{Context, Step},
};

/// The marker batch written when a log is opened fills one page.
const OPEN_MARKER_BYTES: usize = PAGE;
/// How many of the newest entries are read back after recovery. The others are read when applied.
const READ_BACK: u64 = 16;

/// The ranges of a log that were lost to corruption.
pub(crate) type Gaps = Vec<LostRange>;

/// Consecutive entries that a log has lost.
pub(crate) struct LostRange {
    /// The index of the first lost entry.
    pub(crate) first: Index,
    /// The index of the last lost entry.
    pub(crate) last: Index,
}

/// The entries of `model` that `log` has lost. If a lost batch replaced entries, recovery finds the
/// replaced ones again, so the loss starts before the gap that it reports.
pub(crate) fn gaps(log: &Recovered, model: &DurableLog) -> Gaps {
    let is_replaced =
        |index: &Index| model.at(*index).is_some_and(|it| log.term_at(*index) != Some(it.term));
    let start = |first: Index| {
        let earlier = (log.base.index.next().0..first.0).rev().map(Index);
        earlier.take_while(is_replaced).last().unwrap_or(first)
    };
    log.holes
        .iter()
        .map(|gap| LostRange { first: start(gap.first), last: gap.last.index })
        .collect()
}

/// Compares a recovered directory with the model of the node's durable state.
pub(super) fn check(
    cx: &mut Context<'_>,
    node: usize,
    disk: &Disk,
    opened: &Opened<SimDisk>,
) -> Step {
    let log = &opened.recovered;
    let reached = &mut cx.reached;
    match cx.checkers.recovered(node, opened.identity.node, log)? {
        Survival::NoWrite => {}
        Survival::Lost => reached.writes_lost += 1,
        Survival::Part => reached.writes_in_part += 1,
        Survival::Whole => reached.writes_kept += 1,
    }
    let files = disk.files().list().unwrap_or_default();
    let newest = opened.snapshots.positions().unwrap_or_default().pop();
    let is_ahead = newest.is_some_and(|at| log.term_at(at.index) != Some(at.term));
    reached.recoveries += u64::from(opened.identity.boot > 1);
    reached.segments += files.iter().filter(|name| name.starts_with("log-")).count() as u64;
    reached.torn_tails +=
        u64::from(log.remarks.iter().any(|it| matches!(it, Remark::TornWrite(_))));
    reached.holes += log.holes.len() as u64;
    reached.begun_anew += u64::from(is_ahead && log.base.index.0 > 0);
    if cx.checkers.is_relaxed {
        // The snapshot may have survived although earlier log writes were lost.
        newest.into_iter().for_each(|at| cx.checkers.logs[node].snapshot_saved(at));
    } else if !disk.is_corrupt() {
        let durable = cx.checkers.logs[node].snapshot_index();
        cx.require("recovery", newest.unwrap_or_default().index >= durable, || {
            format!("a snapshot at {durable} was durable, but the newest is {newest:?}")
        })?;
    }
    read_back(cx, node, disk, &opened.log.reader(), log, READ_BACK)
}

/// Checks that the newest `count` entries are read as they were written.
pub(super) fn read_back(
    cx: &Context<'_>,
    node: usize,
    disk: &Disk,
    reader: &impl LogReader,
    log: &Recovered,
    count: u64,
) -> Step {
    let last = log.last.index;
    let lowest = log.holes.last().map_or(log.base, |gap| gap.last).index.0;
    let mut from = Index(last.0.saturating_sub(count).max(lowest)).next();
    while from <= last {
        let entries = match reader.read(from, last.next(), usize::MAX) {
            Err(_) if disk.is_corrupt() => break,
            result => cx.check("recovery", result.map_err(|error| format!("{from}: {error}")))?,
        };
        cx.require("recovery", !entries.is_empty(), || {
            format!("reading the log at {from} returned no entries")
        })?;
        for entry in &entries {
            cx.checkers.read_back(node, entry)?;
            from = entry.index.next();
        }
    }
    Ok(())
}

/// Checks on a copy that a second recovery gives the same result and leaves the files unchanged.
/// With `cuts_power`, all unsynced operations are dropped in between, so a recovery must have
/// synced whatever its result depends on.
pub(super) fn check_idempotence(launcher: &Launcher<'_>, disk: &Disk, cuts_power: bool) -> Verdict {
    let files = disk.files().fork();
    let recover = || launcher.open(&files).map(|opened| (opened.recovered, opened.identity.boot));
    // The real start decides whether a failure of the first recovery is acceptable.
    let Ok((first, boot)) = recover() else { return Ok(()) };
    let before = contents(&files);
    if cuts_power {
        files.crash(|_| CrashOutcome::Drop);
    } else {
        files.kill();
    }
    let (mut second, next_boot) =
        recover().map_err(|error| format!("the second recovery failed: {error}"))?;
    second.remarks.clone_from(&first.remarks);
    // A different batch may now be the evidence of the corruption.
    for (gap, before) in second.holes.iter_mut().zip(&first.holes) {
        gap.reason.clone_from(&before.reason);
    }
    must(second == first && next_boot == boot + 1, || {
        format!("the first recovery found {first:?}, the second {second:?}")
    })?;
    let changed = changed(&before, &contents(&files));
    changed.map_or(Ok(()), |name| Err(format!("the second recovery changed {name}")))
}

/// The files of a directory and their contents, except the one with the boot counter.
fn contents(disk: &SimDisk) -> BTreeMap<String, Vec<u8>> {
    let files = disk.list().unwrap_or_default().into_iter().filter(|name| name != "IDENTITY");
    files.filter_map(|name| disk.content(&name).map(|content| (name, content))).collect()
}

/// The first file that changed, ignoring the marker that each start appends to the log.
fn changed<'f>(
    before: &'f BTreeMap<String, Vec<u8>>,
    after: &BTreeMap<String, Vec<u8>>,
) -> Option<&'f str> {
    let mut allowance = OPEN_MARKER_BYTES;
    let mut is_same = |name: &String, old: &Vec<u8>| {
        let Some(new) = after.get(name).filter(|new| new.len() == old.len()) else { return false };
        if new == old {
            return true;
        }
        let differ = |at: &usize| old[*at] != new[*at];
        let mut offsets = (0..old.len()).filter(differ);
        let Some(first) = offsets.next() else { return true };
        let length = offsets.next_back().unwrap_or(first) + 1 - first;
        let is_marker = name.starts_with("log-") && length <= allowance;
        // Only one file may contain the marker.
        allowance = 0;
        is_marker
    };
    before.iter().find(|(name, old)| !is_same(name, old)).map(|(name, _)| &**name)
}
