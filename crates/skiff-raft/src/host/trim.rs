//! Keeps the logs of all groups within the host's budget.
//!
//! A group takes a snapshot when its own log is large. A thousand logs can fill a volume although
//! each is small, so the host asks the groups with the larger logs for snapshots.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use skiff_replica::Notice;
use skiff_wal::journal::Journal;

use super::hosting::Hosting;
use crate::driver::mailbox::Mailbox;

/// The logs may take this fraction of the journal's capacity. The journal's files take twice as much,
/// and the other half is for the snapshots and for the writes until those are done.
const CAPACITY_DIVISOR: u64 = 4;
/// A group whose log has not changed is asked again after this long, in case its snapshot failed.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);
/// A look visits every group, so the pause after it is this long for each.
const PAUSE_PER_GROUP: Duration = Duration::from_micros(20);

#[derive(Default)]
pub(super) struct Trimmer {
    /// The size of each group's log when the group was asked.
    asked: BTreeMap<u64, u64>,
    /// When `asked` is cleared.
    repeat_at: Option<Instant>,
    look_at: Option<Instant>,
}

struct RunningLog {
    group: u64,
    /// The part of the log that no feed hold keeps.
    bytes: u64,
    mailbox: Mailbox,
}

impl Trimmer {
    pub(super) fn check(&mut self, host: &Hosting, journal: &Journal) {
        let now = Instant::now();
        let capacity = journal.capacity().unwrap_or(u64::MAX);
        let budget = |capacity: u64| host.own.max_log_bytes.min(capacity / CAPACITY_DIVISOR);
        if journal.log_bytes() <= budget(capacity) || self.look_at.is_some_and(|at| now < at) {
            return;
        }

        let mut running = Vec::new();
        let mut fixed_bytes = 0;
        let mut pause = Duration::ZERO;
        for stored in journal.groups() {
            let group = stored.group;
            if let Some(mailbox) = host.mailbox(group) {
                let held = host.budgets.held_bytes(group).min(stored.log_bytes);
                fixed_bytes += held;
                running.push(RunningLog { group, bytes: stored.log_bytes - held, mailbox });
            } else {
                fixed_bytes += stored.log_bytes;
            }
            pause += PAUSE_PER_GROUP;
        }
        self.look_at = Some(now + pause);

        // A stopped group cannot shrink, and must not make the others take snapshots all the time.
        // Its log only reduces the capacity. So does a held log, which would otherwise raise the
        // mean until no other group is asked.
        let total: u64 = running.iter().map(|log| log.bytes).sum();
        if total <= budget(capacity.saturating_sub(fixed_bytes)) {
            return;
        }
        if self.repeat_at.is_none_or(|at| at <= now) {
            self.asked.clear();
            self.repeat_at = Some(now + REPEAT_INTERVAL);
        }
        let mean = total / running.len() as u64;
        for log in running.iter().filter(|log| log.bytes >= mean) {
            if self.asked.insert(log.group, log.bytes) != Some(log.bytes) {
                log.mailbox.notify(Notice::TrimLog);
            }
        }
    }
}
