//! Counts calls under etcd's metric names. As in etcd, JSON calls count as gRPC calls.

use std::sync::{Arc, OnceLock};

use metrics::{Counter, Histogram, counter, describe_counter, describe_histogram, histogram};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::method::{METHODS, Method, Spec};
use crate::error::Error;

const STARTED: &str = "grpc_server_started_total";
const HANDLED: &str = "grpc_server_handled_total";
const DURATION: &str = "grpc_server_handling_seconds";

#[derive(Debug)]
pub(crate) struct CallMetrics {
    methods: Vec<Arc<Series>>,
    pub(crate) traffic: Traffic,
}

/// The bytes of all connections, without TLS.
#[derive(Clone, Debug)]
pub(crate) struct Traffic {
    pub(crate) received: Counter,
    pub(crate) sent: Counter,
}

#[derive(Debug)]
struct Series {
    labels: [(&'static str, &'static str); 3],
    started: Counter,
    /// By code. All exist from the start, or a rate would miss the first failures.
    handled: Vec<Counter>,
    /// `None` for a method that waits for other clients.
    duration: Option<OnceLock<Histogram>>,
}

/// Counts the end of a call when it is dropped.
pub(super) struct Measured {
    series: Arc<Series>,
    began: Instant,
    code: Code,
}

pub(super) fn described_counter(name: &'static str, description: &'static str) -> Counter {
    describe_counter!(name, description);
    counter!(name)
}

impl CallMetrics {
    pub(super) fn new() -> Self {
        describe_counter!(STARTED, "Calls that have started");
        describe_counter!(HANDLED, "Calls that have ended, by their code");
        describe_histogram!(DURATION, "The duration of unary calls, except Lock and Campaign");
        let [received, sent] = [
            ("etcd_network_client_grpc_received_bytes_total", "Bytes received from clients"),
            ("etcd_network_client_grpc_sent_bytes_total", "Bytes sent to clients"),
        ]
        .map(|(name, description)| described_counter(name, description));
        Self {
            methods: METHODS.iter().map(Series::new).collect(),
            traffic: Traffic { received, sent },
        }
    }

    pub(super) fn start(&self, method: Method) -> Measured {
        let series = Arc::clone(&self.methods[method as usize]);
        series.started.increment(1);
        Measured { series, began: Instant::now(), code: Code::Cancelled }
    }
}

impl Series {
    fn new(&Spec { method, grpc, .. }: &Spec) -> Arc<Self> {
        let (service, name) = grpc[1..].split_once('/').unwrap_or_default();
        let kind = match (method.has_request_stream(), method.is_stream()) {
            (true, _) => "bidi_stream",
            (false, true) => "server_stream",
            (false, false) => "unary",
        };
        let labels = [("grpc_method", name), ("grpc_service", service), ("grpc_type", kind)];
        let handled = (0..=Code::Unauthenticated as i32).map(|code| {
            let code = match Code::from(code) {
                Code::Ok => "OK".to_owned(),
                Code::Cancelled => "Canceled".to_owned(),
                code => format!("{code:?}"),
            };
            counter!(HANDLED, "grpc_code" => code, "grpc_method" => name, "grpc_service" => service, "grpc_type" => kind)
        });
        let waits = method.is_stream() || matches!(method, Method::Lock | Method::Campaign);
        let started = counter!(STARTED, &labels);
        let duration = (!waits).then(OnceLock::new);
        Arc::new(Self { labels, started, handled: handled.collect(), duration })
    }
}

impl Measured {
    pub(super) fn end(mut self, error: Option<&Error>) {
        self.code = error.map_or(Code::Ok, |error| Status::from(error.clone()).code());
    }
}

impl Drop for Measured {
    fn drop(&mut self) {
        let Series { labels, handled, duration, .. } = &*self.series;
        handled[self.code as usize].increment(1);
        if let Some(duration) = duration {
            duration.get_or_init(|| histogram!(DURATION, labels)).record(self.began.elapsed());
        }
    }
}
