//! Keeps the feed after the [holds](FeedHold), as far as their bound allows.
//!
//! A hold normally keeps the log. A member that installed a snapshot has no log before it, so it
//! copies that part of the feed from a peer, and keeps the log after it:
//!
//! ```text
//!      hold               base                 last
//!       |  copied chunks   |        log         |
//! ```
//!
//! The bound applies to both parts together.
//!
//! A hold that this node has compacted past still keeps the remaining log, up to the same bound.
//! The consumer may be reading from another member, and can use this node again once its hold has
//! advanced into that log.

mod bound;
mod chunks;
mod copy;
mod history_size;
mod log_size;
mod promotion;
mod server;

use skiff_core::{Index, NodeId, Raft, Run};
use skiff_storage::DiskSpace;
use skiff_transport::{FeedChunk, FeedFetch, FeedProfile};

pub use self::bound::OtherHolds;
use self::{
    bound::Usage, copy::FeedCopy, history_size::HistorySize, log_size::LogSize, server::FeedServer,
};
use super::Member;
use crate::{
    context::Context,
    event::Event,
    feed_task::{CopiedChunk, FeedResult, FeedTask},
    level::FEED_HOLDS,
    sessions::FeedHold,
    status::HeldLog,
};

/// The profile of a node that does not run as a member yet, and so serves no feed.
const NOT_STARTED: FeedProfile = FeedProfile { first: Index(u64::MAX), complete_at: Index::ZERO };

#[derive(Debug, Default)]
pub(crate) struct Retention {
    /// `None` until the driver reports them.
    holds: Option<Vec<FeedHold>>,
    /// The log's last index at start-up. Until it is applied, an acknowledged hold may be unknown.
    replay_end: Index,
    /// Whether a hold could be unknown at the last update.
    awaits_holds: bool,
    size: LogSize,
    history: HistorySize,
    /// The log's base at the last update, and the index after which it was to be kept.
    base: Index,
    kept: Option<Index>,
    /// Holds before this index have exceeded their bound here. Copying them would do so again.
    exceeded_before: Index,
    /// The space that dropping the kept holds would free, and the same for the host's other groups.
    freeable: u64,
    others: OtherHolds,
    /// Whether the last update dropped a hold to free space.
    is_freeing: bool,
    copy: FeedCopy,
    server: FeedServer,
}

impl Retention {
    pub(crate) fn start(&mut self, member: &mut Member, cx: &mut Context) {
        self.base = member.raft.base().index;
        self.replay_end = member.raft.last().index;
        self.size = LogSize::new(self.base, self.replay_end);
        self.update(member, cx);
    }

    pub(crate) fn set_holds(&mut self, holds: Vec<FeedHold>) {
        self.holds = Some(holds);
    }

    pub(crate) const fn freeable(&self) -> u64 {
        self.freeable
    }

    pub(crate) fn ignores_holds(&self) -> bool {
        self.kept.is_none() && self.holds.as_ref().is_some_and(|holds| !holds.is_empty())
    }

    pub(crate) const fn set_others(&mut self, others: OtherHolds) {
        self.others = others;
    }

    pub(crate) fn write_started(&mut self, entries: &Run, member: &mut Member, cx: &mut Context) {
        let last = entries.last().map(|entry| entry.index);
        self.size.write_started(last, cx.space().writing());
        if self.kept.is_some() || self.base != member.raft.base().index {
            self.update(member, cx);
        }
    }

    pub(crate) fn write_refused(&mut self) {
        self.size.write_refused();
    }

    /// Records the store's own measurement, before it is adjusted for a durable state machine.
    pub(crate) fn space_measured(&mut self, room: &DiskSpace, member: &Member, cx: &Context) {
        self.size.measured(member.raft.base().index, room, cx.space().is_unwritable());
        self.copy.space_measured();
        if self.kept.is_some() && cx.space().why_full().is_some() {
            self.history.request();
        }
    }

    /// Compacts what is no longer held. Doing so at each change of a hold would double its writes.
    pub(crate) fn tick(&mut self, member: &mut Member, cx: &mut Context) {
        self.update(member, cx);
        if self.is_freeing && !keeps_window(cx) {
            member.raft.drop_trailing_window();
        }
        member.raft.resume_compaction();
    }

    /// Follows every step, so that a feed never sees a new base without the copy that it needs.
    #[inline]
    pub(crate) fn finish_step(&mut self, member: &mut Member, cx: &mut Context) {
        if self.awaits_holds || self.base != member.raft.base().index {
            self.update(member, cx);
        }
    }

    /// Tells the core what to keep from now on, and continues the copy.
    ///
    /// The holds are replicated state, so they are incomplete while the node replays its log or
    /// restores a snapshot. During that time the node assumes that an unknown hold may exist.
    pub(crate) fn update(&mut self, member: &mut Member, cx: &mut Context) {
        let applied = member.applied();
        let base = member.raft.base().index;
        // An installed snapshot also moves the base, but the holds are then out of date.
        let is_restoring = applied < base;
        if !is_restoring {
            self.report_compacted(base, cx);
        }
        self.base = base;
        self.size.compacted(base);
        // A leader may have truncated entries that the log had at start-up.
        self.replay_end = self.replay_end.min(member.raft.last().index);
        let is_in_use = member.raft.membership().level >= FEED_HOLDS;
        let is_unknown = is_in_use && (self.holds.is_none() || applied < self.replay_end);
        self.awaits_holds = is_unknown || (is_in_use && is_restoring);

        // An unknown hold may need any chunk. But the wait for it can last as long as the disk is
        // full, so it protects the copy only within the bound.
        let keeps_copy = self.awaits_holds && !self.copy_exceeds_bound(&member.raft, cx);
        let held = self.holds_within_bound(keeps_copy, &member.raft, cx);
        // An entry that is not replayed yet may hold any part of the log, so all of it stays,
        // within the bound.
        let for_replay = is_unknown.then_some(base);
        let for_replay = for_replay.filter(|_| !self.exceeds_bound(base, &member.raft, cx));
        self.kept = held.iter().map(|index| base.max(*index)).chain(for_replay).min();
        if is_in_use {
            self.update_copy(held, keeps_copy, member, cx);
        }

        let raft = &mut member.raft;
        raft.hold_log(self.kept);
        let is_listing = self.copy.is_listing();
        let has_holds = self.awaits_holds || self.ours(cx).next().is_some();
        promotion::restrict(has_holds, is_listing, raft, cx);
    }

    /// What the node tells its peers about its feed.
    pub(crate) fn profile(&self, member: Option<&Member>) -> FeedProfile {
        let Some(member) = member else {
            return NOT_STARTED;
        };
        if self.copy.is_listing() {
            // Peers must not conclude that the node has no copy. It answers them that it is busy.
            return FeedProfile { first: Index(1), complete_at: Index::ZERO };
        }
        let is_complete = !self.awaits_holds && self.copy.expected_from().is_none();
        FeedProfile {
            first: self.first_available(member),
            complete_at: if is_complete { member.applied() } else { Index::ZERO },
        }
    }

    /// The index from which compacted entries may still arrive from a peer.
    pub(crate) const fn expected_from(&self) -> Option<Index> {
        self.copy.expected_from()
    }

    pub(crate) fn next_task(&mut self) -> Option<FeedTask> {
        self.copy
            .next_task()
            .or_else(|| self.server.next_task())
            .or_else(|| self.history.next_task())
    }

    pub(crate) fn task_done(&mut self, result: FeedResult, cx: &mut Context) {
        match result {
            FeedResult::Listed(chunks) => self.copy.listed(chunks),
            FeedResult::ListFailed => self.copy.list_failed(cx),
            FeedResult::Stored(chunk) => self.copy.stored(chunk, cx),
            FeedResult::Removed => self.copy.removed(),
            FeedResult::HistoryMeasured(segments) => self.history.measured(segments),
            FeedResult::Read { peer, chunk } => self.server.read(peer, chunk, cx),
        }
    }

    pub(crate) fn serve(
        &mut self,
        peer: NodeId,
        fetch: FeedFetch,
        member: &Member,
        cx: &mut Context,
    ) {
        if self.copy.is_listing() && fetch.first <= member.raft.base().index {
            return server::answer(peer, FeedChunk::busy(), cx);
        }
        let available = self.first_available(member)..=member.applied();
        self.server.requested(peer, fetch, &available, cx);
    }

    pub(crate) fn chunk_received(&mut self, peer: NodeId, chunk: FeedChunk, cx: &Context) {
        self.copy.received(peer, chunk, cx);
    }

    pub(crate) fn status(&self, raft: &Raft, cx: &Context) -> Vec<HeldLog> {
        let base = raft.base().index;
        let held = |hold: &FeedHold| {
            let is_ours = hold.instance == cx.local.instance();
            let usage = self.usage(hold.index, raft, cx);
            let missing = self.copy.chunks().first_missing(hold.index.next());
            let is_expected = self.expected_from().is_some_and(|from| from <= missing);
            HeldLog {
                hold: hold.clone(),
                bytes: if is_ours { usage.log_bytes } else { 0 },
                limit: bound::limit(self.others, cx),
                is_complete: is_ours && missing > base,
                is_copying: is_ours && missing <= base && is_expected,
            }
        };
        self.holds.iter().flatten().map(held).collect()
    }

    /// The holds that have an effect in this instance.
    fn ours(&self, cx: &Context) -> impl Iterator<Item = &FeedHold> + use<'_> {
        let instance = cx.local.instance();
        self.holds.iter().flatten().filter(move |hold| hold.instance == instance)
    }

    fn first_available(&self, member: &Member) -> Index {
        self.copy.chunks().start_of_run_before(member.raft.base().index.next())
    }

    /// Reports the holds that the log was compacted past, now that it starts after `base`.
    fn report_compacted(&mut self, base: Index, cx: &mut Context) {
        let was_ignored = |hold: &&FeedHold| {
            (self.base..base).contains(&hold.index)
                && self.kept.is_none_or(|kept| hold.index < kept)
        };
        let lost: Vec<_> = self.ours(cx).filter(was_ignored).cloned().collect();
        for hold in lost {
            self.report_exceeded(hold, cx);
        }
    }

    fn report_exceeded(&mut self, FeedHold { name, index, .. }: FeedHold, cx: &mut Context) {
        self.exceeded_before = self.exceeded_before.max(index.next());
        let limit = bound::limit(self.others, cx);
        cx.local.emit(Event::FeedHoldExceeded { name, index, limit });
    }

    /// The indexes of the holds to keep. Reports the others if they lose their copy.
    fn holds_within_bound(
        &mut self,
        keeps_copy: bool,
        raft: &Raft,
        cx: &mut Context,
    ) -> Vec<Index> {
        let mut held = Vec::new();
        let mut lost = Vec::new();
        let mut freeable = 0;
        let mut is_freeing = false;
        for hold in self.ours(cx) {
            let usage = self.usage(hold.index, raft, cx);
            is_freeing |= usage.exceeds_disk(self.others, cx);
            if !usage.exceeds_bound(self.others, cx) {
                held.push(hold.index);
                freeable = usage.freeable.max(freeable);
            } else if (self.exceeded_before..self.base).contains(&hold.index) && !keeps_copy {
                lost.push(hold.clone());
            }
        }
        self.freeable = freeable;
        self.is_freeing = is_freeing;
        for hold in lost {
            self.report_exceeded(hold, cx);
        }
        held
    }

    fn exceeds_bound(&self, index: Index, raft: &Raft, cx: &Context) -> bool {
        self.usage(index, raft, cx).exceeds_bound(self.others, cx)
    }

    /// Whether a hold that needs all chunks would exceed the bound.
    fn copy_exceeds_bound(&self, raft: &Raft, cx: &Context) -> bool {
        !self.copy.chunks().is_empty() && self.exceeds_bound(Index::ZERO, raft, cx)
    }

    /// The space that a hold at `index` takes.
    fn usage(&self, index: Index, raft: &Raft, cx: &Context) -> Usage {
        let in_log = index.max(raft.base().index);
        let log = self.size.after(in_log);
        let copied = self.copy.chunks().size_after(index);
        // Compaction stops here, with or without the hold.
        let mut end = raft.compactable();
        if keeps_window(cx) {
            end = end.min(raft.trailing_window_start());
        }
        let mut freeable = copied.disk_bytes + self.history.between(in_log, end);
        if self.size.is_measured(in_log) {
            freeable += log.saturating_sub(self.size.after(end));
        }
        Usage {
            log_bytes: log + copied.log_bytes,
            disk_bytes: log + copied.disk_bytes,
            copied_bytes: copied.disk_bytes,
            freeable,
        }
    }

    /// Continues the copy for those of the `held` indexes that precede the log.
    fn update_copy(
        &mut self,
        mut held: Vec<Index>,
        keeps_copy: bool,
        member: &Member,
        cx: &mut Context,
    ) {
        held.retain(|index| (self.exceeded_before..self.base).contains(index));
        held.sort_unstable();
        if self.holds.is_none() || member.applied() < self.base {
            // The holds arrive with the state, and may need any entry.
            self.copy.wait(Some(Index::ZERO), cx);
        } else if self.awaits_holds {
            // A hold that the replay adds may need the chunks that these do not.
            self.copy.wait(held.first().map(|index| index.next()), cx);
        } else {
            self.copy.update(&held, member, cx);
        }
        if self.awaits_holds && !keeps_copy {
            self.copy.remove_unheld(&held);
        }
    }
}

/// Whether the log keeps its trailing window when a hold is dropped to free space. A group's does
/// not: the windows of many groups would fill the volume, and each could hide a whole hold.
const fn keeps_window(cx: &Context) -> bool {
    cx.local.settings.group.is_none()
}

#[cfg(test)]
mod tests {
    mod copying;

    use skiff_core as core;
    use skiff_storage::InstanceId;

    use super::*;
    use crate::testing::{commit, context, member};

    const MEBI: u64 = 1 << 20;
    const SEGMENT: u64 = 16 * MEBI;

    /// A node that has restarted with a hold before ten entries, which a snapshot covers.
    struct Restarted {
        retention: Retention,
        member: Member,
        cx: Context,
    }

    impl Restarted {
        fn new(instance: Option<InstanceId>) -> Self {
            let mut cx = context();
            cx.local.settings.feed_hold_bytes = u64::MAX;
            let mut member = member();
            member.raft.set_keep_entries(0);
            for _ in 0..10 {
                commit(&mut member, &mut cx);
            }
            let position = member.raft.last();
            member.entries_applied(position.index, &mut cx.local);
            let mut retention = Retention::default();
            let instance = instance.unwrap_or_else(|| cx.local.instance());
            retention.set_holds(vec![FeedHold::new("a".into(), instance, Index::ZERO)]);
            retention.start(&mut member, &mut cx);
            member.raft.step(cx.local.now, core::Input::SnapshotTaken { position });
            Self { retention, member, cx }
        }

        fn keeps_hold_with(&mut self, room: DiskSpace) -> bool {
            self.retention.space_measured(&room, &self.member, &self.cx);
            self.cx.log.space_measured(Some(room), 0, &mut self.cx.local);
            self.retention.update(&mut self.member, &mut self.cx);
            self.retention.kept.is_some()
        }
    }

    /// A volume of 400 MiB, of which 20 MiB are reserved.
    fn room(free: u64, own: u64, step: u64, log: u64) -> DiskSpace {
        DiskSpace { path: "d".into(), free: free + own, own, total: 400 * MEBI, step, log }
    }

    #[test]
    fn a_hold_keeps_nothing_in_another_instance() {
        let mut node = Restarted::new(Some(InstanceId(7)));
        assert!(!node.keeps_hold_with(room(300 * MEBI, 0, 0, 100)));
    }

    #[test]
    fn a_small_hold_is_kept_on_a_full_disk() {
        let group = room(0, 0, 0, 200_000);
        // The segment in use may be nearly filled with compacted entries, and one is spare.
        let standalone = room(0, SEGMENT + MEBI, SEGMENT, 2 * SEGMENT);
        let copy_on_write = room(0, 0, SEGMENT, 3 * SEGMENT);
        for room in [group, standalone, copy_on_write] {
            for is_durable in [false, true] {
                let mut node = Restarted::new(None);
                node.cx.local.settings.marks.kept = is_durable;
                assert!(node.keeps_hold_with(room.clone()), "{room:?}");
            }
        }
    }

    #[test]
    fn a_large_hold_is_dropped_when_its_space_is_needed() {
        for (free, keeps) in [(300 * MEBI, true), (50 * MEBI, false), (0, false)] {
            for (own, step) in [(0, 0), (MEBI, SEGMENT)] {
                let room = room(free, own, step, 96 * MEBI);
                assert_eq!(Restarted::new(None).keeps_hold_with(room.clone()), keeps, "{room:?}");
            }
        }
    }

    #[test]
    fn the_groups_of_a_host_share_one_protected_size() {
        // The group's hold, the number and the size of the other holds, and whether it is kept.
        let cases = [
            (400_000, 999, 400_000, false),
            (19 * MEBI, 19, 19 * MEBI, false),
            (400_000, 999, 1000, true),
            (10_000, 999, 400_000, true),
        ];
        for (bytes, groups, each, keeps) in cases {
            let mut node = Restarted::new(None);
            node.retention.set_others(OtherHolds { groups, bytes: groups * each });
            assert_eq!(node.keeps_hold_with(room(0, 0, 0, bytes)), keeps, "{bytes}, {each}");
            assert_eq!(node.retention.freeable() > 0, keeps);
        }
    }

    #[test]
    fn a_hold_is_kept_if_the_trailing_window_would_keep_most_of_it() {
        let mut node = Restarted::new(None);
        node.member.raft.set_keep_entries(9);
        assert!(node.keeps_hold_with(room(0, 0, 0, 30 * MEBI)));
    }

    #[test]
    fn a_group_that_drops_its_hold_for_space_drops_its_trailing_window_too() {
        let mut node = Restarted::new(None);
        node.cx.local.settings.group = Some(1);
        node.member.raft.set_keep_entries(100);
        assert!(!node.keeps_hold_with(room(0, 0, 0, 30 * MEBI)));
        node.retention.tick(&mut node.member, &mut node.cx);
        assert_eq!(node.member.raft.base(), node.member.raft.snapshot());
    }

    #[test]
    fn a_hold_is_kept_while_no_snapshot_covers_its_entries() {
        let mut node = Restarted::new(None);
        assert!(node.keeps_hold_with(room(300 * MEBI, 0, 0, 200_000)));
        node.retention.size.add(Index(100), 96 * MEBI);
        assert!(node.keeps_hold_with(room(0, 0, 0, 96 * MEBI + 200_000)));
    }
}
