//! Decides whether the log has space for a command, from the store's measurements and failures.
//!
//! # The problem
//!
//! A node on a disk without any free space cannot get out of that state. Deleting data takes a
//! command, which must be written to the log, and electing a leader takes a vote, which must be
//! written too. The node must therefore refuse commands before the disk is full. But the driver
//! measures free space only at intervals, and a busy log can use up the margin in between.
//!
//! # The design
//!
//! Three conditions make the node refuse commands until they end:
//!
//! - *Low*: a measurement found less free space than the *watermark*, or too little for the log's
//!   next segment. The store still takes writes, so the node votes and replicates.
//! - *Refused*: the store has refused a write, and none has succeeded since.
//! - *Detached*: the store's files were deleted or replaced.
//!
//! Between measurements the node estimates. Each measurement gives a `Budget`: the bytes that the
//! log can use, and the *reserve* among them. Every entry is deducted from the moment that it is
//! appended, and ordinary commands are refused once they reach the reserve. Commands that free
//! space may use all of the reserve but an eighth, which stays for elections.
//!
//! The estimate includes *padding*, since a write takes whole pages. A durable state machine shares
//! the disk, so with one, each byte of log counts three times, and the watermark rises to hold the
//! data that the state machine has yet to write.
//!
//! In a measurement (`DiskSpace`), `step` is the size of a segment, and `own` is the part of `free` that
//! is preallocated for the log.
//!
//! # An example
//!
//! A large volume has segments of 16 MiB and the default `reserve_bytes` of 64 MiB. The watermark
//! is that plus two segments: 96 MiB.
//!
//! 1. A measurement finds 95 MiB free. The node emits `Full`, and refuses ordinary commands.
//! 2. A client deletes data. Those commands free space, so the node accepts them.
//! 3. A snapshot lets the node compact its log, and 110 MiB are free. The node still refuses
//!    commands, so that it does not alternate between both states.
//! 4. At 120 MiB, a quarter above the watermark, it emits `RoomAgain` and accepts commands.

use std::fmt;

use skiff_core::Entry;
use skiff_storage::DiskSpace;

use crate::event::Event;

/// The watermark is at most this fraction of the volume, so that a small disk stays usable.
const WATERMARK_DIVISOR: u64 = 20;
/// A store that grows by segments of at least `SEGMENT_MIN` bytes is assumed to write whole pages.
const PAGE: u64 = 4096;
const SEGMENT_MIN: u64 = 1 << 20;
/// The share of padding is averaged over about this much of the log.
const RECENT_BYTES: u64 = 64 << 20;
/// Commands that free space leave this fraction of the reserve for elections.
const LAST_RESERVE_DIVISOR: u64 = 8;
/// A durable state machine is assumed to store this many bytes per byte of command.
const MACHINE_AMPLIFICATION: u64 = 2;

#[derive(Debug, Default)]
pub(crate) struct Space {
    /// The reason to refuse commands, while free space is below the watermark.
    low: Option<String>,
    /// The store's reason for refusing a write, until a write succeeds.
    refused: Option<String>,
    /// The latest measurement.
    room: Option<DiskSpace>,
    /// An event has reported the disk as full, and none has reported its recovery.
    is_reported: bool,
    /// Why the store's files are no longer in its directory.
    detached: Option<String>,
    /// The measured space as the log can use it, and the part of it that is the reserve.
    budget: Option<Budget>,
    /// Estimated bytes of log: appended and not yet submitted, in the write in flight, and
    /// written since the last measurement.
    appended: u64,
    writing: u64,
    written: u64,
    /// The part of `written` that the measurement in flight covers.
    covered: Option<u64>,
    recent: RecentWrites,
    /// With a durable state machine: the space that its cache needed at the last measurement.
    machine_cache: Option<u64>,
    /// The space that the log may take soon: a segment, less if it has spare ones.
    log_growth: u64,
}

/// Sums over the writes to the log, in which older writes count less.
#[derive(Clone, Copy, Debug, Default)]
struct RecentWrites {
    /// The size of their entries.
    entry_bytes: u64,
    /// Their estimated size on disk, including padding.
    disk_bytes: u64,
}

/// The bytes that the log could use at the last measurement, including the reserve.
#[derive(Clone, Copy, Debug)]
struct Budget {
    usable: u64,
    reserve: u64,
}

impl Budget {
    /// The log grows by whole segments, so it cannot use a remainder smaller than one.
    fn of(room: &DiskSpace, watermark: u64) -> Self {
        let remainder = room.free.saturating_sub(room.own).checked_rem(room.step);
        match remainder.filter(|_| room.own > 0) {
            Some(remainder) => {
                Self { usable: room.free - remainder, reserve: watermark.min(room.step / 2) }
            }
            None => Self { usable: room.free, reserve: watermark },
        }
    }
}

impl Space {
    /// Why all commands are refused, if they are.
    pub(crate) fn why_full(&self) -> Option<&str> {
        self.detached.as_deref().or(self.refused.as_deref()).or(self.low.as_deref())
    }

    /// Whether even the smallest command is refused. Hellos report this to the peers.
    pub(crate) fn is_full(&self) -> bool {
        self.refuses(0).is_some()
    }

    /// Why a command of this size is refused. Counts the log written since the last measurement,
    /// because a second of writes can exceed the reserve. A command may reach into the first half
    /// of the reserve, so that the next measurement reports the disk as full.
    pub(crate) fn refuses(&self, size: usize) -> Option<String> {
        if let Some(reason) = self.why_full() {
            return Some(reason.to_owned());
        }
        let (budget, room) = self.budget.zip(self.room.as_ref())?;
        let left = self.left(budget);
        (left.saturating_add(PAGE) < budget.reserve || left < size as u64 + budget.reserve / 2)
            .then(|| {
                format!(
                    "no space left for the log in {}: {} are usable, of which {} are reserved; \
                 delete data or enlarge the volume",
                    room.path.display(),
                    Bytes(left),
                    Bytes(budget.reserve)
                )
            })
    }

    /// Whether entries of this size leave the reserve untouched, so that none would be refused.
    pub(crate) fn holds_run(&self, size: usize) -> bool {
        let holds = |budget| self.left(budget) >= self.copies() * size as u64 + budget.reserve;
        self.why_full().is_none() && self.budget.is_none_or(holds)
    }

    /// Whether the reserve has space for a command of this size.
    pub(crate) fn reserve_holds(&self, size: usize) -> bool {
        let holds =
            |budget| self.left(budget) >= size as u64 + budget.reserve / LAST_RESERVE_DIVISOR;
        // The state machine must still be able to write what it has cached.
        let uncached = |budget: Budget| Budget {
            usable: budget.usable.saturating_sub(self.machine_cache.unwrap_or(0)),
            ..budget
        };
        !self.is_unwritable() && self.budget.map(uncached).is_some_and(holds)
    }

    /// Whether a snapshot file of this size would leave the log its next segment and its reserve.
    pub(crate) fn holds_snapshot(&self, size: u64) -> bool {
        let holds = |room: &DiskSpace| {
            room.free.saturating_sub(room.own) >= size.saturating_add(2 * room.step)
        };
        self.why_full().is_none() && self.room.as_ref().is_none_or(holds)
    }

    /// The space that the log has or could have.
    pub(crate) fn available(&self) -> u64 {
        let available =
            |room: &DiskSpace| room.free.saturating_sub(room.own).saturating_add(room.log);
        self.room.as_ref().map_or(u64::MAX, available)
    }

    /// The disk space that a byte of log may take.
    const fn copies(&self) -> u64 {
        if self.machine_cache.is_some() { 1 + MACHINE_AMPLIFICATION } else { 1 }
    }

    /// The estimate of the usable bytes that remain, including the reserve.
    const fn left(&self, budget: Budget) -> u64 {
        budget.usable.saturating_sub(self.copies() * (self.appended + self.writing + self.written))
    }

    pub(super) const fn unsubmitted(&self) -> u64 {
        self.appended
    }

    /// The estimated disk space of the last submitted write, until it completes.
    pub(crate) const fn writing(&self) -> u64 {
        self.writing
    }

    pub(crate) const fn is_low(&self) -> bool {
        self.low.is_some()
    }

    /// Whether the store takes no writes at all.
    pub(crate) const fn is_unwritable(&self) -> bool {
        self.refused.is_some() || self.detached.is_some()
    }

    pub(crate) fn detached(&self) -> Option<&str> {
        self.detached.as_deref()
    }

    pub(super) fn set_detached(&mut self, reason: Option<String>) -> Option<Event> {
        let new = reason.clone().filter(|_| self.detached.is_none());
        self.is_reported |= new.is_some();
        self.detached = reason;
        new.map(|reason| Event::Detached { reason }).or_else(|| self.recovered())
    }

    /// Notes that a durable state machine shares the disk. It cannot use the log's files, and may
    /// only have cached the last `uncheckpointed` bytes of entries.
    pub(super) fn share_with_machine(&mut self, room: &mut DiskSpace, uncheckpointed: u64) {
        self.log_growth = room.step.saturating_mul(2).saturating_sub(room.own).min(room.step);
        room.free = room.free.saturating_sub(std::mem::take(&mut room.own));
        self.machine_cache = Some(uncheckpointed.saturating_mul(MACHINE_AMPLIFICATION));
    }

    /// A durable state machine stalls or stops the node if it runs out of space. So even a small disk must
    /// hold its cache, after the log has taken another segment.
    fn watermark(&self, room: &DiskSpace, reserve: u64) -> u64 {
        let watermark = watermark(room, reserve);
        let margin = self.log_growth.saturating_add(watermark.min(room.step));
        self.machine_cache.map_or(watermark, |cache| watermark.max(cache.saturating_add(margin)))
    }

    /// The leader appended a command of this size.
    pub(super) const fn append(&mut self, size: usize) {
        self.appended += (size + Entry::OVERHEAD) as u64;
    }

    /// A write was submitted; `is_all` if it ends where the log does. Returns its padding.
    pub(super) fn submit(&mut self, bytes: u64, is_all: bool) -> u64 {
        self.appended = if is_all { 0 } else { self.appended.saturating_sub(bytes) };
        let is_paged = self.room.as_ref().is_some_and(|room| room.step >= SEGMENT_MIN);
        self.writing = if is_paged { bytes.next_multiple_of(PAGE) } else { bytes };
        // Halving both sums makes older writes count less.
        let shift = u32::from(self.recent.disk_bytes > RECENT_BYTES);
        self.recent.entry_bytes = (self.recent.entry_bytes >> shift) + bytes;
        self.recent.disk_bytes = (self.recent.disk_bytes >> shift) + self.writing;
        self.writing - bytes
    }

    /// The bytes of entries that take this much disk space, judging by recent writes.
    pub(crate) fn without_padding(&self, bytes: u64) -> u64 {
        bytes / self.recent.disk_bytes.checked_div(self.recent.entry_bytes).unwrap_or(1)
    }

    pub(crate) const fn room(&self) -> Option<&DiskSpace> {
        self.room.as_ref()
    }

    pub(super) fn measuring(&mut self) {
        self.covered.get_or_insert(self.written);
    }

    /// Records a measurement. The disk is full below the watermark, and stays full until a quarter
    /// more is free, so that the state does not flap.
    ///
    /// `None` means that the free space is unknown, which does not count as full. Returns the event
    /// to emit, if the disk has become full or has recovered.
    pub(super) fn measured(&mut self, room: Option<&DiskSpace>, reserve: u64) -> Option<Event> {
        // Writes that completed after the measurement began may be missing from it, so they stay
        // deducted.
        self.written -= self.covered.take().unwrap_or(self.written);
        self.budget = room.map(|room| Budget::of(room, self.watermark(room, reserve)));
        let low = room.zip(self.budget).and_then(|(room, budget)| {
            let watermark = self.watermark(room, reserve);
            let enough = watermark.saturating_add(watermark / 4);
            let is_low = room.free < if self.low.is_some() { enough } else { watermark };
            // Free space above the watermark does not help if the log has nearly filled its own
            // files and the rest is too small for another segment.
            let needs_segment = room.own > 0 && budget.usable < budget.reserve;
            let enough =
                enough.max(if needs_segment { room.own + room.step + budget.reserve } else { 0 });
            (is_low || needs_segment).then(|| {
                let free = Bytes(room.free);
                let enough = Bytes(enough);
                format!(
                    "no space left for the log in {} ({free} are free, {enough} are needed); \
                     free some disk space, and the node resumes automatically",
                    room.path.display()
                )
            })
        });
        let event = low.clone().filter(|_| !self.is_reported).map(|reason| Event::Full { reason });
        self.low = low;
        self.room = room.cloned();
        self.is_reported |= event.is_some();
        event.or_else(|| self.recovered())
    }

    /// Records a refused write. Returns whether it is the first in a row.
    pub(super) fn refuse(&mut self, reason: String) -> bool {
        self.is_reported = true;
        self.refused.replace(reason).is_none()
    }

    /// Records a successful write.
    pub(super) fn written(&mut self) -> Option<Event> {
        self.written += std::mem::take(&mut self.writing);
        self.refused.take()?;
        // The last measurement predates the space that let this write through.
        self.budget = None;
        self.recovered()
    }

    /// Returns `RoomAgain` once, when the last reason for a reported full disk has ended.
    fn recovered(&mut self) -> Option<Event> {
        let recovered = self.is_reported && self.why_full().is_none();
        self.is_reported &= !recovered;
        recovered.then_some(Event::RoomAgain)
    }
}

/// The space kept for entries already accepted, for votes and for compaction.
fn watermark(room: &DiskSpace, reserve: u64) -> u64 {
    room.step.saturating_mul(2).saturating_add(reserve).min(room.total / WATERMARK_DIVISOR).max(1)
}

/// Formats a size for messages.
struct Bytes(u64);

impl fmt::Display for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MEBI: u64 = 1 << 20;
        match self.0 {
            bytes @ ..MEBI => write!(f, "{bytes} bytes"),
            bytes => write!(f, "{}.{} MiB", bytes / MEBI, bytes % MEBI * 10 / MEBI),
        }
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
    fn watermark_is_two_segments_plus_reserve_capped_on_small_disks() {
        assert_eq!(watermark(&room(0, 1 << 40), RESERVE), 96 * MEBI);
        assert_eq!(watermark(&room(0, 1 << 40), 0), 32 * MEBI);
        assert_eq!(watermark(&room(0, 40 * MEBI), RESERVE), 2 * MEBI);
        assert_eq!(watermark(&room(0, 0), RESERVE), 1, "with nothing at all it is full");
        assert_eq!(watermark(&room(0, u64::MAX), u64::MAX), u64::MAX / WATERMARK_DIVISOR);
    }

    #[test]
    fn disk_is_full_below_the_watermark_until_a_quarter_above_it() {
        let mut space = Space::default();
        let mut measure = |free: u64| {
            let news = space.measured(Some(&room(free, 1 << 40)), RESERVE);
            (news, space.why_full().map(str::to_owned))
        };
        assert_eq!(measure(96 * MEBI), (None, None));
        let (news, why) = measure(96 * MEBI - 1);
        let text = "no space left for the log in /data (95.9 MiB are free, 120.0 MiB are needed); \
                    free some disk space, and the node resumes automatically";
        assert_eq!(why.as_deref(), Some(text));
        assert_eq!(news, Some(Event::Full { reason: text.to_owned() }));
        for free in [0, 96 * MEBI, 120 * MEBI - 1] {
            let (news, why) = measure(free);
            assert_eq!((news, why.is_some()), (None, true), "{free}: it is told once");
        }
        assert_eq!(measure(120 * MEBI), (Some(Event::RoomAgain), None));
        assert_eq!(measure(96 * MEBI), (None, None));
    }

    #[test]
    fn writes_between_measurements_leave_the_reserve_for_deletes() {
        let mut space = Space::default();
        // The 15 MiB outside the log's files are too few for another segment.
        let small = |own| DiskSpace { own, ..room(own + 15 * MEBI, 64 * MEBI) };
        assert_eq!(space.measured(Some(&small(10 * MEBI)), RESERVE), None);
        let mut accepted = 0;
        while space.refuses(1 << 20).is_none() {
            space.append(1 << 20);
            accepted += 1;
        }
        assert_eq!(accepted, 7);
        assert!(space.reserve_holds(100) && !space.reserve_holds(3 << 20));
        let event = space.measured(Some(&small(3 * MEBI)), RESERVE);
        assert!(matches!(event, Some(Event::Full { .. })));
    }

    #[test]
    fn writes_during_a_measurement_count_until_the_next_one() {
        let mut space = Space::default();
        let room = room(200 * MEBI, 1 << 40);
        space.submit(30 * MEBI, true);
        space.written();
        space.measuring();
        space.submit(100 * MEBI, true);
        space.written();
        space.measured(Some(&room), RESERVE);
        assert!(space.holds_run(4 << 20) && !space.holds_run(5 << 20));
        space.measured(Some(&room), RESERVE);
        assert!(space.holds_run(104 << 20));
    }

    #[test]
    fn unknown_free_space_does_not_count_as_full() {
        let mut space = Space::default();
        assert_eq!((space.measured(None, RESERVE), space.why_full()), (None, None));
        space.measured(Some(&room(5, 1 << 40)), RESERVE);
        assert!(space.why_full().is_some_and(|why| why.contains("(5 bytes are free")));
        assert_eq!(space.measured(None, RESERVE), Some(Event::RoomAgain));
        assert_eq!(space.why_full(), None);
    }

    #[test]
    fn disk_stays_full_after_a_refused_write_until_a_write_succeeds() {
        let mut space = Space::default();
        assert!(space.refuse("no".to_owned()) && !space.refuse("never".to_owned()));
        assert_eq!(space.measured(Some(&room(1 << 30, 1 << 40)), RESERVE), None);
        assert_eq!(space.why_full(), Some("never"));
        // Recovery is reported only once a write has succeeded and space is free again.
        assert_eq!(space.measured(Some(&room(0, 1 << 40)), RESERVE), None);
        assert_eq!(space.written(), None);
        assert!(space.why_full().is_some());
        let room = room(1 << 30, 1 << 40);
        assert_eq!(space.measured(Some(&room), RESERVE), Some(Event::RoomAgain));
        assert_eq!((space.written(), space.why_full()), (None, None));
    }
}
