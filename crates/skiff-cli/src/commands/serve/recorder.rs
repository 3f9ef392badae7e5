//! The process's metrics recorder.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use metrics::{
    Counter, CounterFn, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder,
    SharedString, Unit,
};
use metrics_exporter_prometheus::{
    BuildError, Matcher, PrometheusBuilder, PrometheusHandle, PrometheusRecorder,
};
use tokio::time::sleep;

use crate::error::Failure;

/// Interval at which recorded samples are aggregated, even if nothing scrapes them.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);
const CALL_BUCKETS: &[f64] = &[0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
const WRITES: &str = "skiff_write_seconds";
const ETCD_SYNCS: &str = "etcd_disk_wal_fsync_duration_seconds";
const TRANSPORT: &str = "skiff_transport_total";
/// The transport's counters that etcd has too, each with etcd's name and a description.
const ETCD_TRAFFIC: [(&str, &str, &str); 2] = [
    ("sent_bytes", "etcd_network_peer_sent_bytes_total", "Bytes sent on the peer port"),
    ("received_bytes", "etcd_network_peer_received_bytes_total", "Bytes received on the peer port"),
];

static HANDLE: OnceLock<PrometheusHandle> = OnceLock::new();

/// Installs the global recorder, which a process can do only once.
pub(super) fn install(is_etcd: bool) -> Result<PrometheusHandle, Failure> {
    let recorder = build().map_err(Failure::failed)?;
    let handle = HANDLE.get_or_init(|| recorder.handle());
    match is_etcd {
        true => metrics::set_global_recorder(WithEtcdNames(recorder)).map_err(Failure::failed)?,
        false => metrics::set_global_recorder(recorder).map_err(Failure::failed)?,
    }
    tokio::spawn(async {
        loop {
            sleep(UPKEEP_INTERVAL).await;
            handle.run_upkeep();
        }
    });
    Ok(handle.clone())
}

/// The metrics as Prometheus text; empty before `install`.
pub(super) fn render() -> String {
    HANDLE.get().map(PrometheusHandle::render).unwrap_or_default()
}

fn build() -> Result<PrometheusRecorder, BuildError> {
    // etcd's own buckets for this metric: 1 ms, doubling up to about 8 s.
    let syncs: Vec<f64> = (0..14).map(|power| f64::from(1 << power) / 1000.0).collect();
    Ok(PrometheusBuilder::new()
        .set_buckets_for_metric(
            Matcher::Suffix("_seconds".to_owned()),
            skiff::internal::DURATION_BUCKETS,
        )?
        .set_buckets_for_metric(Matcher::Full(ETCD_SYNCS.to_owned()), &syncs)?
        .set_buckets_for_metric(Matcher::Prefix("grpc_".to_owned()), CALL_BUCKETS)?
        .build_recorder())
}

/// Also records the library's log writes and its traffic with peers under etcd's names.
struct WithEtcdNames(PrometheusRecorder);

struct Both<T>([T; 2]);

impl HistogramFn for Both<Histogram> {
    fn record(&self, value: f64) {
        self.0.iter().for_each(|histogram| histogram.record(value));
    }
}

impl CounterFn for Both<Counter> {
    fn increment(&self, value: u64) {
        self.0.iter().for_each(|counter| counter.increment(value));
    }

    fn absolute(&self, value: u64) {
        self.0.iter().for_each(|counter| counter.absolute(value));
    }
}

impl Recorder for WithEtcdNames {
    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.0.describe_counter(name, unit, help);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.0.describe_gauge(name, unit, help);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        if name.as_str() == WRITES {
            self.0.describe_histogram(ETCD_SYNCS.into(), unit, help.clone());
        }
        self.0.describe_histogram(name, unit, help);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        let own = self.0.register_counter(key, metadata);
        let is_counted =
            |what| key.name() == TRANSPORT && key.labels().any(|it| it.value() == what);
        let Some(&(_, name, help)) = ETCD_TRAFFIC.iter().find(|(what, ..)| is_counted(*what))
        else {
            return own;
        };
        self.0.describe_counter(name.into(), Some(Unit::Bytes), help.into());
        let shared = self.0.register_counter(&Key::from_name(name), metadata);
        Counter::from_arc(Arc::new(Both([own, shared])))
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.0.register_gauge(key, metadata)
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        let register = |key: &Key| self.0.register_histogram(key, metadata);
        if key.name() != WRITES {
            return register(key);
        }
        Histogram::from_arc(Arc::new(Both([key, &Key::from_name(ETCD_SYNCS)].map(register))))
    }
}
