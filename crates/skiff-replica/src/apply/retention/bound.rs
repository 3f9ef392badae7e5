//! Decides whether a hold takes too much space.
//!
//! The configured limit always applies. The disk adds a second one: half of the space available to
//! the log, and nothing while it is full. But another program can fill the disk at any time, so
//! that limit applies only if dropping the hold frees enough space to matter.

use crate::context::Context;

/// Holds take at most this fraction of the space available to the log.
const SPACE_DIVISOR: u64 = 2;
/// The protected size is at most this fraction of the volume, like the free-space watermark.
const VOLUME_DIVISOR: u64 = 20;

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
    pub(super) fn exceeds_bound(self, cx: &Context) -> bool {
        let is_needed = self.disk_bytes >= disk_limit(cx, self.copied_bytes);
        let frees_space = self.freeable >= protected_bytes(cx);
        self.log_bytes >= cx.local.policy.feed_hold_bytes || (is_needed && frees_space)
    }
}

/// The size below which every hold is kept.
pub(super) fn limit(cx: &Context) -> u64 {
    disk_limit(cx, 0).max(protected_bytes(cx)).min(cx.local.policy.feed_hold_bytes)
}

/// The space of `copied_bytes` is available to holds too, but the store does not count it.
fn disk_limit(cx: &Context, copied_bytes: u64) -> u64 {
    let space = cx.space();
    if space.why_full().is_some() && space.detached().is_none() {
        return 0;
    }
    space.available().saturating_add(copied_bytes) / SPACE_DIVISOR
}

/// Dropping a smaller hold would not restore the free space that the node needs for commands.
fn protected_bytes(cx: &Context) -> u64 {
    let reserve = cx.local.settings.reserve_bytes;
    let Some(room) = cx.space().room() else { return reserve.max(1) };
    let watermark = room.step.saturating_mul(2).saturating_add(reserve);
    // The log frees whole segments. One that lacks its next segment has filled half of the last.
    watermark.min(room.total / VOLUME_DIVISOR).max(room.step / 2).max(1)
}
