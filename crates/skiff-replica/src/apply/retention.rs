//! Keeps the log after the [feed holds](FeedHold), as far as the limit and the disk allow.

use std::collections::VecDeque;

use skiff_core::{Index, Raft, Run};

use super::Member;
use crate::{
    context::Context, event::Event, sessions::FeedHold, settings::FEED_HOLDS, status::HeldLog,
};

/// Holds take at most this fraction of the space available to the log.
const SPACE_DIVISOR: u64 = 2;
/// The bytes of log between two samples of its size.
const SAMPLE_BYTES: u64 = 64 << 10;

#[derive(Debug, Default)]
pub(crate) struct Retention {
    /// `None` until the driver reports them.
    holds: Option<Vec<FeedHold>>,
    /// The log's last index at start-up. Until it is applied, an acknowledged hold may be unknown.
    replay_end: Index,
    size: LogSize,
    /// The log's base at the last update, and the index after which it was to be kept.
    base: Index,
    kept: Option<Index>,
}

impl Retention {
    pub(crate) fn start(&mut self, member: &mut Member, cx: &mut Context) {
        (self.base, self.replay_end) = (member.raft.base().index, member.raft.last().index);
        self.size = LogSize::new(self.base, self.replay_end);
        self.update(member, cx);
    }

    pub(crate) fn set_holds(&mut self, holds: Vec<FeedHold>) {
        self.holds = Some(holds);
    }

    pub(crate) fn write_started(&mut self, entries: &Run, member: &mut Member, cx: &mut Context) {
        if let Some(last) = entries.last() {
            self.size.add(last.index, cx.space().writing());
        }
        if self.kept.is_some() || self.base != member.raft.base().index {
            self.update(member, cx);
        }
    }

    /// Compacts what is no longer held. Doing so at each change of a hold would double its writes.
    pub(crate) fn tick(&mut self, member: &mut Member, cx: &mut Context) {
        self.update(member, cx);
        member.raft.resume_compaction();
    }

    /// Tells the core what to keep from now on.
    pub(crate) fn update(&mut self, member: &mut Member, cx: &mut Context) {
        let (applied, raft) = (member.applied(), &mut member.raft);
        let (base, limit) = (raft.base().index, limit(cx));
        let instance = cx.local.instance();
        let ours = self.holds.iter().flatten().filter(|hold| hold.instance == instance);
        // An installed snapshot also moves the base, but the holds are then out of date.
        for FeedHold { name, index, .. } in ours.clone().filter(|_| base <= applied) {
            if (self.base..base).contains(index) && self.kept.is_none_or(|kept| *index < kept) {
                cx.local.emit(Event::FeedHoldExceeded { name: name.clone(), index: *index, limit });
            }
        }
        self.size.update(base, cx.space().room().map(|room| room.log.saturating_sub(room.own)));
        self.replay_end = self.replay_end.min(raft.last().index);
        let is_unknown = raft.membership().level >= FEED_HOLDS
            && (self.holds.is_none() || applied < self.replay_end);
        let held = ours.map(|hold| hold.index.max(base)).chain(is_unknown.then_some(base));
        (self.base, self.kept) = (base, held.filter(|index| self.size.after(*index) < limit).min());
        raft.hold_log(self.kept);
    }

    pub(crate) fn status(&self, raft: &Raft, cx: &Context) -> Vec<HeldLog> {
        let base = raft.base().index;
        let held = |hold: &FeedHold| {
            let is_ours = hold.instance == cx.local.instance();
            HeldLog {
                hold: hold.clone(),
                bytes: if is_ours { self.size.after(hold.index.max(base)) } else { 0 },
                limit: limit(cx),
                is_complete: is_ours && hold.index >= base,
            }
        };
        self.holds.iter().flatten().map(held).collect()
    }
}

/// A hold is ignored once the log after it takes this many bytes.
fn limit(cx: &Context) -> u64 {
    let space = cx.space();
    if space.why_full().is_some() && space.detached().is_none() {
        return 0;
    }
    cx.local.policy.feed_hold_bytes.min(space.available() / SPACE_DIVISOR)
}

/// Estimates the disk space of the log's suffixes. Unlike the core's count, it includes padding and
/// the entries of earlier runs, so that restarts do not raise the limit.
#[derive(Debug, Default)]
struct LogSize {
    /// The bytes written since start-up, by last index. The first is at or before the log's base,
    /// and the last is the log's end.
    samples: VecDeque<(Index, u64)>,
    /// The log's base and end at start-up, and its size once that is measured.
    inherited: (Index, Index),
    inherited_bytes: Option<u64>,
}

impl LogSize {
    fn new(base: Index, last: Index) -> Self {
        Self { samples: [(last, 0)].into(), inherited: (base, last), inherited_bytes: None }
    }

    fn total(&self) -> u64 {
        self.samples.back().map_or(0, |(_, total)| *total)
    }

    fn add(&mut self, last: Index, bytes: u64) {
        let total = self.total() + bytes;
        if self.samples.iter().nth_back(1).is_some_and(|sample| total - sample.1 < SAMPLE_BYTES) {
            self.samples.pop_back();
        }
        // The write may replace entries.
        while self.samples.back().is_some_and(|(index, _)| *index >= last) {
            self.samples.pop_back();
        }
        self.samples.push_back((last, total));
    }

    fn update(&mut self, base: Index, measured: Option<u64>) {
        let inherited = measured.map(|bytes| bytes.saturating_sub(self.total()));
        self.inherited_bytes = self.inherited_bytes.or(inherited);
        while self.samples.get(1).is_some_and(|(index, _)| *index <= base) {
            self.samples.pop_front();
        }
    }

    /// The size of the entries after `index`. Those between two samples count as equally large.
    fn after(&self, index: Index) -> u64 {
        let share = |(from, to): (Index, Index), bytes: u64| {
            let each = bytes.checked_div(to.0 - from.0).unwrap_or(0);
            each * to.0.saturating_sub(index.max(from).0)
        };
        let next = self.samples.partition_point(|sample| sample.0 <= index);
        let Some((to, upper)) = self.samples.get(next).copied() else { return 0 };
        let (from, lower) = self.samples[next.saturating_sub(1)];
        self.total() - upper
            + share((from, to), upper - lower)
            + share(self.inherited, self.inherited_bytes.unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use skiff_storage::{InstanceId, Room};

    use super::*;
    use crate::testing::{context, member};

    #[test]
    fn a_hold_keeps_nothing_in_another_instance_or_on_a_full_disk() {
        for (other, free, keeps) in [(0, 1 << 29, true), (1, 1 << 29, false), (0, 0, false)] {
            let (mut cx, mut member, mut retention) = (context(), member(), Retention::default());
            cx.local.policy.feed_hold_bytes = u64::MAX;
            let room = Room { path: "d".into(), free, own: 0, total: 1 << 30, step: 1, log: 100 };
            cx.log.space_measured(Some(room), 0, &mut cx.local);
            let instance = InstanceId(cx.local.instance().0 ^ other);
            retention.set_holds(vec![FeedHold::new(
                "a".into(),
                instance,
                member.raft.last().index,
            )]);
            retention.start(&mut member, &mut cx);
            assert_eq!(retention.kept.is_some(), keeps);
        }
    }

    #[test]
    fn the_size_includes_the_log_of_earlier_runs() {
        let mut size = LogSize::new(Index(10), Index(20));
        size.add(Index(21), 4096);
        size.update(Index(10), Some(14_096));
        (22..=120).for_each(|index| size.add(Index(index), 4096));
        let after = [15, 20, 117, 120].map(|index| size.after(Index(index)));
        assert_eq!(after, [414_600, 409_600, 3 * 4096, 0]);
        size.update(Index(100), Some(0));
        assert_eq!((size.after(Index(100)), size.samples.len()), (20 * 4096, 3));
    }
}
