//! Publishes a host's metrics, and logs the changes of its groups in summary.
//!
//! `skiff_host_groups` and `skiff_host_groups_underreplicated` lag by up to a second for every
//! 2,500 groups.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use super::{hosting::Hosting, periodic, share::Budgets};
use crate::{status::Status, telemetry::HostMetrics};

const INTERVAL: Duration = Duration::from_secs(1);
/// Counting visits every group, so a host with more does it less often.
const COUNTED_PER_INTERVAL: usize = 2_500;

struct Monitor {
    metrics: HostMetrics,
    logged: Counts,
    /// The intervals until the groups are counted again.
    count_in: usize,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Counts {
    running: usize,
    ready: usize,
    leading: usize,
}

pub(super) fn spawn(host: &Arc<Hosting>) {
    let metrics = HostMetrics::new(&host.name);
    let mut monitor = Monitor { metrics, logged: Counts::default(), count_in: 0 };
    periodic::spawn(host, move |host| {
        monitor.check(host);
        INTERVAL
    });
}

impl Monitor {
    fn check(&mut self, host: &Hosting) {
        let mut status = Status { tls: host.mux.transport.tls_status(), ..Status::default() };
        if let Some(room) = host.journal().and_then(|journal| journal.room()) {
            status.disk_free_bytes = Some(room.free);
            status.disk_total_bytes = Some(room.total);
            status.log_bytes = Some(room.log);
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
}
