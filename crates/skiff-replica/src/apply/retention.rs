//! Keeps the feed after the [holds](FeedHold).
//!
//! A hold normally keeps the log. A member that installed a snapshot has no log before it, so it
//! copies that part of the feed from a peer, and keeps the log after it:
//!
//! ```text
//!      hold               base                 last
//!       |  copied chunks   |        log         |
//! ```
//!
//! A lack of space never ends a hold. The node refuses commands instead, and names the oldest hold.
//! A member that can store no further entry learns from its peers when a hold has [moved](release).
//!
//! A corrupt entry does not end a hold either. The node [saves](salvage) the entries before it.
//!
//! Only the user can set a *bound*, which applies to both parts together. A hold that this node has
//! compacted past still keeps the remaining log, up to the same bound. The consumer may be reading
//! from another member, and can use this node again once its hold has advanced into that log.

mod chunks;
mod copy;
mod history_size;
mod log_size;
mod promotion;
mod release;
mod salvage;
mod server;

use skiff_core::{Index, NodeId, Raft, Run};
use skiff_storage::DiskSpace;
use skiff_transport::{FeedChunk, FeedFetch, FeedProfile};

use self::{
    copy::FeedCopy, history_size::HistorySize, log_size::LogSize, release::Release,
    salvage::Salvage, server::FeedServer,
};
use super::Member;
use crate::{
    context::Context,
    event::Event,
    feed_task::{CopiedChunk, FeedResult, FeedTask},
    level::FEED_HOLDS,
    sessions::{FeedHold, HoldChange},
    status::HeldLog,
};

/// The profile of a node that does not run as a member yet, and so serves no feed.
const NOT_STARTED: FeedProfile =
    FeedProfile { first: Index(u64::MAX), complete_at: Index::ZERO, released: Index::ZERO };
/// An advance must pass at least this much log to count as freeing space, even without segments.
const FREED_MIN: u64 = 1 << 20;

/// The space that one hold takes.
#[derive(Clone, Copy, Debug)]
struct Usage {
    /// The size of its entries, without their items.
    log_bytes: u64,
    /// The same with those items.
    disk_bytes: u64,
}

/// The size of a hold, as one of its limits counts it.
#[derive(Clone, Copy, Debug)]
struct Fill {
    bytes: u64,
    limit: u64,
}

impl Fill {
    /// Compares the two ratios. Of two empty ones, the one with the lower limit is fuller.
    fn is_fuller_than(self, other: Self) -> bool {
        let own = u128::from(self.bytes.max(1)) * u128::from(other.limit);
        own > u128::from(other.bytes.max(1)) * u128::from(self.limit)
    }
}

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
    release: Release,
    copy: FeedCopy,
    salvage: Salvage,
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

    pub(crate) fn ignores_holds(&self) -> bool {
        self.kept.is_none() && self.holds.as_ref().is_some_and(|holds| !holds.is_empty())
    }

    pub(crate) fn held_log_bytes(&self) -> u64 {
        self.kept.map_or(0, |kept| self.size.after(kept))
    }

    /// The hold of this name, if it has an effect in this instance.
    pub(crate) fn find(&self, name: &str, cx: &Context) -> Option<&FeedHold> {
        self.ours(cx).find(|hold| hold.name == name)
    }

    /// Whether a change releases a hold, or lets the log free a segment. Such changes are few, so
    /// they cannot use up the last free space, as an advance after every item could.
    pub(crate) fn is_freed_by(&self, change: &HoldChange, raft: &Raft, cx: &Context) -> bool {
        let Some(hold) = self.find(change.name(), cx) else { return false };
        let HoldChange::Hold(advanced) = change else { return true };
        let is_oldest = self.ours(cx).all(|other| other.index >= hold.index);
        let before = self.usage(hold.index, raft).disk_bytes;
        let after = self.usage(advanced.index, raft).disk_bytes;
        let room = cx.space().room();
        let segment = room.map_or(0, |room| room.step).max(FREED_MIN);
        let passes_segment = before.saturating_sub(after) >= segment;
        // After a restart, the size of the entries is a lower bound, which may never reach a segment.
        let has_older_segment =
            room.is_some_and(|room| room.log.saturating_sub(room.own) > segment);
        let passed = advanced.index.0.saturating_sub(hold.index.0);
        let passes_half = passed > raft.last().index.0.saturating_sub(advanced.index.0);
        is_oldest && (passes_segment || has_older_segment && passes_half)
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
        if self.ours(cx).next().is_some() {
            self.history.space_measured(room.free);
        }
    }

    /// Compacts what is no longer held. Doing so at each change of a hold would double its writes.
    pub(crate) fn tick(&mut self, member: &mut Member, cx: &mut Context) {
        self.update(member, cx);
        member.raft.resume_compaction();
        // A restart forgets the entries' sizes, and that a hold has limited the last compaction. A
        // log that takes no entry gets no further snapshot, so nothing else would compact it.
        let has_moved = self.ours(cx).any(|hold| hold.index < self.release.index());
        if has_moved && cx.space().is_unwritable() {
            member.raft.drop_trailing_window();
        }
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
        // This comes first, because a chunk counts as held only once the log starts after the hold.
        self.salvage.compact(&self.copy, &mut member.raft);
        let applied = member.applied();
        let base = member.raft.base().index;
        self.release.update(member, cx);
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
        // full, so it keeps the copy only within the bound.
        let keeps_copy = self.awaits_holds && !self.copy_exceeds_bound(&member.raft, cx);
        let held = self.holds_within_bound(keeps_copy, &member.raft, cx);
        // An entry that is not replayed yet may hold any part of the log, so all of it stays,
        // within the bound.
        let for_replay = is_unknown.then_some(base);
        let for_replay = for_replay.map(|base| base.max(self.release.index()));
        let for_replay = for_replay.filter(|_| !self.exceeds_bound(base, &member.raft, cx));
        self.kept = held.iter().map(|index| base.max(*index)).chain(for_replay).min();
        self.report_oldest(&member.raft, cx);
        if is_in_use {
            self.update_copy(held, keeps_copy, member, cx);
        }

        let raft = &mut member.raft;
        raft.hold_log(self.kept);
        self.salvage.start_read(&self.copy, raft, cx);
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
            return FeedProfile { first: Index(1), ..NOT_STARTED };
        }
        let is_complete = !self.awaits_holds && self.copy.expected_from().is_none();
        // The holds of another instance count too, which errs on the side of keeping the log.
        let oldest = self.holds.iter().flatten().map(|hold| hold.index).min();
        FeedProfile {
            first: self.first_available(member),
            complete_at: if is_complete { member.applied() } else { Index::ZERO },
            released: oldest.unwrap_or_else(|| member.applied()),
        }
    }

    /// The index from which compacted entries may still arrive from a peer.
    pub(crate) const fn expected_from(&self) -> Option<Index> {
        self.copy.expected_from()
    }

    pub(crate) fn next_task(&mut self) -> Option<FeedTask> {
        self.copy
            .next_task()
            .or_else(|| self.salvage.next_task())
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
            FeedResult::Read { peer, chunk } if peer == cx.local.id() => {
                self.salvage.read(chunk, self.base, &mut self.copy, cx);
            }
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
            let Fill { bytes, limit } = self.fill(hold.index, raft, cx);
            let missing = self.copy.chunks().first_missing(hold.index.next());
            let is_expected = self.expected_from().is_some_and(|from| from <= missing);
            HeldLog {
                hold: hold.clone(),
                bytes: if is_ours { bytes } else { 0 },
                limit,
                is_complete: is_ours && missing > base,
                is_copying: is_ours && missing <= base && is_expected,
            }
        };
        self.holds.iter().flatten().map(held).collect()
    }

    /// Compares a hold at `index` with the limit that it will reach first: its bound, which counts
    /// no items, or a full disk.
    fn fill(&self, index: Index, raft: &Raft, cx: &Context) -> Fill {
        let Usage { log_bytes, disk_bytes } = self.usage(index, raft);
        let bound = Fill { bytes: log_bytes, limit: cx.local.settings.feed_hold_bytes };
        let disk = Fill { bytes: disk_bytes, limit: cx.space().hold_capacity(disk_bytes) };
        if bound.is_fuller_than(disk) { bound } else { disk }
    }

    /// The holds that have an effect in this instance.
    fn ours(&self, cx: &Context) -> impl Iterator<Item = &FeedHold> + use<'_> {
        let instance = cx.local.instance();
        self.holds.iter().flatten().filter(move |hold| hold.instance == instance)
    }

    /// The index after which a hold needs the feed.
    fn start_of(&self, hold: &FeedHold) -> Index {
        hold.index.max(self.release.index())
    }

    /// Records the hold that keeps the most space, so that refusals for lack of space can name it.
    fn report_oldest(&self, raft: &Raft, cx: &mut Context) {
        let is_kept = |hold: &&FeedHold| !self.exceeds_bound(self.start_of(hold), raft, cx);
        let Some(oldest) = self.ours(cx).filter(is_kept).min_by_key(|hold| hold.index) else {
            return cx.log.clear_oldest_hold();
        };
        let bytes = self.usage(self.start_of(oldest), raft).disk_bytes;
        cx.log.set_oldest_hold(&oldest.name, bytes);
    }

    fn first_available(&self, member: &Member) -> Index {
        self.copy.chunks().start_of_run_before(member.raft.base().index.next())
    }

    /// Reports the holds that the log was compacted past, now that it starts after `base`.
    fn report_compacted(&mut self, base: Index, cx: &mut Context) {
        let was_ignored = |hold: &&FeedHold| {
            let start = self.start_of(hold);
            (self.base..base).contains(&start) && self.kept.is_none_or(|kept| start < kept)
        };
        let lost: Vec<_> = self.ours(cx).filter(was_ignored).cloned().collect();
        for hold in lost {
            self.report_exceeded(hold, cx);
        }
    }

    fn report_exceeded(&mut self, FeedHold { name, index, .. }: FeedHold, cx: &mut Context) {
        self.exceeded_before = self.exceeded_before.max(index.next());
        let limit = cx.local.settings.feed_hold_bytes;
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
        for hold in self.ours(cx) {
            let start = self.start_of(hold);
            if !self.exceeds_bound(start, raft, cx) {
                held.push(start);
            } else if (self.exceeded_before..self.base).contains(&start) && !keeps_copy {
                lost.push(hold.clone());
            }
        }
        for hold in lost {
            self.report_exceeded(hold, cx);
        }
        held
    }

    fn exceeds_bound(&self, index: Index, raft: &Raft, cx: &Context) -> bool {
        self.usage(index, raft).log_bytes >= cx.local.settings.feed_hold_bytes
    }

    /// Whether a hold that needs all chunks would exceed the bound.
    fn copy_exceeds_bound(&self, raft: &Raft, cx: &Context) -> bool {
        !self.copy.chunks().is_empty() && self.exceeds_bound(Index::ZERO, raft, cx)
    }

    /// The space that a hold at `index` takes.
    fn usage(&self, index: Index, raft: &Raft) -> Usage {
        let start = index.max(raft.base().index);
        let log = self.size.after(start);
        let items = self.history.after(start);
        let copied = self.copy.chunks().size_after(index);
        Usage { log_bytes: log + copied.log_bytes, disk_bytes: log + items + copied.disk_bytes }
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
    fn a_large_hold_is_kept_however_little_space_is_free() {
        for free in [300 * MEBI, 50 * MEBI, 0] {
            for (own, step) in [(0, 0), (MEBI, SEGMENT)] {
                let room = room(free, own, step, 96 * MEBI);
                assert!(Restarted::new(None).keeps_hold_with(room.clone()), "{room:?}");
            }
        }
    }

    #[test]
    fn a_group_is_refused_while_its_host_has_space_for_the_others() {
        // The margin is four times the hold, but at most an eighth of the volume.
        let cases = [(96, 69, true), (96, 71, false), (10, 59, true), (10, 61, false)];
        for (held, free, is_refused) in cases {
            let mut node = Restarted::new(None);
            node.cx.local.settings.group = Some(1);
            node.keeps_hold_with(room(300 * MEBI, 0, 0, held * MEBI));
            node.keeps_hold_with(room(free * MEBI, 0, 0, held * MEBI));
            let refusal = node.cx.space().refusal(0);
            assert_eq!(refusal.is_some(), is_refused, "{held} MiB held, {free} MiB free");
            assert!(refusal.is_none_or(|it| it.reason.contains("feed hold `a`")));
        }
    }
}
