//! Checks the journal and its volume, and passes the results on to the groups.
//!
//! A standalone node checks its own disk every second. A sleeping group does not run at all, so it
//! would notice neither a full volume, nor its recovery, nor corrupt entries, nor the failure of the
//! journal.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use skiff_replica::{
    Input,
    core::WriteId,
    storage::{DiskSpace, StoreCause, StoreError, StoreReserve},
};

use super::{hosting::Hosting, periodic, trim::Trimmer};
use crate::{driver::mailbox::Message, threads::lock};

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval while the logs change or the volume is nearly full. One second of writes can fill a
/// small volume.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
/// A group keeps a twentieth of the volume free, and resumes at a sixteenth. Below this fraction, a
/// change of the free space may therefore change what a group accepts.
const NEARLY_FULL_DIVISOR: u64 = 12;
/// A group's default reserve caps that on a large volume.
const NEARLY_FULL_MAX: u64 = 128 << 20;
/// The groups check the free space again when it has changed by this fraction.
const CHANGE_DIVISOR: u64 = 64;
/// A check ends a group's wait for its turn, so only this many are requested at once.
const CHECKS_MAX: usize = 250;

struct SpaceMonitor {
    trimmer: Trimmer,
    log_bytes: u64,
    /// The free space when the groups were last asked to check it.
    announced: Option<u64>,
    /// Whether the journal's reserve was draining at that time.
    was_draining: bool,
    /// The groups that have yet to be asked, in order.
    unchecked: Vec<u64>,
    /// Whether the groups in `unchecked` may have, or have had, too little space.
    is_urgent: bool,
    asked_at: Instant,
}

pub(super) fn spawn(host: &Arc<Hosting>) {
    let mut monitor = SpaceMonitor {
        trimmer: Trimmer::default(),
        log_bytes: 0,
        announced: None,
        was_draining: false,
        unchecked: Vec::new(),
        is_urgent: false,
        asked_at: Instant::now(),
    };
    periodic::spawn(host, move |host| monitor.check(host));
}

impl SpaceMonitor {
    /// Returns the pause until the next check.
    fn check(&mut self, host: &Hosting) -> Duration {
        let Some(journal) = host.journal() else { return INTERVAL };
        match journal.check() {
            Ok(Some(room)) => {
                self.announce(host, &room, journal.reserve() == StoreReserve::Draining)
            }
            Ok(None) => {}
            Err(error) => fail(host, &error),
        }
        // Reclaiming finds corruption in groups that read nothing themselves.
        for group in journal.take_corrupt_groups() {
            if let Some(mailbox) = host.mailbox(group) {
                mailbox.put(Message::CheckSpace);
            }
        }
        self.trimmer.check(host, &journal);

        let log_bytes = journal.log_bytes();
        let is_busy = log_bytes != self.log_bytes || self.is_urgent;
        self.log_bytes = log_bytes;
        if is_busy { BUSY_INTERVAL } else { INTERVAL }
    }

    fn announce(&mut self, host: &Hosting, room: &DiskSpace, is_draining: bool) {
        let free = room.free.saturating_sub(room.own);
        let is_nearly_full = is_nearly_full(room, is_draining);
        self.is_urgent |= is_nearly_full;
        if !self.is_urgent && self.asked_at.elapsed() < INTERVAL {
            return;
        }
        self.asked_at = Instant::now();

        let announced = *self.announced.get_or_insert(free);
        if announced.abs_diff(free) > announced / CHANGE_DIVISOR || is_draining != self.was_draining
        {
            self.was_draining = is_draining;
            self.announced = Some(free);
            // A group that was already asked is asked again after the others.
            let waiting: BTreeSet<_> = self.unchecked.iter().copied().collect();
            let register = lock(&host.register);
            self.unchecked.extend(register.groups.keys().filter(|it| !waiting.contains(it)));
        }
        let count = self.unchecked.len().min(CHECKS_MAX);
        for group in self.unchecked.drain(..count) {
            if let Some(mailbox) = host.mailbox(group) {
                mailbox.put(Message::CheckSpace);
            }
        }
        // The recovery is as urgent as the shortage, until every group knows of it.
        if self.unchecked.is_empty() {
            self.is_urgent = is_nearly_full;
        }
    }
}

/// `is_draining` tells whether the journal is using up its reserve.
pub(super) fn is_nearly_full(room: &DiskSpace, is_draining: bool) -> bool {
    let free = room.free.saturating_sub(room.own);
    is_draining || free < (room.total / NEARLY_FULL_DIVISOR).min(NEARLY_FULL_MAX)
}

/// Stops all groups.
fn fail(host: &Hosting, error: &StoreError) {
    for running in lock(&host.register).groups.values().flatten() {
        let write = WriteId::default();
        let reason = error.to_string();
        let cause = StoreCause::Failed;
        running.stopper.mailbox.input(Input::WriteFailed { write, cause, reason });
    }
}
