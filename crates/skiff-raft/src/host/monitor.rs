//! A host's periodic work, which each standalone node would do for itself.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use skiff_replica::{Input, core::WriteId, storage::StoreError};
use skiff_wal::journal::Journal;
use tokio::{task::spawn_blocking, time::sleep};

use crate::{
    driver::{mailbox::Message, share::Budgets},
    hosting::Hosting,
    status::Status,
    telemetry::HostMetrics,
    threads::lock,
};

const INTERVAL: Duration = Duration::from_secs(1);
/// Counting visits every group, so a host with more does it less often.
const COUNTED_PER_INTERVAL: usize = 2_500;
/// The groups check the free space again when it has changed by this fraction.
const SPACE_DIVISOR: u64 = 64;
/// A check ends a group's wait for its turn, so only this many are requested at once.
const CHECKED_PER_INTERVAL: usize = 250;

struct Monitor {
    metrics: HostMetrics,
    logged: Counts,
    /// The intervals until the groups are counted again.
    count_in: usize,
    log_bytes: u64,
    /// The free space when the groups were last asked to check it.
    free_bytes: Option<u64>,
    /// The groups that have yet to be asked.
    unchecked: Vec<u64>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Counts {
    running: usize,
    ready: usize,
    leading: usize,
}

pub(super) fn spawn(host: &Arc<Hosting>) {
    let mut monitor = Monitor {
        metrics: HostMetrics::new(&host.name),
        logged: Counts::default(),
        count_in: 0,
        log_bytes: 0,
        free_bytes: None,
        unchecked: Vec::new(),
    };
    let host = Arc::downgrade(host);
    tokio::spawn(async move {
        while let Some(host) = host.upgrade() {
            let checked = spawn_blocking(move || {
                let _delays_stop = host.has_stopped.subscribe();
                monitor.check(&host);
                monitor
            });
            let Ok(same) = checked.await else { return };
            monitor = same;
            sleep(INTERVAL).await;
        }
    });
}

impl Monitor {
    fn check(&mut self, host: &Hosting) {
        let mut status = Status { tls: host.mux.transport.tls_status(), ..Status::default() };
        if let Some(journal) = host.journal() {
            match journal.check() {
                Ok(Some(room)) => {
                    status.disk_free_bytes = Some(room.free);
                    status.disk_total_bytes = Some(room.total);
                    status.log_bytes = Some(room.log);
                    self.announce_space(host, room.free);
                }
                Ok(None) => {}
                Err(error) => fail(host, &error),
            }
            self.trim_logs(host, &journal);
        }
        self.metrics.measure(&status, &host.mux.transport.counts());
        let omitted = host.budgets.warnings.swap(0, Relaxed).saturating_sub(Budgets::WARNINGS_MAX);
        if omitted > 0 {
            tracing::warn!(
                host = host.name,
                omitted,
                "further warnings of groups were logged at debug level"
            );
        }
        self.count_in = self.count_in.saturating_sub(1);
        if self.count_in == 0 && host.budgets.has_changed.swap(false, Relaxed) {
            let [running, ready, leading, ..] = self.metrics.count(&host.status());
            self.count_in = running / COUNTED_PER_INTERVAL;
            let counts = Counts { running, ready, leading };
            if counts != self.logged {
                self.logged = counts;
                tracing::info!(host = host.name, running, ready, leading, "groups changed");
            }
        }
    }

    /// A sleeping group would notice neither a full disk nor its recovery.
    fn announce_space(&mut self, host: &Hosting, free: u64) {
        let announced = self.free_bytes.get_or_insert(free);
        if announced.abs_diff(free) > *announced / SPACE_DIVISOR {
            // A group that was already asked is asked again after the others.
            *announced = free;
            let waiting: BTreeSet<_> = self.unchecked.iter().copied().collect();
            self.unchecked
                .extend(lock(&host.register).groups.keys().filter(|it| !waiting.contains(it)));
        }
        let count = self.unchecked.len().min(CHECKED_PER_INTERVAL);
        for group in self.unchecked.drain(..count) {
            if let Some(mailbox) = host.mailbox(group) {
                mailbox.put(Message::CheckSpace);
            }
        }
    }

    fn trim_logs(&mut self, host: &Hosting, journal: &Journal) {
        let before = std::mem::replace(&mut self.log_bytes, journal.log_bytes());
        if self.log_bytes <= host.own.max_log_bytes || self.log_bytes == before {
            return;
        }
        // A stopped group cannot shrink, and must not make the others take snapshots all the time.
        let running = journal
            .groups()
            .into_iter()
            .filter_map(|it| Some((it.log_bytes, host.mailbox(it.group)?)));
        let running: Vec<_> = running.collect();
        let total: u64 = running.iter().map(|(bytes, _)| bytes).sum();
        for (bytes, mailbox) in running.iter().filter(|_| total > host.own.max_log_bytes) {
            if *bytes >= total / running.len() as u64 {
                mailbox.put(Message::TrimLog);
            }
        }
    }
}

/// Stops all groups, since a sleeping one would not notice that the journal has failed.
fn fail(host: &Hosting, error: &StoreError) {
    for running in lock(&host.register).groups.values().flatten() {
        let write = WriteId::default();
        let reason = error.to_string();
        running.stopper.mailbox.input(Input::WriteFailed { write, recoverable: false, reason });
    }
}
