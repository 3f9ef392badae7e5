//! The metrics that the program adds for its node.

use serde_json::Value;

use crate::{
    common::{Server, eventually, free_address, such_that},
    http_server::ask,
    site::Site,
};

pub(crate) const INSTANCE_METRIC: &str = "skiff_instance_info";
/// The gauges that the program adds to `skiff::METRICS`, with their labels besides `node`.
pub(crate) const GAUGES: [(&str, &str); 3] = [
    (INSTANCE_METRIC, "cluster_instance"),
    ("skiff_quota_used_bytes", ""),
    ("skiff_quota_bytes", ""),
];

#[test]
fn metrics_give_the_instance_and_the_use_of_the_quota() {
    let site = Site::new();
    let metrics = free_address();
    let line =
        format!("serve --dev --id a --quota 1MiB --listen {} --metrics {metrics}", site.address);
    let mut server = Server::spawn(site.command(&line));
    server.wait_for_line("serving /metrics");
    site.ok(&format!("put k {} --timeout 30s", "v".repeat(5000)));
    let reply: Value = serde_json::from_str(&site.ok("status --json --timeout 30s")).unwrap();
    let instance = &reply["status"]["instance"];
    let value = |text: &str, series: &str| {
        text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse::<u64>().ok())
    };
    let text = eventually("the size of the value", || {
        such_that(ask(&metrics, "GET", "/metrics").1, |text| {
            value(text, "skiff_quota_used_bytes{node=\"a\"}").is_some_and(|used| used >= 5000)
        })
    });
    assert_eq!(value(&text, "skiff_quota_bytes{node=\"a\"}"), Some(1 << 20), "{text}");
    let series = format!("{INSTANCE_METRIC}{{node=\"a\",cluster_instance={instance}}}");
    assert_eq!(value(&text, &series), Some(1), "{text}");
}
