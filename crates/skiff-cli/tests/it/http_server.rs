//! The HTTP endpoints of a running node.

use std::{
    collections::BTreeMap,
    fs,
    io::{Read, Write},
    net::TcpStream,
    path::Path,
};

use skiff::{METRICS, Metric, MetricKind};
use skiff_test_support::assert_generated;

use crate::{
    common::{Cluster, Server, TIMEOUT, eventually, free_address, output_text, skiff, such_that},
    node_metrics::{GAUGES, INSTANCE_METRIC},
};

/// Sends a raw request, and reads the response until the server closes the connection.
pub(crate) fn send_raw(endpoint: &str, request: &str) -> String {
    let mut stream = TcpStream::connect(endpoint).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).unwrap();
    String::from_utf8(answer).unwrap()
}

pub(crate) fn ask(endpoint: &str, method: &str, path: &str) -> (u16, String) {
    let answer = send_raw(
        endpoint,
        &format!("{method} {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n"),
    );
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

/// Three nodes, and the address of the first node's HTTP endpoint.
fn cluster() -> (Cluster, String) {
    let endpoint = free_address();
    let options = |node| if node == 0 { vec!["--metrics", endpoint.as_str()] } else { Vec::new() };
    (Cluster::bootstrapped_with(options), endpoint)
}

/// The values of a metric, by its labels.
pub(crate) fn values(text: &str, name: &str) -> BTreeMap<String, f64> {
    let lines = text.lines().filter_map(|line| line.strip_prefix(name));
    let lines = lines.filter_map(|line| line.strip_prefix('{')?.rsplit_once("} "));
    lines.map(|(labels, value)| (labels.to_owned(), value.parse().unwrap())).collect()
}

/// Returns all metrics once `name` has reached `least`. A node may learn of a commit slightly later
/// than the client does.
#[track_caller]
fn metrics_with(endpoint: &str, name: &str, least: f64) -> String {
    eventually(&format!("{name} to reach {least}"), || {
        let (code, text) = ask(endpoint, "GET", "/metrics");
        assert_eq!(code, 200, "{text}");
        such_that(text, |text| values(text, name).values().sum::<f64>() >= least)
    })
}

#[test]
fn metrics_endpoint_exposes_every_metric() {
    let (cluster, endpoint) = cluster();
    let put = cluster.run(&["put", "key", "value"]);
    assert!(put.status.success(), "{}", output_text(&put));
    metrics_with(&endpoint, INSTANCE_METRIC, 1.0);
    metrics_with(&endpoint, "skiff_quota_used_bytes", 1.0);
    let text = metrics_with(&endpoint, "skiff_commit_index", 2.0);
    let types: BTreeMap<&str, &str> = text
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '))
        .filter(|(name, _)| name.starts_with("skiff_"))
        .collect();
    let kind = |metric: &Metric| match metric.kind {
        MetricKind::Gauge => "gauge",
        MetricKind::Counter => "counter",
        MetricKind::Histogram => "histogram",
    };
    let mut listed: BTreeMap<&str, &str> = METRICS.iter().map(|m| (m.name, kind(m))).collect();
    listed.extend(GAUGES.map(|(name, _)| (name, "gauge")));
    assert_eq!(types, listed);
    for metric in METRICS {
        for labels in values(&text, metric.name).keys() {
            for label in ["node"].iter().chain(metric.labels) {
                assert!(labels.contains(&format!("{label}=")), "{}{{{labels}}}", metric.name);
            }
        }
    }
    let of_node = "node=\"n0\"";
    assert_eq!(values(&text, "skiff_state").values().sum::<f64>(), 1.0, "{text}");
    assert!(values(&text, "skiff_commit_index")[of_node] >= 2.0, "{text}");
    metrics_with(&endpoint, "skiff_write_seconds_count", 1.0);
    metrics_with(&endpoint, "skiff_disk_free_bytes", 1.0);
    assert_eq!(values(&text, "skiff_peer_connected").len(), 2, "{text}");
}

#[test]
fn metrics_reflect_transfers_writes_and_snapshots() {
    let (cluster, endpoint) = cluster();
    for order in [
        &["transfer", "--to", "n1"][..],
        &["transfer", "--to", "n0"],
        &["put", "key", "value"],
        &["snapshot", "take"],
    ] {
        let done = cluster.run(order);
        assert!(done.status.success(), "{}", output_text(&done));
    }
    // The genesis, the first entries of two leaders, and a command.
    let entries = 4.0;
    for (name, least) in [
        ("skiff_term", 3.0),
        ("skiff_voters", 3.0),
        ("skiff_tolerated_failures", 1.0),
        ("skiff_leader_changes_total", 2.0),
        ("skiff_log_last_index", entries),
        ("skiff_log_durable_index", entries),
        ("skiff_applied_index", entries),
        ("skiff_snapshot_index", entries),
        ("skiff_peer_match_index", 2.0 * entries),
        ("skiff_peer_connected", 2.0),
        ("skiff_log_bytes", 1.0),
        ("skiff_calls_total", 1.0),
        ("skiff_snapshots_total", 1.0),
        ("skiff_write_seconds_sum", f64::MIN_POSITIVE),
        ("skiff_replication_seconds_sum", f64::MIN_POSITIVE),
        ("skiff_apply_seconds_sum", f64::MIN_POSITIVE),
    ] {
        metrics_with(&endpoint, name, least);
    }
}

#[test]
fn node_is_live_without_a_quorum_and_ready_only_with_one() {
    let (mut cluster, endpoint) = cluster();
    let put = cluster.run(&["put", "key", "value"]);
    assert!(put.status.success(), "{}", output_text(&put));
    assert_eq!(ask(&endpoint, "GET", "/readyz"), (200, "ok\n".to_owned()));
    assert_eq!(ask(&endpoint, "GET", "/livez"), (200, "ok\n".to_owned()));
    assert_eq!(ask(&endpoint, "HEAD", "/livez"), (200, String::new()));
    cluster.kill(1);
    cluster.kill(2);
    let (code, text) = ask(&endpoint, "GET", "/readyz");
    assert_eq!(code, 503, "{text}");
    assert!(text.contains("linearizable read"), "{text}");
    assert_eq!(ask(&endpoint, "GET", "/livez"), (200, "ok\n".to_owned()));
}

#[test]
fn http_server_answers_unsupported_requests_without_side_effects() {
    let listen = free_address();
    let endpoint = free_address();
    let mut server = Server::start(&["--dev", "--listen", &listen, "--metrics", &endpoint]);
    server.wait_for_line("leads in term");
    server.wait_for_line(&format!("serving /metrics, /livez and /readyz at http://{endpoint}"));
    assert_eq!(ask(&endpoint, "GET", "/").0, 200);
    assert_eq!(ask(&endpoint, "GET", "/index").0, 404);
    assert_eq!(ask(&endpoint, "GET", "/metrics/x").0, 404);
    assert_eq!(ask(&endpoint, "POST", "/metrics").0, 405);
    assert_eq!(ask(&endpoint, "DELETE", "/livez").0, 405);
    assert!(send_raw(&endpoint, "nonsense\r\n\r\n").starts_with("HTTP/1.1 400"));
    let long = format!("GET /{} HTTP/1.1\r\n\r\n", "x".repeat(100_000));
    let mut stream = TcpStream::connect(&endpoint).unwrap();
    // The server may close the connection before the whole request is written.
    let _refused = stream.write_all(long.as_bytes());
    let mut answer = Vec::new();
    let _refused = stream.read_to_end(&mut answer);
    assert!(!answer.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&answer));
    assert_eq!(ask(&endpoint, "GET", "/livez"), (200, "ok\n".to_owned()));
}

/// Each log line names its node, and that node's term and index.
#[test]
fn the_log_names_node_term_and_index() {
    let listen = free_address();
    let mut server =
        Server::start(&["--dev", "--listen", &listen, "--id", "solo", "--log", "info"]);
    let line = server.wait_for_line("state=leader");
    // These are span fields, so that a log collector can select all events of a term.
    assert!(line.contains("node{name=\"solo\" term=2 index=2}: "), "{line}");
}

#[test]
fn at_the_limit_a_probe_displaces_the_longest_idle_connection() {
    let listen = free_address();
    let endpoint = free_address();
    let mut server = Server::start(&["--dev", "--listen", &listen, "--metrics", &endpoint]);
    server.wait_for_line("leads in term");
    server.wait_for_line("serving /metrics");
    let open = || {
        let stream = TcpStream::connect(&endpoint).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream
    };
    let mut idle: Vec<TcpStream> = (0..40).map(|_| open()).collect();
    assert_eq!(ask(&endpoint, "GET", "/livez").0, 200);
    assert!(matches!(idle[0].read(&mut [0; 1]), Ok(0) | Err(_)));
    drop(idle);
    server.wait_for_line("leads in term");
}

#[test]
fn metrics_address_off_loopback_requires_an_insecure_flag() {
    let listen = free_address();
    let endpoint = free_address();
    let port = endpoint.rsplit_once(':').unwrap().1;
    let open = format!("0.0.0.0:{port}");
    let refused = skiff(&["serve", "--dev", "--listen", &listen, "--metrics", &open]);
    assert_eq!(refused.status.code(), Some(6), "{}", output_text(&refused));
    for flag in ["`--insecure`", "`--metrics-insecure`"] {
        assert!(output_text(&refused).contains(flag), "{}", output_text(&refused));
    }
}

#[test]
fn a_malformed_metrics_address_is_explained() {
    let listen = free_address();
    let refused =
        skiff(&["serve", "--dev", "--listen", &listen, "--metrics", "http://127.0.0.1:9100"]);
    assert!(!refused.status.success());
    assert!(output_text(&refused).contains("remove the scheme"), "{}", output_text(&refused));
}

/// A table of the manual, with the library's metrics of one kind.
fn table_of(kind: MetricKind) -> String {
    let mut table = format!("## {kind:?}s\n\n| Metric | Meaning |\n|---|---|\n");
    for metric in METRICS.iter().filter(|metric| metric.kind == kind) {
        let series = series(metric.name, &metric.labels.join(","));
        table.push_str(&format!("| {series} | {}. |\n", metric.help));
    }
    table
}

/// A metric and its labels, as the manual writes them.
fn series(name: &str, labels: &str) -> String {
    if labels.is_empty() { format!("`{name}`") } else { format!("`{name}{{{labels}}}`") }
}

/// `docs/metrics.md` lists exactly the metrics that `metrics_endpoint_exposes_every_metric` finds.
/// `UPDATE_GOLDENFILES=1` rewrites the tables of the library's metrics.
#[test]
fn each_metric_is_documented() {
    const PAGE: &str = "docs/metrics.md";
    let tables = [MetricKind::Gauge, MetricKind::Counter, MetricKind::Histogram].map(table_of);
    assert_generated(PAGE, "crates/skiff-raft/src/telemetry/metrics.rs", &tables.join("\n"));

    // The program's own gauges come first, in a table that is written by hand.
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(PAGE);
    let page = fs::read_to_string(path).unwrap();
    let rows = page.lines().filter(|line| line.starts_with("| `skiff_"));
    let listed: Vec<&str> = rows.map(|row| row.split('|').nth(1).unwrap().trim()).collect();
    assert_eq!(listed.len(), GAUGES.len() + METRICS.len(), "{listed:?}");
    assert_eq!(listed[..GAUGES.len()], GAUGES.map(|(name, labels)| series(name, labels)));
}
