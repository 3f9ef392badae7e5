//! A host's periodic work, which each standalone node would do for itself.

use std::{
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

struct Monitor {
    metrics: HostMetrics,
    /// The running, ready and leading groups, as last logged.
    counts: [usize; 3],
    log_bytes: u64,
}

pub(super) fn spawn(host: &Arc<Hosting>) {
    let mut monitor =
        Monitor { metrics: HostMetrics::new(&host.name), counts: [0; 3], log_bytes: 0 };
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
                    (status.disk_free_bytes, status.disk_total_bytes) =
                        (Some(room.free), Some(room.total));
                    status.log_bytes = Some(room.log);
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
        if host.budgets.has_changed.swap(false, Relaxed) {
            let [running, ready, leading, ..] = self.metrics.count(&host.status());
            if std::mem::replace(&mut self.counts, [running, ready, leading]) != self.counts {
                tracing::info!(host = host.name, running, ready, leading, "groups changed");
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
        let (write, reason) = (WriteId::default(), error.to_string());
        running.stopper.mailbox.input(Input::WriteFailed { write, recoverable: false, reason });
    }
}
