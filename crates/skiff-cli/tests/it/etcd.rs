//! `skiff serve --etcd` with the other commands. The tests write and read through curl, or with
//! TLS through [`tls_client`].

mod access;
mod command_line;
mod import;
mod layout;
mod listeners;
mod lost_quorum;
#[cfg(target_os = "linux")]
mod memory;
mod migration;
mod tls;
mod tls_client;
mod tls_policy;

use std::{
    collections::BTreeMap,
    fs,
    io::Write,
    net::TcpStream,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;

use crate::{
    common::{Cluster, Server, eventually, finish, free_address, output_text, path},
    http_server::{ask, values},
    site::Site,
};

/// The key `k`, and a put of the value `v` to it.
const KEY: &str = r#"{"key":"aw=="}"#;
const PUT: &str = r#"{"key":"aw==","value":"dg=="}"#;

/// The response of the gateway; `None` if the connection fails.
fn curl(url: &str, method: &str, body: &str, options: &[String]) -> Option<Value> {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--noproxy", "*", "--data", body])
        .args(options)
        .arg(format!("{url}/v3/{method}"));
    serde_json::from_slice(&finish(curl).stdout).ok()
}

#[track_caller]
fn until<T>(attempt: impl FnMut() -> Option<T>) -> T {
    eventually("the gateway", attempt)
}

/// Repeats a call until it succeeds.
#[track_caller]
fn call(url: &str, method: &str, body: &str) -> Value {
    until(|| curl(url, method, body, &[]).filter(|response| response.get("header").is_some()))
}

fn url_of(server: &mut Server) -> String {
    server.wait_for_line("serving etcd clients at ").rsplit(' ').next().unwrap().to_owned()
}

impl Site {
    fn serve_etcd(&self, options: &str) -> (Server, String) {
        let line = format!("serve --listen {} --etcd 127.0.0.1:0 {options}", self.address);
        let mut server = Server::spawn(self.command(&line));
        let url = url_of(&mut server);
        (server, url)
    }
}

fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let files = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    files.map(|file| (file.clone(), fs::read(file).unwrap())).collect()
}

#[test]
fn a_directory_of_the_other_state_machine_is_refused_unchanged() {
    let site = Site::new();
    site.ok("init --data-dir kv");
    assert!(site.ok("init --data-dir etcd --etcd").contains("--etcd CLIENT_ADDRESS"));
    for (dir, option, remedy) in
        [("kv", " --etcd 127.0.0.1:0", "remove --etcd"), ("etcd", "", "add --etcd")]
    {
        let before = contents(&site.path(dir));
        site.fails(&format!("serve --listen 127.0.0.1:0 --data-dir {dir}{option}"), 1, remedy);
        assert!(contents(&site.path(dir)) == before, "{dir} was changed");
    }
    let (_server, url) = site.serve_etcd("--data-dir etcd");
    assert_eq!(call(&url, "kv/put", PUT)["header"]["revision"], "2");
    for line in ["put k v", "get k"] {
        site.fails(&format!("{line} --timeout 15s --nodes {}", site.address), 1, "etcdctl");
    }
}

#[test]
fn mistakes_in_the_options_are_explained() {
    let site = Site::new();
    for (options, code, text) in [
        ("--dev --etcd unix://127.0.0.1:2379", 2, "must be http or https"),
        ("--dev --listen-client-urls http://127.0.0.1:2379", 2, "`skiff etcd`"),
        ("--dev --listen-client-urls http://127.0.0.1:2379", 2, "'--etcd'"),
        ("--dev --etcd 127.0.0.1:0 --etcd-keep-history 1", 2, "the unit is missing, as in 1h"),
        ("--dev --etcd 127.0.0.1:7001", 2, "its own port"),
        ("--dev --metrics 127.0.0.1:7001", 2, "its own port"),
        ("--dev --etcd 127.0.0.1:2379,127.0.0.1:2379", 2, "listed twice"),
        ("--dev --etcd 127.0.0.1:0,0.0.0.0:0", 6, "--insecure"),
        ("--dev --etcd 127.0.0.1:0 --max-request-bytes 1GiB", 2, "from 1 to 30408704"),
        ("--dev --etcd 127.0.0.1:0 --max-txn-ops 0", 2, "positive number"),
        ("--dev --etcd-quota 1GiB", 2, "--etcd-quota requires --etcd"),
        ("--dev --etcd 127.0.0.1:0 --etcd-quota 100", 2, "the unit is missing"),
        ("--dev --etcd 127.0.0.1:0 --cert-file a --key-file b", 2, "cannot read a"),
        ("--data-dir d --bootstrap --etcd 127.0.0.1:0 --engine redb", 2, "remove --engine redb"),
        ("--data-dir d --etcd 127.0.0.1:0", 2, "skiff init --etcd"),
        ("--dev --etcd 0.0.0.0:0", 6, "--insecure"),
    ] {
        site.fails(&format!("serve --check-config {options}"), code, text);
    }
    assert!(contents(site.dir.path()).is_empty());
}

#[test]
fn limits_and_the_token_lifetime_follow_their_flags() {
    let site = Site::new();
    let (_server, url) =
        site.serve_etcd("--dev --max-txn-ops 1 --max-request-bytes 2000 --etcd-token-ttl 1s");
    let range = format!(r#"{{"request_range":{KEY}}}"#);
    call(&url, "kv/txn", &format!(r#"{{"success":[{range}]}}"#));
    for (method, body, error) in [
        ("kv/txn", format!(r#"{{"success":[{range},{range}]}}"#), "too many operations"),
        ("kv/put", PUT.replace("dg==", &"A".repeat(4000)), "too large"),
    ] {
        let response = curl(&url, method, &body, &[]).unwrap();
        assert!(response.to_string().contains(error), "{response}");
    }

    let root = r#"{"name":"root","password":"p","user":"root","role":"root"}"#;
    for method in ["auth/user/add", "auth/user/grant", "auth/enable"] {
        call(&url, method, root);
    }
    let login = call(&url, "auth/authenticate", root);
    let header = [format!("-HAuthorization: {}", login["token"].as_str().unwrap())];
    until(|| {
        // Each use renews the token.
        std::thread::sleep(std::time::Duration::from_secs(2));
        curl(&url, "kv/range", KEY, &header).filter(|response| response["code"] == 16)
    });
}

#[test]
fn a_cluster_is_inspected_changed_backed_up_and_recovered() {
    let mut cluster = Cluster::new();
    let site = Site::new();
    (0..3).for_each(|node| cluster.start_with(node, &["--etcd", "127.0.0.1:0"]));
    let urls: Vec<String> = cluster.servers.iter_mut().flatten().map(url_of).collect();
    call(&urls[0], "kv/put", PUT);
    let stored: Vec<Value> =
        urls.iter().map(|url| call(url, "kv/range", KEY)["kvs"].clone()).collect();
    assert!(stored[0][0]["value"] == "dg==" && stored.iter().all(|kvs| *kvs == stored[0]));

    cluster.run_until(&["status"], "n2");
    until(|| cluster.run(&["doctor"]).status.success().then_some(()));
    until(|| cluster.run(&["compare"]).status.success().then_some(()));
    until(|| cluster.run(&["backup", path(&site.path("online"))]).status.success().then_some(()));
    until(|| cluster.run(&["member", "demote", "n2"]).status.success().then_some(()));
    let members = call(&urls[0], "cluster/member/list", r#"{"linearizable":true}"#);
    assert_eq!(members["members"][2]["isLearner"], true, "{members}");
    assert_eq!(members["members"][1]["clientURLs"][0], urls[1]);

    (0..3).for_each(|node| cluster.kill(node));
    let survivor = cluster.dir(0);
    site.ok(&format!("backup offline --data-dir {}", path(&survivor)));
    for name in ["online", "offline"] {
        site.ok(&format!("restore {name} --data-dir {name}.d --id r"));
    }
    assert!(
        site.ok(&format!("recover {} --yes", path(&survivor))).contains("--etcd CLIENT_ADDRESS")
    );
    for dir in ["online.d", "offline.d", path(&survivor)] {
        let (_server, url) = site.serve_etcd(&format!("--data-dir {dir}"));
        let found = call(&url, "kv/range", KEY);
        assert_eq!(found["kvs"], stored[0]);
        assert!(found["header"]["revision"].as_str().unwrap().parse::<u64>().unwrap() > 1000);
    }
}

#[test]
fn a_reached_quota_and_an_alarm_show_everywhere() {
    let metrics = free_address();
    let site = Site::new();
    let (mut server, url) =
        site.serve_etcd(&format!("--dev --etcd-quota 300B --metrics {metrics}"));
    call(&url, "kv/put", PUT);
    assert_eq!(curl(&url, "kv/put", PUT, &[]).unwrap()["code"], 8);
    server.wait_for_line("the etcd quota is reached");
    let mut scrape = Command::new("curl");
    scrape.args(["--silent", "--noproxy", "*", &format!("http://{metrics}/metrics")]);
    let text = output_text(&finish(scrape));
    for (name, value) in [("used_bytes", " 194"), ("quota_bytes", " 300"), ("revision", " 2")] {
        let is_sample =
            |line: &str| line.starts_with(&format!("skiff_etcd_{name}{{")) && line.ends_with(value);
        assert!(text.lines().any(is_sample), "{name}: {text}");
    }
    let labels =
        |(labels, value): (&String, &f64)| labels.contains("quota-reached") && *value == 1.0;
    until(|| {
        values(&ask(&metrics, "GET", "/metrics").1, "skiff_condition")
            .iter()
            .find(|one| labels(*one))
            .map(drop)
    });
    site.fails("doctor", 1, "critical [etcd-quota-reached]");
    assert!(site.ok("status").contains("etcdctl compact"));
    assert!(
        matches!(ask(&metrics, "GET", "/readyz"), (200, text) if text.contains("etcd-quota-reached"))
    );
    assert!(
        matches!(ask(&metrics, "GET", "/health"), (503, text) if text.contains("ALARM NOSPACE"))
    );
    assert_eq!(ask(&metrics, "GET", "/health?exclude=NOSPACE&serializable=true").0, 200);
    assert_eq!(ask(&metrics, "GET", "/readyz/linearizable_read").0, 200);

    call(&url, "maintenance/alarm", r#"{"action":"ACTIVATE","alarm":"CORRUPT"}"#);
    until(|| (ask(&metrics, "GET", "/readyz").0 == 503).then_some(()));
    site.fails("doctor", 1, "etcdctl alarm disarm");
}

#[test]
fn a_data_directory_of_etcd_is_refused_unchanged() {
    let site = Site::new();
    fs::create_dir_all(site.path("d/member/wal")).unwrap();
    for line in ["serve --bootstrap --listen 127.0.0.1:0 --etcd 127.0.0.1:0", "init --etcd"] {
        site.fails(&format!("{line} --data-dir d"), 1, "is a data directory of etcd");
        assert_eq!(fs::read_dir(site.path("d")).unwrap().count(), 1);
    }
}

#[cfg(unix)]
#[test]
fn clients_get_most_open_files_on_several_addresses() {
    use std::io::Read;

    let site = Site::new();
    let mut server = serve_with_file_limit(&site, 2048, "--dev --etcd 127.0.0.1:0,127.0.0.1:0");
    let url = url_of(&mut server);
    let second = until(|| {
        let lines =
            server.lines_so_far().into_iter().filter(|line| line.contains("etcd clients at"));
        lines.map(|line| line.rsplit(' ').next().unwrap().to_owned()).find(|other| *other != url)
    });
    let connect = |url: &String| {
        let mut socket = TcpStream::connect(url.strip_prefix("http://").unwrap()).unwrap();
        socket.write_all(b"GET /version HTTP/1.1\r\nhost: h\r\n\r\n").unwrap();
        socket.read_exact(&mut [0]).unwrap();
        socket
    };
    let _open: Vec<_> = [url, second].iter().cycle().take(300).map(connect).collect();
}

#[cfg(unix)]
fn serve_with_file_limit(site: &Site, files: usize, options: &str) -> Server {
    let line = format!("ulimit -n {files} && exec \"$0\" serve --listen 127.0.0.1:0 {options}");
    let mut limited = Command::new("sh");
    limited.args(["-c", &line, env!("CARGO_BIN_EXE_skiff")]).current_dir(&site.dir);
    Server::spawn(limited)
}

#[cfg(unix)]
#[test]
fn idle_connections_take_neither_the_logs_files_nor_a_clients_place() {
    let site = Site::new();
    let mut server =
        serve_with_file_limit(&site, 256, "--data-dir d --bootstrap --etcd 127.0.0.1:0");
    let url = url_of(&mut server);
    let address = url.strip_prefix("http://").unwrap();
    let _idle: Vec<TcpStream> = (0..300).map(|_| TcpStream::connect(address).unwrap()).collect();
    assert!(
        curl(&url, "kv/put", PUT, &[]).is_some_and(|response| response.get("header").is_some())
    );
    assert!(server.lines_so_far().iter().all(|line| !line.contains("open files")));
}

#[test]
fn the_invalid_authority_of_an_old_go_client_is_logged() {
    let mut server = Server::start(&["--dev", "--listen", "127.0.0.1:0", "--etcd", "127.0.0.1:0"]);
    let mut socket = TcpStream::connect(url_of(&mut server).trim_start_matches("http://")).unwrap();
    // An empty SETTINGS frame, then HEADERS with POST, http, the path `/` and a literal authority.
    let frames =
        b"\0\0\0\x04\0\0\0\0\0\0\0\x15\x01\x05\0\0\0\x01\x83\x86\x84\x01\x10#initially=[a:1]";
    socket.write_all(&[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &frames[..]].concat()).unwrap();
    server.wait_for_line("Go client 3.5.0");
}

#[test]
fn a_lease_does_not_expire_without_timers() {
    let sites = [Site::new(), Site::new()];
    let (_off, off) = sites[0].serve_etcd("--dev --no-timers");
    let (_on, on) = sites[1].serve_etcd("--dev");
    let has_lease = |url: &str| !call(url, "lease/leases", "{}")["leases"][0].is_null();
    call(&off, "lease/grant", r#"{"TTL":"2"}"#);
    call(&on, "lease/grant", r#"{"TTL":"3"}"#);
    eventually("the expiry of the longer lease", || !has_lease(&on));
    assert!(has_lease(&off));
}
