//! The HTTP side of the status page. `.ci/page` tests it in a browser.

use std::{
    io::{Read, Write},
    net::TcpStream,
    thread,
    time::{Duration, Instant},
};

use serde_json::Value;

use crate::{
    common::{
        Cluster, Server, TIMEOUT, eventually, free_address, output_text, path, skiff, such_that,
    },
    http_server::{ask, send_raw, values},
};

const REPORT: &str = "/page/report.json";
const NAMES: [&str; 3] = ["<img src=x onerror=alert(1)>", "n1 \"} 5", "节点-ü"];

/// Three nodes with awkward names, and the addresses of their pages. The first node leads.
fn cluster() -> (Cluster, Vec<String>) {
    let mut cluster = Cluster::new();
    let pages: Vec<String> = NAMES.iter().map(|_| free_address()).collect();
    for (node, name) in NAMES.iter().enumerate() {
        let dir = cluster.dir(node);
        let peers = cluster.nodes();
        let args = [
            ["--listen", &cluster.addresses[node]],
            ["--data-dir", path(&dir)],
            ["--peers", &peers],
            ["--id", name],
            ["--metrics", &pages[node]],
            // A busy machine must not cause elections of its own.
            ["--min-election-timeout-ms", "1000"],
            ["--max-election-timeout-ms", "1500"],
        ];
        cluster.servers[node] = Some(Server::start(args.as_flattened()));
    }
    for server in cluster.servers.iter_mut().flatten() {
        server.wait_for_line("member of a cluster of 3");
    }
    run(&cluster, &["transfer", "--to", NAMES[0]]);
    (cluster, pages)
}

fn run(cluster: &Cluster, args: &[&str]) {
    let output = cluster.run(args);
    assert!(output.status.success(), "{}", output_text(&output));
}

/// Polls the report until it satisfies `condition`.
#[track_caller]
fn report_when(page: &str, mut condition: impl FnMut(&Value) -> bool) -> Value {
    eventually("the report", || {
        let (code, body) = ask(page, "GET", REPORT);
        assert_eq!(code, 200, "{body}");
        such_that(serde_json::from_str(&body).unwrap(), &mut condition)
    })
}

fn items<'a>(report: &'a Value, list: &str) -> impl Iterator<Item = &'a Value> {
    report[list].as_array().into_iter().flatten()
}

fn member<'a>(report: &'a Value, name: &str) -> &'a Value {
    items(report, "members").find(|member| member["name"] == name).unwrap_or(&Value::Null)
}

fn has_event(report: &Value, text: &str, name: &str) -> bool {
    items(report, "events").any(|event| {
        event["template"].as_str().unwrap().contains(text)
            && items(event, "names").any(|found| found == name)
    })
}

fn has_measured(report: &Value, field: &str) -> bool {
    items(report, "samples").any(|sample| sample[field].as_f64().is_some_and(|value| value > 0.0))
}

fn has_all_statuses(report: &Value) -> bool {
    NAMES.iter().all(|name| member(report, name)["applied"].is_u64())
}

fn single_node() -> (Server, String) {
    let listen = free_address();
    let page = free_address();
    let mut server = Server::start(&["--dev", "--listen", &listen, "--metrics", &page]);
    server.wait_for_line("leads in term");
    (server, page)
}

#[test]
fn the_page_is_read_only_and_has_a_strict_policy() {
    let (_server, page) = single_node();
    for (path, content_type) in [
        ("/", "text/html"),
        ("/?refresh=1", "text/html"),
        ("/page/main.js", "text/javascript"),
        ("/page/page.css", "text/css"),
        (REPORT, "application/json"),
    ] {
        let response = send_raw(&page, &format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n"));
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("HTTP/1.1 200") && !body.is_empty(), "{path}: {head}");
        for header in [
            &format!("content-type: {content_type}"),
            "content-security-policy: default-src 'none'; script-src 'self';",
            "x-content-type-options: nosniff",
        ] {
            assert!(head.contains(header), "{path} lacks {header}: {head}");
        }
        assert!(!head.contains("unsafe") && !head.contains("access-control"), "{head}");
        assert_eq!(ask(&page, "HEAD", path), (200, String::new()));
        assert_eq!(ask(&page, "POST", path).0, 405);
    }
    for path in ["/page/", "/page/report.d.ts", "/page/../Cargo.toml"] {
        assert_eq!(ask(&page, "GET", path).0, 404, "{path}");
    }
}

#[test]
fn open_tabs_leave_connections_for_the_probes() {
    let (_server, page) = single_node();
    let open_tab = |_| {
        let mut stream = TcpStream::connect(&page).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        write!(stream, "GET {REPORT} HTTP/1.1\r\nhost: x\r\n\r\n").unwrap();
        stream.read_exact(&mut [0; 1]).unwrap();
        stream
    };
    let _tabs: Vec<TcpStream> = (0..100).map(open_tab).collect();
    assert_eq!(ask(&page, "GET", "/livez").0, 200);
}

#[test]
fn status_page_of_a_joining_node_names_the_missing_peer() {
    let cluster = Cluster::new();
    let page = free_address();
    let dir = cluster.dir(0);
    let peers = cluster.nodes();
    let args = ["--listen", &cluster.addresses[0], "--data-dir", path(&dir), "--peers", &peers];
    let mut server = Server::start(&[&args[..], &["--metrics", &page]].concat());
    server.wait_for_line("serving /metrics");
    report_when(&page, |report| {
        report["state"] == "joining"
            && report["reasons"].to_string().contains(&cluster.addresses[1])
            && items(report, "findings").count() > 0
    });
}

#[test]
fn the_report_follows_writes_a_failover_and_the_loss_of_quorum() {
    let (mut cluster, pages) = cluster();
    let leader = &pages[0];
    let follower = &pages[1];
    let healthy = report_when(follower, |report| {
        has_all_statuses(report)
            && items(report, "links").filter(|link| link["state"] == "up").count() == 3
            && member(report, NAMES[2])["lag"] == 0
    });
    assert_eq!((&healthy["node"], &healthy["leader"]), (&NAMES[1].into(), &NAMES[0].into()));
    assert_eq!(member(&healthy, NAMES[0])["version"], env!("CARGO_PKG_VERSION"));

    let measured = report_when(leader, |report| {
        run(&cluster, &["put", "secret-key", "secret-value"]);
        ["commits", "requests", "commit_ms", "commit_p99_ms", "disk_ms"]
            .iter()
            .all(|field| has_measured(report, field))
    });
    assert!(!measured.to_string().contains("secret"), "{measured}");
    run(&cluster, &["snapshot", "take"]);
    report_when(follower, |report| {
        has_measured(report, "commits")
            && has_measured(report, "disk_ms")
            && has_event(report, "stored a snapshot", NAMES[1])
    });

    cluster.kill(0);
    let degraded = report_when(follower, |report| {
        member(report, NAMES[0])["state"] == "unreachable"
            && report["state"] == "serving"
            && report["leader"] != NAMES[0]
            && member(report, NAMES[0])["lag"].as_u64() > Some(0)
            && items(report, "findings").any(|finding| finding["node"] == NAMES[0])
    });
    assert!(has_event(&degraded, "lost its connection", NAMES[0]), "{degraded:#}");
    assert!(has_event(&degraded, "leads in term", degraded["leader"].as_str().unwrap()));

    cluster.kill(2);
    report_when(follower, |report| {
        report["state"] == "no_leader"
            && items(report, "findings").any(|finding| finding["severity"] == "critical")
            && items(report, "samples").last().unwrap()["has_leader"] == false
    });
}

#[test]
fn members_are_queried_only_for_viewers_and_once_for_all_of_them() {
    let (_cluster, pages) = cluster();
    let queries = || -> f64 {
        values(&ask(&pages[1], "GET", "/metrics").1, "skiff_calls_total").values().sum()
    };
    let idle = queries();
    let observed = Instant::now();
    while observed.elapsed() < Duration::from_millis(2500) {
        assert_eq!(queries(), idle, "a member was queried without a viewer");
        thread::park_timeout(Duration::from_millis(250));
    }

    let opened = Instant::now();
    let first = report_when(&pages[0], |_| true);
    assert!(items(&first, "samples").count() > 0, "no history before the first viewer: {first}");
    report_when(&pages[0], has_all_statuses);
    (0..300).for_each(|_| assert_eq!(ask(&pages[0], "GET", REPORT).0, 200));
    let surveys = queries() - idle;
    assert!((1.0..=opened.elapsed().as_secs_f64() + 1.0).contains(&surveys), "{surveys} surveys");
}

#[test]
fn a_node_with_tls_surveys_with_its_own_certificate() {
    let mut cluster = Cluster::new();
    let page = free_address();
    let certs = cluster.directory.path().join("certs");
    let created = skiff(&["cert", "init", path(&certs), "--cluster", "orders", "--nodes", "a,b,c"]);
    assert!(created.status.success(), "{}", output_text(&created));
    for (node, name) in ["a", "b", "c"].into_iter().enumerate() {
        let dir = cluster.dir(node);
        let peers = cluster.nodes();
        let tls = certs.join(name);
        let args = [
            ["--listen", &cluster.addresses[node]],
            ["--data-dir", path(&dir)],
            ["--peers", &peers],
            ["--tls", path(&tls)],
            ["--metrics", if node == 0 { &page } else { "127.0.0.1:0" }],
        ];
        cluster.servers[node] = Some(Server::start(args.as_flattened()));
    }
    cluster.server(0).wait_for_line("serving /metrics");
    let report = report_when(&page, |report| {
        items(report, "members").filter(|member| member["tls"]["mode"] == "require").count() == 3
    });
    let tls = &member(&report, "c")["tls"];
    assert!(tls["not_after"].as_u64() > report["unix_ms"].as_u64().map(|now| now / 1000), "{tls}");
    assert_eq!(tls["expiring"], false);
}

#[test]
fn demo_options_that_do_not_combine_are_rejected() {
    for args in [&["--ui", "--kill", "2"][..], &["--port", "1"], &["--ui", "--kill-after", "0"]] {
        let output = skiff(&[&["demo"], args].concat());
        assert_eq!(output.status.code(), Some(2), "{}", output_text(&output));
    }
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let output =
        skiff(&["demo", "--ui", "--port", &taken.local_addr().unwrap().port().to_string()]);
    assert_eq!(output.status.code(), Some(6), "{}", output_text(&output));
}

#[cfg(unix)]
#[test]
fn the_demo_serves_one_url_through_a_failover_and_cleans_up() {
    use std::{fs, process::Command};

    use rustix::process::{Pid, Signal, kill_process};

    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut command = Command::new(crate::common::SKIFF);
    command.args(["demo", "--ui", "--kill-after", "2s", "--dir", path(dir.path())]);
    let mut demo = Server::spawn(command);
    let line = demo.wait_for_line("http://127.0.0.1:");
    let page = line.split('/').nth(2).unwrap();

    let killed = report_when(page, |report| report["demo"]["step"] == "elected");
    let victim = killed["demo"]["narration"]["names"][1].as_str().unwrap();
    assert_eq!(member(&killed, victim)["state"], "unreachable");
    let report = report_when(page, |report| {
        has_event(report, "caught up", victim) && has_measured(report, "commit_ms")
    });
    assert!(has_measured(&report, "lag") && has_measured(&report, "commits"), "{report:#}");
    assert!(items(&report, "samples").any(|sample| sample["has_leader"] == false), "{report:#}");

    kill_process(Pid::from_raw(demo.pid().try_into().unwrap()).unwrap(), Signal::INT).unwrap();
    assert!(demo.ended().success(), "{:?}", demo.lines_so_far());
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    for member in items(&report, "members") {
        assert!(TcpStream::connect(member["address"].as_str().unwrap()).is_err(), "{member}");
    }
}
