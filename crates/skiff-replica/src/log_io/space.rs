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
//! - *Refused*: the store has refused a write, and none has succeeded since. The cause need not be
//!   a lack of space, and only that cause makes the node free space or report a full disk.
//! - *Detached*: the store's files were deleted or replaced.
//!
//! Between measurements the node estimates. Each measurement gives a `Budget`: the bytes that the
//! log can use, and the *reserve* among them. Every entry is deducted from the moment that it is
//! appended, and ordinary commands are refused once they reach the reserve. Commands that free
//! space may use all of the reserve but an eighth, which stays for elections. Another program can
//! take the reserve of a host's group, so a few such commands may also use the journal's own.
//!
//! The estimate includes *padding*, since a write takes whole pages. A durable state machine shares
//! the disk, so with one, each byte of log counts three times, and the watermark rises to fit the
//! data that the state machine has yet to write.
//!
//! A feed hold keeps the log from shrinking, so each refusal names the oldest hold. A host's group
//! with a hold also leaves a *margin* above the watermark, in which the other groups go on.
//!
//! A leader that reaches its reserve transfers leadership if another voter has space. It also
//! refuses commands if no quorum is possible without a follower whose disk is full. A follower that
//! cannot write redirects reads. The log is preallocated, so a node can accept commands for a while
//! after another program has filled the volume.
//!
//! [`space_policy`] has the thresholds and their arithmetic. This module keeps the state.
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
use skiff_storage::{DiskSpace, StoreReserve};

use super::space_policy::{self, Budget, MACHINE_AMPLIFICATION, PAGE};
use crate::{error::Refused, event::Event, status::RefusalCause};

/// A store that grows by segments of at least this size is assumed to write whole pages.
const SEGMENT_MIN: u64 = 1 << 20;
/// The share of padding is averaged over about this much of the log.
const RECENT_BYTES: u64 = 64 << 20;

#[derive(Debug, Default)]
pub(crate) struct Space {
    /// The reason to refuse commands, while free space is below the watermark.
    low: Option<String>,
    /// The store's reason for refusing a write, until a write succeeds.
    refused: Option<WriteRefusal>,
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
    store_reserve: StoreReserve,
    oldest_hold: Option<OldestHold>,
    /// Whether the log belongs to one of a host's groups.
    is_group: bool,
}

/// The feed hold that keeps the most space.
#[derive(Debug)]
struct OldestHold {
    name: String,
    bytes: u64,
}

/// Why writes are refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WriteRefusal {
    pub(crate) cause: RefusalCause,
    /// The message, with its values and its remedy.
    pub(crate) reason: String,
}

impl From<WriteRefusal> for Refused {
    fn from(WriteRefusal { cause, reason }: WriteRefusal) -> Self {
        use RefusalCause::{FilesGone, NoDescriptors, NoSpace, OtherMember, StoreBusy};
        match cause {
            NoSpace => Self::Full { reason },
            FilesGone | NoDescriptors | StoreBusy | OtherMember => Self::unwritable(reason),
        }
    }
}

/// Sums over the writes to the log, in which older writes count less.
#[derive(Clone, Copy, Debug, Default)]
struct RecentWrites {
    /// The size of their entries.
    entry_bytes: u64,
    /// Their estimated size on disk, including padding.
    disk_bytes: u64,
}

impl Space {
    /// Why all commands are refused, if they are.
    pub(crate) fn why_full(&self) -> Option<&str> {
        let refused = self.refused.as_ref().map(|refused| refused.reason.as_str());
        self.detached.as_deref().or(refused).or(self.low.as_deref())
    }

    /// The cause with which commands are refused, if they are.
    const fn cause(&self) -> RefusalCause {
        match (&self.detached, &self.refused) {
            (Some(_), _) => RefusalCause::FilesGone,
            (None, Some(refused)) => refused.cause,
            (None, None) => RefusalCause::NoSpace,
        }
    }

    /// Like [`refuses`](Self::refuses), with the cause.
    pub(crate) fn refusal(&self, size: usize) -> Option<WriteRefusal> {
        Some(self.with_hold(WriteRefusal { reason: self.refuses(size)?, cause: self.cause() }))
    }

    /// Adds the oldest feed hold to a refusal for lack of space, here or on another member.
    pub(crate) fn with_hold(&self, mut refusal: WriteRefusal) -> WriteRefusal {
        if let Some(OldestHold { name, bytes }) = &self.oldest_hold
            && refusal.cause == RefusalCause::NoSpace
        {
            refusal.reason = format!(
                "{}; the feed hold `{name}` keeps about {}: advance or release it to free that \
                 space",
                refusal.reason,
                Bytes(*bytes)
            );
        }
        refusal
    }

    /// Every write calls this, so it allocates only for another hold.
    pub(super) fn set_oldest_hold(&mut self, name: &str, bytes: u64) {
        match &mut self.oldest_hold {
            Some(hold) if hold.name == name => hold.bytes = bytes,
            other => *other = Some(OldestHold { name: name.to_owned(), bytes }),
        }
    }

    pub(super) fn clear_oldest_hold(&mut self) {
        self.oldest_hold = None;
    }

    fn held_bytes(&self) -> u64 {
        self.oldest_hold.as_ref().map_or(0, |hold| hold.bytes)
    }

    /// The size at which a hold of `bytes` would fill the disk. It is at least the reserve, since
    /// a smaller hold is not the reason for a full disk.
    pub(crate) fn hold_capacity(&self, bytes: u64) -> u64 {
        let Some(room) = &self.room else { return u64::MAX };
        let reserve = self.budget.map_or(0, |budget| budget.reserve);
        bytes.saturating_add(room.free).max(reserve)
    }

    pub(super) const fn set_group(&mut self, is_group: bool) {
        self.is_group = is_group;
    }

    /// The space that ordinary commands leave to the host's other groups. It follows the hold
    /// between measurements, in which a busy group can fill a small volume.
    fn margin(&self, room: &DiskSpace) -> u64 {
        if self.is_group { space_policy::hold_margin(room, self.held_bytes()) } else { 0 }
    }

    /// Whether the node has a hold, and needs the rest of its space to store the hold's release.
    pub(crate) fn is_reserve_spent(&self) -> bool {
        let has_store_reserve = matches!(self.store_reserve, StoreReserve::Intact { .. });
        self.oldest_hold.is_some()
            && self.is_full()
            && !has_store_reserve
            && !self.fits_in_reserve(0)
    }

    /// Whether the store refuses writes for a reason that free space would not end.
    pub(crate) const fn is_blocked(&self) -> bool {
        !matches!(self.cause(), RefusalCause::NoSpace)
    }

    /// Whether even the smallest command is refused. Hellos report this to the peers.
    pub(crate) fn is_full(&self) -> bool {
        self.refuses(0).is_some()
    }

    /// Why a command of this size is refused. Counts the log written since the last measurement,
    /// because a second of writes can exceed the reserve.
    pub(crate) fn refuses(&self, size: usize) -> Option<String> {
        if let Some(reason) = self.why_full() {
            return Some(reason.to_owned());
        }
        let (budget, room) = self.budget.zip(self.room.as_ref())?;
        let left = self.left(budget).after(self.margin(room));
        if left.fits_command(size as u64) {
            return None;
        }
        Some(format!(
            "no space left for the log in {}: {} are usable, of which {} are reserved; \
             delete data or enlarge the volume",
            room.path.display(),
            Bytes(left.usable),
            Bytes(left.reserve)
        ))
    }

    /// Whether entries of this size leave the reserve untouched, so that none would be refused.
    pub(crate) fn fits_run(&self, size: usize) -> bool {
        let margin = self.room.as_ref().map_or(0, |room| self.margin(room));
        let bytes = self.copies() * size as u64 + margin;
        let fits = |budget| self.left(budget).fits_above_reserve(bytes);
        self.why_full().is_none() && self.budget.is_none_or(fits)
    }

    /// Whether the reserve has space for a command of this size.
    pub(crate) fn fits_in_reserve(&self, size: usize) -> bool {
        // The state machine must still be able to write what it has cached.
        let cache = self.machine_cache.unwrap_or(0);
        let fits = |budget| self.left(budget).after(cache).fits_in_reserve(size as u64);
        !self.is_unwritable() && (self.budget.is_some_and(fits) || self.fits_reserved_write(size))
    }

    /// Whether the store's own reserve takes a command of this size. All entries since the last
    /// measurement count, because a follower may combine them into one write.
    fn fits_reserved_write(&self, size: usize) -> bool {
        let bytes = self.appended + self.writing + self.written + (size + Entry::OVERHEAD) as u64;
        let StoreReserve::Intact { write_bytes } = self.store_reserve else { return false };
        // That reserve has no space for the files of a durable state machine.
        self.machine_cache.is_none() && bytes <= write_bytes as u64
    }

    pub(super) const fn set_store_reserve(&mut self, reserve: StoreReserve) {
        self.store_reserve = reserve;
    }

    /// Whether a snapshot file of this size would leave the log its next segment and its reserve.
    pub(crate) fn fits_snapshot(&self, size: u64) -> bool {
        let fits = |room: &DiskSpace| space_policy::fits_snapshot(room, size);
        self.why_full().is_none() && self.room.as_ref().is_none_or(fits)
    }

    /// The space that the log has or could have.
    pub(crate) fn available(&self) -> u64 {
        self.room.as_ref().map_or(u64::MAX, space_policy::available_to_log)
    }

    /// The disk space that a byte of log may take.
    const fn copies(&self) -> u64 {
        if self.machine_cache.is_some() { 1 + MACHINE_AMPLIFICATION } else { 1 }
    }

    /// The estimate of what remains of the measured budget.
    const fn left(&self, budget: Budget) -> Budget {
        budget.after(self.copies() * (self.appended + self.writing + self.written))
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

    /// Whether the log needs space. A store can refuse a write above the watermark, if its next
    /// segment does not fit.
    pub(crate) const fn is_short(&self) -> bool {
        self.is_low() || (self.refused.is_some() && !self.is_blocked())
    }

    /// Whether the disk counts as full only for the space that is reserved for a durable state
    /// machine's cache. A checkpoint releases that space, but can stall the node unless it fits.
    pub(crate) fn needs_checkpoint(&self, reserve: u64) -> bool {
        let Some((cache, room)) = self.machine_cache.zip(self.room.as_ref()) else { return false };
        let without_cache = space_policy::watermark_with_machine(room, reserve, 0, self.log_growth);
        let would_recover =
            space_policy::needed_if_low(room, without_cache + self.margin(room), true).is_none();
        self.is_low() && would_recover && (1..=room.free).contains(&cache)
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
        self.log_growth = space_policy::log_growth(room);
        room.free = room.free.saturating_sub(std::mem::take(&mut room.own));
        self.machine_cache = Some(uncheckpointed.saturating_mul(MACHINE_AMPLIFICATION));
    }

    fn watermark(&self, room: &DiskSpace, reserve: u64) -> u64 {
        match self.machine_cache {
            Some(cache) => {
                space_policy::watermark_with_machine(room, reserve, cache, self.log_growth)
            }
            None => space_policy::watermark(room, reserve),
        }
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
        let low = room.and_then(|room| self.why_low(room, reserve));
        let event = low.clone().filter(|_| !self.is_reported).map(|reason| Event::Full { reason });
        self.low = low;
        self.room = room.cloned();
        self.is_reported |= event.is_some();
        event.or_else(|| self.recovered())
    }

    /// The reason to refuse commands, if this measurement makes or keeps the disk full.
    fn why_low(&self, room: &DiskSpace, reserve: u64) -> Option<String> {
        let watermark = self.watermark(room, reserve).saturating_add(self.margin(room));
        let Some(needed) = space_policy::needed_if_low(room, watermark, self.is_low()) else {
            // On a small volume, the free space can be above the watermark but below a segment.
            return (self.store_reserve == StoreReserve::Draining).then(|| {
                format!(
                    "no space left for the log in {} ({} are free, too little to refill its \
                     reserve); free some disk space, and the node resumes automatically",
                    room.path.display(),
                    Bytes(room.free)
                )
            });
        };
        Some(format!(
            "no space left for the log in {} ({} are free, {} are needed); \
             free some disk space, and the node resumes automatically",
            room.path.display(),
            Bytes(room.free),
            Bytes(needed)
        ))
    }

    /// Records a refused write. Returns whether it is the first in a row.
    pub(super) fn refuse(&mut self, cause: RefusalCause, reason: String) -> bool {
        self.is_reported = true;
        self.refused.replace(WriteRefusal { cause, reason }).is_none()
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
        assert!(space.fits_in_reserve(100) && !space.fits_in_reserve(3 << 20));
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
        assert!(space.fits_run(4 << 20) && !space.fits_run(5 << 20));
        space.measured(Some(&room), RESERVE);
        assert!(space.fits_run(104 << 20));
    }

    #[test]
    fn a_checkpoint_is_needed_only_if_it_fits_and_ends_the_full_disk() {
        let needs_checkpoint = |free: u64, cache: u64| {
            let mut space = Space::default();
            let mut room = room(free * MEBI, 1 << 40);
            space.share_with_machine(&mut room, cache * MEBI / MACHINE_AMPLIFICATION);
            space.measured(Some(&room), RESERVE);
            assert!(space.is_low());
            space.needs_checkpoint(RESERVE)
        };
        assert!(needs_checkpoint(200, 190));
        assert!(!needs_checkpoint(200, 210), "the cache does not fit");
        assert!(!needs_checkpoint(90, 80), "the disk is full without the cache too");
    }

    #[test]
    fn deleted_files_are_not_a_lack_of_space() {
        let mut space = Space::default();
        space.set_detached(Some("the directory was deleted".to_owned()));
        let refused = Refused::from(space.refusal(1).unwrap());
        assert_eq!(crate::CommandError::from(refused).code(), "EUNWRITABLE");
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
        assert!(
            space.refuse(RefusalCause::NoSpace, "no".to_owned())
                && !space.refuse(RefusalCause::NoSpace, "never".to_owned())
        );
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
