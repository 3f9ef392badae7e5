//! Notices that the journal's disk hangs, and makes all its groups transfer their leadership.
//!
//! A group notices a hung disk by a write of its own. A sleeping leader has none, so without this
//! each group would find out by delaying its next request. Here the first write that hangs is enough.
//!
//! The watchdog does no I/O and uses no blocking thread, since both may hang with the disk.
//!
//! The news reaches 2,000 groups per second, so the last of 10,000 reacts 5 s after the first.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use skiff_replica::Notice;
use skiff_wal::journal::Journal;
use tokio::time::sleep;

use super::hosting::Hosting;
use crate::threads::lock;

/// The disk hangs if one round takes this long. A leader with the default timeouts gives up on its
/// own write after the same time.
const HUNG_AFTER: Duration = Duration::from_secs(4);
/// The disk counts as hung for this long afterwards. That exceeds `HUNG_AFTER`, so that leaders do
/// not return between the rounds of a disk that stays as slow.
const RECOVERY: Duration = Duration::from_secs(5);
const INTERVAL: Duration = Duration::from_millis(500);
/// A group wakes for the news and may start an election, so only this many get it in each interval.
const NOTICES_MAX: usize = 1_000;

#[derive(Default)]
struct Watchdog {
    /// Until when the disk counts as hung.
    hung_until: Option<Instant>,
    /// The groups that believe it to hang.
    notified: BTreeSet<u64>,
}

pub(super) fn spawn(host: &Arc<Hosting>) {
    let host = Arc::downgrade(host);
    tokio::spawn(async move {
        let mut watchdog = Watchdog::default();
        while let Some(host) = host.upgrade() {
            watchdog.check(&host);
            drop(host);
            sleep(INTERVAL).await;
        }
    });
}

impl Watchdog {
    fn check(&mut self, host: &Hosting) {
        // Not a clone of the journal: dropping the last one would wait for the disk.
        let blocked_for = lock(&host.register).journal.as_ref().map(Journal::blocked_for);
        let now = Instant::now();
        if let Some(blocked_for) = blocked_for.filter(|time| *time >= HUNG_AFTER) {
            if self.hung_until.is_none() {
                tracing::error!(
                    host = host.name,
                    ?blocked_for,
                    "the journal's disk does not complete writes; its groups transfer their \
                     leadership until it recovers"
                );
            }
            self.hung_until = Some(now + RECOVERY);
        } else if self.hung_until.take_if(|until| *until <= now).is_some() {
            tracing::info!(host = host.name, "the journal's disk completes writes again");
        }

        if self.hung_until.is_some() {
            self.announce_hang(host);
        } else {
            self.announce_recovery(host);
        }
    }

    fn announce_hang(&mut self, host: &Hosting) {
        // Listed each time, because a group may start meanwhile. One with a store of its own is not
        // in the journal.
        let stored = lock(&host.register).journal.as_ref().map(Journal::groups);
        let mut notices = 0;
        for group in stored.unwrap_or_default().iter().map(|stored| stored.group) {
            if notices < NOTICES_MAX
                && !self.notified.contains(&group)
                && let Some(mailbox) = host.mailbox(group)
            {
                mailbox.notify(Notice::DiskHung(true));
                self.notified.insert(group);
                notices += 1;
            }
        }
    }

    fn announce_recovery(&mut self, host: &Hosting) {
        for _ in 0..NOTICES_MAX {
            let Some(group) = self.notified.pop_first() else { return };
            if let Some(mailbox) = host.mailbox(group) {
                mailbox.notify(Notice::DiskHung(false));
            }
        }
    }
}
