//! Collects the log and the metrics of one node.
//!
//! The library reports both through the current thread's `tracing` subscriber and `metrics` recorder.
//! Nodes normally share one thread, where their reports could not be told apart. An observed node
//! therefore runs on a thread of its own, and the other nodes pay nothing.

use std::{
    io, mem,
    sync::{Arc, LazyLock},
    thread,
    time::Duration,
};

use metrics_exporter_prometheus::{
    Matcher, PrometheusBuilder, PrometheusHandle, PrometheusRecorder,
};
use tracing::{Dispatch, Level, dispatcher, subscriber::NoSubscriber};

use super::link::Link;

/// The interval at which samples are aggregated, even if nothing reads the metrics.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// With only one subscriber, `tracing` asks the first thread that reaches a line whether that line is
/// wanted, and keeps the answer. A node without a logger would so turn the line off for all nodes.
static SECOND_SUBSCRIBER: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(NoSubscriber::new()));

pub(crate) struct Observation {
    subscriber: Option<Dispatch>,
    recorder: Option<PrometheusRecorder>,
}

impl Observation {
    /// `log_level` is `None` for a node without a logger.
    pub(crate) fn new(link: &Arc<Link>, log_level: Option<Level>, has_metrics: bool) -> Self {
        let subscriber = log_level.map(|level| {
            LazyLock::force(&SECOND_SUBSCRIBER);
            let link = Arc::clone(link);
            let format = tracing_subscriber::fmt().json().with_span_list(false).without_time();
            let writer = move || LineWriter(Arc::clone(&link));
            Dispatch::new(format.with_max_level(level).with_writer(writer).finish())
        });
        let recorder = has_metrics.then(|| {
            let durations = Matcher::Suffix("_seconds".to_owned());
            let builder = PrometheusBuilder::new()
                .set_buckets_for_metric(durations, skiff::internal::DURATION_BUCKETS);
            builder.expect("there are buckets").build_recorder()
        });
        Self { subscriber, recorder }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.subscriber.is_none() && self.recorder.is_none()
    }

    pub(crate) fn metrics(&self) -> Option<PrometheusHandle> {
        self.recorder.as_ref().map(PrometheusRecorder::handle)
    }

    /// Runs a node on a new thread, which ends with the node.
    pub(crate) fn spawn(self, node: impl Future<Output = ()> + Send + 'static) -> io::Result<()> {
        let metrics = self.metrics();
        let Self { subscriber, recorder } = self;
        let mut builder = tokio::runtime::Builder::new_current_thread();
        if let Some(subscriber) = subscriber.clone() {
            // The store logs from blocking threads. They keep the subscriber until they end.
            builder.on_thread_start(move || mem::forget(dispatcher::set_default(&subscriber)));
        }
        let runtime = builder.thread_name("skiff").enable_all().build()?;
        if let Some(metrics) = metrics {
            runtime.spawn(async move {
                loop {
                    tokio::time::sleep(UPKEEP_INTERVAL).await;
                    metrics.run_upkeep();
                }
            });
        }
        let run = move || {
            let _subscriber = subscriber.as_ref().map(dispatcher::set_default);
            let _recorder = recorder.as_ref().map(|it| metrics::set_default_local_recorder(it));
            runtime.block_on(node);
            runtime.shutdown_background();
        };
        thread::Builder::new().name("skiff".to_owned()).spawn(run).map(drop)
    }
}

/// The subscriber writes each event with one call, as a line of JSON.
struct LineWriter(Arc<Link>);

impl io::Write for LineWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.log(serde_json::from_slice(line)?);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
