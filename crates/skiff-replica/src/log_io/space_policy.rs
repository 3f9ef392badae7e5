//! A node's thresholds of free disk space, and the arithmetic that compares free space with them.
//!
//! # The problem
//!
//! The log, snapshots, feed holds and a durable state machine share one volume, and other programs
//! may fill it too. A node without any free space cannot recover by itself: deleting data takes a
//! command, and electing a leader takes a vote, and both must be written. So the optional uses of
//! space must yield before the essential ones.
//!
//! # The design
//!
//! This module has no state. The components keep theirs, and act on the results.
//!
//! In a measurement ([`DiskSpace`]), `step` is the size of a segment, and `own` is the part of
//! `free` that is preallocated for the log. Other files can use only the rest
//! ([`free_outside_log`]). That rest plus the log's own size is [`available_to_log`].
//!
//! A filling volume crosses the thresholds in the order below. The second to the fifth also depend
//! on the sizes of the log and the snapshot, so their places can vary. The seventh ignores
//! preallocated space, so it can precede the sixth on a small volume.
//!
//! 1. [`log_per_snapshot`]: large entries no longer postpone a snapshot.
//! 2. [`padding_limit`]: less padding makes a snapshot due.
//! 3. [`retained_log_limit`]: less log is retained for slow members.
//! 4. [`hold_margin`]: on a host, the disk counts as full for a group with a feed hold.
//! 5. [`fits_snapshot`]: the next snapshot may not fit. Backups are streamed from the state machine
//!    if the driver can do that, and a durable state machine writes its cache before a snapshot.
//! 6. [`watermark`]: the disk counts as full. The node refuses ordinary commands, and takes
//!    snapshots to reclaim space. Between measurements, a [`Budget`] enforces this threshold,
//!    or at most half a segment if the log has preallocated space.
//! 7. [`is_below_snapshot_floor`]: the driver writes the rest of a snapshot only if all of it fits.
//! 8. [`Budget::fits_in_reserve`]: even commands that free space are refused. What remains is for
//!    elections, and for the changes of feed holds that free the log.
//!
//! `snapshot/schedule.rs` acts on 1, 2, 3 and 5, `space.rs` on 4, 6 and 8, and the driver's
//! `space_guard.rs` on 7.
//!
//! # An example
//!
//! A volume of 10 GiB has a log of 120 MiB, of which a feed hold keeps 6 MiB. Segments have 16 MiB
//! and are not preallocated. The last snapshot had 16 MiB, and the log has grown by 64 MiB since,
//! so the next may have 80 MiB. The settings are the defaults, and the state machine is not durable.
//! With these sizes, the thresholds are:
//!
//! | Threshold | Free MiB | Calculation |
//! |---|---|---|
//! | 1. Large entries | 4,096 | Fixed |
//! | 2. Padding | 904 | (904 + 120) / 4 is the usual limit of 256 |
//! | 3. Retained log | 136 | (136 + 120) / 2 is the usual limit of 128 |
//! | 4. Feed hold | 120 | The watermark plus four times the hold |
//! | 5. Next snapshot | 112 | 80 plus two segments |
//! | 6. Watermark | 96 | `reserve_bytes` of 64 plus two segments |
//! | 7. Snapshot floor | 32 | Fixed on a volume of 1 GiB or more |
//! | 8. Last reserve | 12 | An eighth of the watermark |

use std::ops::Range;

use skiff_storage::DiskSpace;

/// The free space without the part that is preallocated for the log.
#[must_use]
pub const fn free_outside_log(room: &DiskSpace) -> u64 {
    room.free.saturating_sub(room.own)
}

/// The space that the log has or could have.
pub(super) const fn available_to_log(room: &DiskSpace) -> u64 {
    free_outside_log(room).saturating_add(room.log)
}

// 1. Large entries

/// Entries of this mean size replay quickly, and the disk's bandwidth limits their rate.
const BULK_ENTRY: u64 = 128 << 10;
/// A log of such entries may grow to this many times the snapshot, within these sizes, while this
/// much space is free. A smaller log is due only at a limit that the application has lowered.
const BULK_FACTOR: u64 = 8;
const BULK_LOG: Range<u64> = 64 << 20..256 << 20;
const BULK_SPACE: u64 = 4 << 30;

/// The bytes of log that justify a snapshot of `size`, given the log's growth and the free space.
pub(crate) fn log_per_snapshot(size: u64, entries: u64, bytes: u64, free: u64) -> u64 {
    let is_bulk = BULK_LOG.contains(&bytes) && bytes / BULK_ENTRY >= entries && free >= BULK_SPACE;
    if is_bulk { size.saturating_mul(BULK_FACTOR) } else { size }
}

// 2. Padding

/// Small writes take far more disk space than their entries. A snapshot is also due after this much
/// padding, or after padding has taken this fraction of the available space.
const PADDING_MAX: u64 = 256 << 20;
const PADDING_DIVISOR: u64 = 4;
/// A stub costs little, so less padding justifies one.
const STUB_PADDING_MAX: u64 = 64 << 20;

/// The padding beyond which a snapshot is due. `snapshot_size` is that of the newest snapshot.
pub(crate) fn padding_limit(uses_stubs: bool, snapshot_size: u64, available: u64) -> u64 {
    let limit = if uses_stubs { STUB_PADDING_MAX } else { PADDING_MAX.max(snapshot_size) };
    limit.min(available / PADDING_DIVISOR)
}

// 3. Retained log

/// The default limit of the log retained for a slow member, unless the snapshot is large.
const RETAINED_BYTES: u64 = 128 << 20;
/// The retained log takes at most this fraction of the space available to the log.
const RETAINED_DIVISOR: u64 = 2;

/// The most log to retain for slow members. `snapshot_size` is that of the last full snapshot.
pub(crate) fn retained_log_limit(
    configured: Option<u64>,
    snapshot_size: u64,
    available: u64,
) -> u64 {
    let default = RETAINED_BYTES.max(snapshot_size.saturating_mul(2));
    configured.unwrap_or(default).min(available / RETAINED_DIVISOR)
}

// 4. Feed holds

/// The margin is a multiple of the hold's size, because a journal takes space in whole segments.
const HOLD_MARGIN_FACTOR: u64 = 4;
/// The margin is at most this fraction of the volume, unless that is less than a few segments.
const HOLD_MARGIN_DIVISOR: u64 = 8;
const HOLD_MARGIN_SMALL_VOLUME: u64 = 16 << 20;

/// The space above the watermark that a group whose holds keep `held_bytes` leaves to the other
/// groups of its host. The group with the largest hold is thus refused first.
pub(super) fn hold_margin(room: &DiskSpace, held_bytes: u64) -> u64 {
    let limit = HOLD_MARGIN_SMALL_VOLUME.max(room.total / HOLD_MARGIN_DIVISOR);
    held_bytes.saturating_mul(HOLD_MARGIN_FACTOR).min(limit)
}

// 5. The next snapshot

/// Whether a snapshot file of this size would leave the log its next segment and its reserve.
pub(super) const fn fits_snapshot(room: &DiskSpace, size: u64) -> bool {
    free_outside_log(room) >= size.saturating_add(2 * room.step)
}

// 6. The watermark

/// The watermark is at most this fraction of the volume, so that a small disk stays usable.
const WATERMARK_DIVISOR: u64 = 20;
/// A full disk stays full until this fraction more than the watermark is free, so that the state
/// does not flap.
const HYSTERESIS_DIVISOR: u64 = 4;
/// A durable state machine is assumed to store this many bytes per byte of command.
pub(super) const MACHINE_AMPLIFICATION: u64 = 2;
/// The unit in which a store with large segments is assumed to write.
pub(super) const PAGE: u64 = 4096;

/// The space kept for entries already accepted, for votes and for compaction.
pub(super) fn watermark(room: &DiskSpace, reserve_bytes: u64) -> u64 {
    let wanted = room.step.saturating_mul(2).saturating_add(reserve_bytes);
    wanted.min(room.total / WATERMARK_DIVISOR).max(1)
}

/// The space that the log may take soon: a segment, less if it has spare ones.
pub(super) fn log_growth(room: &DiskSpace) -> u64 {
    room.step.saturating_mul(2).saturating_sub(room.own).min(room.step)
}

/// A durable state machine stalls or stops the node if it runs out of space. So even a small disk
/// must fit its `cache`, after the log has grown by `log_growth`.
pub(super) fn watermark_with_machine(
    room: &DiskSpace,
    reserve_bytes: u64,
    cache: u64,
    log_growth: u64,
) -> u64 {
    let watermark = watermark(room, reserve_bytes);
    let margin = log_growth.saturating_add(watermark.min(room.step));
    watermark.max(cache.saturating_add(margin))
}

/// If this measurement makes or keeps the disk full, returns the free space that would end that.
pub(super) fn needed_if_low(room: &DiskSpace, watermark: u64, was_low: bool) -> Option<u64> {
    let recovery = watermark.saturating_add(watermark / HYSTERESIS_DIVISOR);
    // Free space above the watermark does not help if the log has nearly filled its own files and
    // the rest is too small for another segment.
    let budget = Budget::of(room, watermark);
    if room.own > 0 && budget.usable < budget.reserve {
        return Some(recovery.max(room.own + room.step + budget.reserve));
    }
    let threshold = if was_low { recovery } else { watermark };
    (room.free < threshold).then_some(recovery)
}

// 7. The snapshot floor

/// The space that a snapshot leaves free, and the largest fraction of a small disk that it may be.
const FLOOR: u64 = 32 << 20;
const FLOOR_DIVISOR: u64 = 32;
/// Only a snapshot frees a full node's log. So one may go below the floor, if all of it leaves this
/// fraction of the space that was free at its start.
const LEFT_DIVISOR: u64 = 4;

/// Whether a snapshot that is being written has reached the disk's last free space.
#[must_use]
pub fn is_below_snapshot_floor(room: &DiskSpace) -> bool {
    free_outside_log(room) < FLOOR.min(room.total / FLOOR_DIVISOR)
}

/// The space that must stay free after a snapshot that goes below the floor.
#[must_use]
pub const fn min_free_after_snapshot(free_at_start: u64) -> u64 {
    free_at_start / LEFT_DIVISOR
}

// 8. The reserve

/// Commands that free space leave this fraction of the reserve for elections.
const LAST_RESERVE_DIVISOR: u64 = 8;

/// The bytes that the log can still use, and the *reserve* among them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    pub(super) usable: u64,
    /// The part of `usable` that is not for ordinary commands: the watermark, but at most half a
    /// segment in a log with preallocated space.
    pub(super) reserve: u64,
}

impl Budget {
    /// The log grows by whole segments, so it cannot use a remainder smaller than one.
    pub(super) fn of(room: &DiskSpace, watermark: u64) -> Self {
        let remainder = free_outside_log(room).checked_rem(room.step);
        match remainder.filter(|_| room.own > 0) {
            Some(remainder) => {
                Self { usable: room.free - remainder, reserve: watermark.min(room.step / 2) }
            }
            None => Self { usable: room.free, reserve: watermark },
        }
    }

    /// The budget that remains after this many bytes are written.
    pub(super) const fn after(self, bytes: u64) -> Self {
        Self { usable: self.usable.saturating_sub(bytes), ..self }
    }

    /// Whether this many bytes leave the reserve untouched.
    pub(super) const fn fits_above_reserve(self, bytes: u64) -> bool {
        self.usable >= bytes + self.reserve
    }

    /// Whether an ordinary command of this size is accepted. It may reach into the first half of
    /// the reserve, so that the next measurement reports the disk as full.
    pub(super) const fn fits_command(self, size: u64) -> bool {
        self.usable.saturating_add(PAGE) >= self.reserve && self.usable >= size + self.reserve / 2
    }

    /// Whether a command of this size that frees space is accepted.
    pub(super) const fn fits_in_reserve(self, size: u64) -> bool {
        self.usable >= size + self.reserve / LAST_RESERVE_DIVISOR
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEBI: u64 = 1 << 20;
    const RESERVE: u64 = 64 * MEBI;

    fn room(free: u64, total: u64) -> DiskSpace {
        DiskSpace { path: "/data".into(), free, own: 0, total, step: 16 * MEBI, log: 0 }
    }

    #[test]
    fn large_entries_postpone_a_snapshot_only_on_a_large_disk() {
        let needed = |entries, mebibytes: u64, free| {
            log_per_snapshot(40 << 20, entries, mebibytes << 20, free) >> 20
        };
        assert_eq!([63, 64, 255, 256].map(|log| needed(100, log, 4 << 30)), [40, 320, 320, 40]);
        assert_eq!(needed(513, 64, 4 << 30), 40);
        assert_eq!(needed(100, 64, 3 << 30), 40);
    }

    #[test]
    fn watermark_is_two_segments_plus_reserve_capped_on_small_disks() {
        assert_eq!(watermark(&room(0, 1 << 40), RESERVE), 96 * MEBI);
        assert_eq!(watermark(&room(0, 1 << 40), 0), 32 * MEBI);
        assert_eq!(watermark(&room(0, 40 * MEBI), RESERVE), 2 * MEBI);
        assert_eq!(watermark(&room(0, 0), RESERVE), 1, "with nothing at all it is full");
        assert_eq!(watermark(&room(0, u64::MAX), u64::MAX), u64::MAX / WATERMARK_DIVISOR);
    }

    /// Whether the example in the overview has crossed each threshold with this much free space.
    fn crossed_in_example(free: u64) -> [bool; 8] {
        let room = DiskSpace { log: 120 * MEBI, ..room(free, 10 << 30) };
        let available = available_to_log(&room);
        let watermark = watermark(&room, RESERVE);
        [
            log_per_snapshot(16 * MEBI, 100, 64 * MEBI, free) == 16 * MEBI,
            padding_limit(false, 16 * MEBI, available) < 256 * MEBI,
            retained_log_limit(None, 16 * MEBI, available) < 128 * MEBI,
            needed_if_low(&room, watermark + hold_margin(&room, 6 * MEBI), false).is_some(),
            !fits_snapshot(&room, 80 * MEBI),
            needed_if_low(&room, watermark, false).is_some(),
            is_below_snapshot_floor(&room),
            !Budget::of(&room, watermark).fits_in_reserve(0),
        ]
    }

    #[test]
    fn a_filling_volume_crosses_the_thresholds_as_the_overview_says() {
        let thresholds = [4096, 904, 136, 120, 112, 96, 32, 12].map(|size: u64| size * MEBI);
        for threshold in thresholds {
            for free in [threshold + PAGE, threshold - PAGE] {
                let expected = thresholds.map(|threshold| free < threshold);
                assert_eq!(crossed_in_example(free), expected, "{free} bytes are free");
            }
        }
    }
}
