//! Keeps the journal able to free space on a full volume.
//!
//! Freeing space needs space. A group must write a snapshot before it can compact its log, a
//! compaction or a deletion is a record in the journal, and reclaiming copies up to a whole segment
//! before it frees one. A journal that took the last byte could therefore never shrink. So it reacts
//! in stages, as the free space falls:
//!
//! 1. The host asks groups for snapshots once their logs exceed a share of the [capacity].
//! 2. Reclaiming starts once there is more garbage than [headroom](Space::headroom).
//! 3. The groups refuse new commands. That is their own rule, at twice the *floor*.
//! 4. Below the floor, the journal is *short*. It refuses large writes, and takes its segments from
//!    a [reserve](super::reserve) instead of the volume. Votes, compactions, deletions and
//!    reclaiming go on.
//! 5. Once one segment of it is used up, the groups refuse new commands even if their own rule does
//!    not apply, as on a small volume.
//!
//! For example, another program fills the volume, and the operator deletes a group. The tombstone
//! goes into a reserve segment. Reclaiming then frees the group's segments: the first ones refill
//! the reserve, and the others return to the volume, which ends the shortage.
//!
//! The reserve has four segments plus a sixteenth of the logs. A segment is 1/64 of the volume,
//! from 4 to 16 MiB. The floor is 2.5% of the volume or 32 MiB, whichever is less, and a write is
//! large if it has over 16 KiB of commands. While the journal cannot refill the reserve, the groups
//! refuse commands.
//!
//! A group that has accepted a large write just before the journal became short is *blocked*: it
//! retries that write until space returns. A compaction or a reset of its log can overtake that
//! write, but no later entry or vote can. Its leadership moves to a host with space, if there is
//! one. Groups can also be blocked in two other cases:
//!
//! - On a volume below about 100 MiB, or with a small `disk_reserve_bytes`, the groups resume
//!   before the journal accepts large writes again.
//! - Hundreds of groups send commands that free space in the same second, on a volume without any
//!   free space.
//!
//! The reserve has limits too. Its part for snapshots has half a segment, and it has nothing for a
//! state machine's own files. To move a command that is larger than a segment, the journal needs
//! that command's size in free space. A copy-on-write file system needs new blocks even to
//! overwrite a file.

use std::mem;

use skiff_core::Payload;
use skiff_storage::{DiskSpace, StoreReserve};

use super::{reserve::Reserve, writer::Change};
use crate::{
    disk::{self, Disk},
    write::log::{Log, Options},
};

/// A segment takes this fraction of a small volume, since the journal always has about five.
const SEGMENT_DIVISOR: u64 = 64;
/// This still holds several of the largest ordinary writes, which have 1 MiB.
const SEGMENT_MIN: u64 = 4 << 20;
/// The floor is half of the space that a group keeps free by default, so that the groups refuse
/// commands cleanly before the journal refuses their writes.
const FLOOR_DIVISOR: u64 = 40;
const FLOOR_MAX: u64 = 32 << 20;
/// With this many floors free, the groups accept commands again.
const HEALTHY_FLOORS: u64 = 3;
/// Besides the copies of a pass, the reserve holds a segment of small writes, and a segment of the
/// garbage and padding that accrue before reclaiming has freed one.
const EXTRA_SEGMENTS: usize = 2;
/// Copies may be packed less tightly than their originals. The reserve covers a loss of this fraction.
const PACKING_DIVISOR: u64 = 16;
/// A command that deletes data must pass on a full volume. Such commands are below this size.
const SMALL_WRITE: usize = 16 << 10;

/// The size of new segments on a volume.
pub(super) fn segment_size(volume: Option<disk::Space>) -> u64 {
    let Some(volume) = volume else { return Options::SEGMENT_SIZE };
    (volume.total / SEGMENT_DIVISOR).clamp(SEGMENT_MIN, Options::SEGMENT_SIZE)
}

/// The size to which the journal could grow before the groups refuse commands.
pub(super) fn capacity(room: &DiskSpace) -> u64 {
    let free = room.free.saturating_sub(room.own);
    (room.log + free).saturating_sub(HEALTHY_FLOORS * floor(room.total))
}

/// The free space that the journal leaves to snapshots.
fn floor(total: u64) -> u64 {
    (total / FLOOR_DIVISOR).min(FLOOR_MAX)
}

pub(super) struct Space<D> {
    reserve: Reserve<D>,
    is_short: bool,
    /// Whether the reserve has more than reclaiming needs.
    admits_small_writes: bool,
    for_groups: StoreReserve,
    headroom: u64,
}

impl<D: Disk> Space<D> {
    pub(super) fn open(log: &mut Log<D>, live_bytes: u64) -> Self {
        let reserve = Reserve::open(log.directory.disk().clone(), log.options.segment_size());
        let mut space = Self {
            reserve,
            is_short: false,
            admits_small_writes: true,
            for_groups: StoreReserve::default(),
            headroom: 0,
        };
        space.update(log, live_bytes);
        space
    }

    pub(super) const fn is_short(&self) -> bool {
        self.is_short
    }

    /// The free space beyond what the groups need to accept commands.
    pub(super) const fn headroom(&self) -> u64 {
        self.headroom
    }

    /// The state of the reserve, by which the groups refuse commands before the journal refuses
    /// their writes. A refused write blocks its group.
    pub(super) const fn for_groups(&self) -> StoreReserve {
        self.for_groups
    }

    /// Whether a change may be written now.
    pub(super) fn admits(&self, change: &Change) -> bool {
        if !self.is_short {
            return true;
        }
        // A new leader must append a no-op or a secret before it can serve reads or take a snapshot.
        let is_vital = |payload: &Payload| {
            matches!(payload, Payload::Noop | Payload::Secret(_) | Payload::Membership(_))
        };
        if change.entries().iter().all(|entry| is_vital(&entry.payload)) {
            return true;
        }
        self.admits_small_writes && change.size() <= SMALL_WRITE
    }

    /// Records a write that found no space although the measurement showed some, as under a quota.
    /// The shortage then lasts until the reserve has replaced the segment that it lends here.
    pub(super) fn write_refused(&mut self, log: &mut Log<D>) {
        self.is_short = true;
        self.lend(log);
    }

    /// Measures the volume, refills the reserve, and decides whether the journal is short.
    pub(super) fn update(&mut self, log: &mut Log<D>, live_bytes: u64) {
        let unlimited = disk::Space { free: u64::MAX, total: u64::MAX };
        let volume = log.directory.disk().space().ok().flatten().unwrap_or(unlimited);
        let segment = log.options.segment_size();
        let floor = floor(volume.total);
        let wanted = segments_for_a_pass(log, live_bytes) + EXTRA_SEGMENTS;

        let is_healthy = !self.is_short && volume.free >= HEALTHY_FLOORS * floor;
        if !is_healthy {
            self.collect_spare(log, wanted);
        }
        // One more than wanted, so that logs of a varying size do not create and delete it in turn.
        self.reserve.shrink_to(wanted + 1);
        let mut free = self.reserve.create_start_files(volume.free);
        while self.reserve.len() < wanted && free >= floor + segment && self.reserve.grow().is_ok()
        {
            free -= segment;
        }

        // A shortage ends only with space for a further segment, so that it does not flap.
        let enough = if self.is_short { floor + segment } else { floor };
        self.is_short = free < enough || self.reserve.len() < wanted;
        if self.is_short {
            self.lend(log);
            if free < self.reserve.ballast_size() {
                self.reserve.release_ballast();
            }
        } else if free >= floor + segment {
            self.reserve.create_ballast();
        }

        let unused = self.reserve.len() + log.usable_spares();
        self.admits_small_writes = unused + 1 >= wanted;
        // The log takes a file halfway through each segment. So the second term ends at the start
        // of the last segment for small writes, and `admits_small_writes` ends half a segment
        // later. The groups must not stop earlier: reclaiming can free a segment only after it is
        // full.
        let has_margin = unused >= wanted || (self.admits_small_writes && log.is_requested);
        self.for_groups = match has_margin {
            true => StoreReserve::Intact { write_bytes: SMALL_WRITE - Change::OVERHEAD },
            false => StoreReserve::Draining,
        };
        self.headroom = match self.is_short {
            true => 0,
            false => free.saturating_sub(HEALTHY_FLOORS * floor),
        };
    }

    /// Takes the files that the log keeps for recycling, except for its next segment. They refill the
    /// reserve, or else return to the volume, where snapshots can use their space.
    fn collect_spare(&mut self, log: &mut Log<D>, wanted: usize) {
        let mut spare = mem::take(&mut log.spare).into_iter();
        log.spare.extend(spare.next());
        for file in spare {
            if log.directory.disk().is_held_open(&file) {
                // Waiting for the other program would stall the writes of all groups.
                log.spare.push(file);
            } else if self.reserve.len() < wanted {
                self.reserve.adopt(&file);
            } else {
                let _removed_by_the_next_start = log.directory.disk().remove(&file);
            }
        }
    }

    /// Gives the log a file for its next segment, unless it has one.
    fn lend(&mut self, log: &mut Log<D>) {
        if log.usable_spares() == 0 {
            log.spare.extend(self.reserve.take());
        }
    }
}

/// The segments that reclaiming may need before it has reached any garbage.
fn segments_for_a_pass<D: Disk>(log: &Log<D>, live_bytes: u64) -> usize {
    let segment = log.options.segment_size();
    // A journal of version 0.1.1 has segments of the default size on any volume. A still larger
    // segment holds a single record, which no reserve segment could take.
    let largest = log.shared.read().segments.values().copied().max().unwrap_or(0);
    let first_copy = largest.min(Options::SEGMENT_SIZE).div_ceil(segment);
    let looser_packing = live_bytes / PACKING_DIVISOR / segment;
    usize::try_from(first_copy + looser_packing).unwrap_or(1)
}
