//! Decides whether a hold takes too much space.
//!
//! The configured limit always applies. The disk adds a second one: half of the space available to
//! the log, and nothing while it is full. But another program can fill the disk at any time, so
//! that limit applies only if dropping the hold frees enough space to matter.
//!
//! That *protected size* belongs to the volume, so the groups of a host share it. With 20 MiB and
//! 1,000 groups that have holds, every hold is kept while all together free less than 20 MiB.
//! Beyond that, a group can rely on 20 KiB.
//!
//! [`space_policy`] computes the disk's limit and the protected size.
//!
//! The protected size is 5% of the volume, but at most `disk_reserve_bytes` plus two segments, and
//! at least half a segment. On a host it is at most `disk_reserve_bytes`. Entries that the log
//! keeps anyway, such as those of `log_keep`, do not count as freed. A group that drops a hold to
//! free space also compacts the entries of `log_keep`.

use crate::{context::Context, log_io::space_policy};

/// The holds of the other groups on the node's host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OtherHolds {
    /// The groups that would free space by dropping their holds.
    pub groups: u64,
    /// The space that they would free together.
    pub bytes: u64,
}

/// The space that one hold takes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    /// The size of its entries, without the items of copied ones.
    pub(super) log_bytes: u64,
    /// The same with those items.
    pub(super) disk_bytes: u64,
    /// The part of `disk_bytes` that is outside the log.
    pub(super) copied_bytes: u64,
    /// The space that dropping the hold is known to free at once, including the feed's history.
    pub(super) freeable: u64,
}

impl Usage {
    pub(super) fn exceeds_bound(self, others: OtherHolds, cx: &Context) -> bool {
        self.log_bytes >= cx.local.settings.feed_hold_bytes || self.exceeds_disk(others, cx)
    }

    pub(super) fn exceeds_disk(self, others: OtherHolds, cx: &Context) -> bool {
        let is_needed = self.disk_bytes >= disk_limit(cx, self.copied_bytes);
        is_needed && self.freeable >= protected_bytes(others, cx)
    }
}

/// The size below which every hold is kept.
pub(super) fn limit(others: OtherHolds, cx: &Context) -> u64 {
    disk_limit(cx, 0).max(protected_bytes(others, cx)).min(cx.local.settings.feed_hold_bytes)
}

/// The size from which a hold takes too much of the disk. On a full disk, every hold does.
fn disk_limit(cx: &Context, copied_bytes: u64) -> u64 {
    let space = cx.space();
    if space.is_short() && space.detached().is_none() {
        return 0;
    }
    space_policy::hold_limit(space.available(), copied_bytes)
}

/// Dropping a smaller hold would not restore the free space that the node needs for commands.
fn protected_bytes(others: OtherHolds, cx: &Context) -> u64 {
    let reserve = cx.local.settings.reserve_bytes;
    space_policy::protected_hold_bytes(cx.space().room(), reserve, others.groups, others.bytes)
}
