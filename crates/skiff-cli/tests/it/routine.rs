//! Routine operations: certificates of another CA, wrong clocks, `sudo`, rejoining and memory
//! limits.

use std::{fs, ops::Range};

use crate::{
    authority::Authority,
    common::{Cluster, Server, eventually, free_address},
    http_server::{ask, values},
    site::Site,
};

const YEAR: i64 = 365 * 86_400;
const NODE: Option<&str> = Some("skiff://skiff/peer/a");

/// Creates the TLS directory `a`, with an intermediate CA.
fn site_with_chain(intermediate: Range<i64>, own: Range<i64>) -> Site {
    let site = Site::new();
    let root = Authority::new(None, "root", -YEAR..9 * YEAR);
    Authority::new(Some(&root), "middle", intermediate).issue(&site.path("a"), NODE, own);
    fs::write(site.path("a/ca.crt"), &root.pem).unwrap();
    site
}

fn serve(site: &Site, options: &str) -> (Server, String) {
    let metrics = free_address();
    let line = format!("serve --listen {} --metrics {metrics} {options}", site.address);
    let mut server = Server::spawn(site.command(&line));
    server.wait_for_line("serving /metrics");
    (server, metrics)
}

#[test]
fn an_expiring_intermediate_is_named_everywhere() {
    let site = site_with_chain(-YEAR..86_400, -60..YEAR);
    let shown = site.ok("cert show a");
    assert!(
        shown.contains("when the CA `CN=middle` expires") && shown.contains("expiring"),
        "{shown}"
    );
    let (_server, metrics) = serve(&site, "--dev --tls a");
    let (_, ready) =
        eventually("readiness", || Some(ask(&metrics, "GET", "/readyz")).filter(|it| it.0 == 200));
    assert!(ready.contains("ca-expiring: the certificate `CN=middle` expires"), "{ready}");
    site.fails("doctor --tls a", 1, "the intermediate CA `CN=middle` expires");
    assert!(site.ok("status --tls a").contains("replace the CA `CN=middle`"));
    let text = ask(&metrics, "GET", "/metrics").1;
    let [start, end] = ["before", "after"].map(|end| {
        values(&text, &format!("skiff_tls_certificate_not_{end}_seconds"))[r#"node="a""#]
    });
    assert!((end - start - 366.0 * 86_400.0).abs() < 60.0, "{text}");
}

#[test]
fn a_node_with_an_expired_certificate_is_live_but_not_ready() {
    // A slow start misses a short validity period.
    let start = |seconds| {
        let site = site_with_chain(-YEAR..YEAR, -60..seconds);
        let metrics = free_address();
        let line = format!("serve --dev --tls a --listen 127.0.0.1:0 --metrics {metrics}");
        let mut server = Server::spawn(site.command(&line));
        let has_started =
            |server: &mut Server| server.lines_so_far().concat().contains("listens on");
        eventually("the start", || has_started(&mut server) || !server.runs());
        server.runs().then_some((server, metrics, site))
    };
    let (_server, metrics, _site) = [3, 9, 27].into_iter().find_map(start).unwrap();
    eventually("the expiry", || {
        let (code, text) = ask(&metrics, "GET", "/readyz");
        code == 503 && text.contains("skiff://skiff/peer/a` expired at")
    });
    assert_eq!(ask(&metrics, "GET", "/livez").0, 200);
}

#[test]
fn a_wrong_clock_gives_an_exit_code_that_the_service_retries() {
    for valid in [3600..YEAR, -YEAR..-60] {
        let site = site_with_chain(-YEAR..YEAR, valid);
        site.fails("serve --dev --tls a --listen 127.0.0.1:0", 1, "the certificate");
        site.fails("serve --dev --tls a --check-config", 2, "the certificate");
    }
}

#[test]
fn cert_show_lists_the_cas_that_a_node_trusts() {
    let site = site_with_chain(-YEAR..YEAR, -60..YEAR);
    let first = fs::read_to_string(site.path("a/ca.crt")).unwrap();
    let second = Authority::new(None, "second", -60..YEAR).pem;
    fs::write(site.path("a/ca.crt"), first.trim_end().to_owned() + &second).unwrap();
    assert!(site.ok("cert show a").contains("second, until"));
}

#[test]
fn check_config_refuses_files_that_cannot_work() {
    let site = Site::new();
    for (text, code, cause) in [
        ("data-dir = 'skiff.toml/d'", 1, "skiff.toml is not a directory"),
        ("data-dir = '$HOME/skiff'", 2, "only a shell expands"),
        ("data-dir = '${STATE}'", 2, "only a shell expands"),
        ("listen = 127.0.0.1:7001", 2, "quotation marks"),
        ("data-dir = /var/lib/skiff", 2, "quotation marks"),
    ] {
        fs::write(site.path("skiff.toml"), format!("bootstrap = true\n{text}\n")).unwrap();
        site.fails("serve --config skiff.toml --check-config", code, cause);
    }
}

#[test]
fn a_node_that_was_removed_while_down_rejoins_at_its_first_start() {
    let mut cluster = Cluster::bootstrapped();
    cluster.kill(2);
    eventually("the removal", || cluster.run(&["member", "remove", "n2"]).status.success());
    cluster.start_with(2, &["--rejoin"]);
    cluster.run_until(&["member", "list"], "n2");
}

/// `kubeadm reset` deletes the directory while the removed member is still stopping.
#[cfg(unix)]
#[test]
fn a_removed_node_exits_with_0_although_its_directory_is_gone() {
    let mut cluster = Cluster::bootstrapped_with(|_| vec!["--stop-when-removed"]);
    cluster.ok(&["transfer", "--to", "n0"]);
    fs::remove_dir_all(cluster.dir(2)).unwrap();
    Cluster::ok_at(cluster.address(0), &["member", "remove", "n2"]);
    assert_eq!(cluster.server(2).ended().code(), Some(0), "{:#?}", cluster.server(2).output());
}

#[cfg(target_os = "linux")]
#[test]
fn a_backup_removes_only_abandoned_files() {
    let site = Site::new();
    site.ok("init --data-dir d");
    let names = ["b.0123abcd.unfinished", "b.4567abcd.unfinished", "b.x.0123abcd.unfinished"];
    names.iter().for_each(|name| fs::write(site.path(name), "content").unwrap());
    let running = fs::File::open(site.path(names[1])).unwrap();
    running.lock().unwrap();
    site.ok("backup b --data-dir d");
    assert_eq!(names.map(|name| site.path(name).exists()), [false, true, true]);
}

#[cfg(unix)]
#[test]
fn root_leaves_its_files_to_the_owner_of_the_directory() {
    use std::os::unix::fs::{MetadataExt, chown};
    let site = Site::new();
    for line in [
        "init --data-dir d",
        "backup b --data-dir d",
        "recover d --yes",
        "restore b --id r --data-dir r",
    ] {
        for dir in ["d", "r"].map(|name| site.path(name)) {
            fs::create_dir_all(&dir).unwrap();
            if chown(&dir, Some(1234), Some(1235)).is_err() {
                return assert!(std::env::var_os("CI").is_none(), "the test needs root");
            }
        }
        site.ok(line);
        for file in ["d", "r"].iter().flat_map(|name| fs::read_dir(site.path(name)).unwrap()) {
            let (file, found) = file.map(|file| (file.path(), file.metadata().unwrap())).unwrap();
            assert_eq!((found.uid(), found.gid()), (1234, 1235), "{line}: {}", file.display());
        }
    }
    chown(site.path("d/IDENTITY"), Some(0), None).unwrap();
    site.ok("recover d --dry-run");
    assert_eq!(fs::metadata(site.path("d/IDENTITY")).unwrap().uid(), 0, "a dry run changed it");
}

#[cfg(target_os = "linux")]
#[test]
fn memory_is_shown_and_its_limit_is_a_finding() {
    use rustix::process::{Pid, Resource, Rlimit, prlimit};
    let site = Site::new();
    let (server, metrics) = serve(&site, "--dev");
    eventually("health", || site.run("doctor").status.success());
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    let data = status.lines().find_map(|line| line.strip_prefix("VmData:")).unwrap();
    let limit = data.trim_end_matches("kB").trim().parse::<u64>().unwrap() * 1024 * 19 / 10;
    let pid = Pid::from_raw(server.pid().cast_signed());
    prlimit(pid, Resource::Data, Rlimit { current: Some(limit), maximum: None }).unwrap();
    eventually("the warning", || ask(&metrics, "GET", "/readyz").1.contains("memory-low"));
    site.fails("doctor", 1, "[memory-low]");
    let text = ask(&metrics, "GET", "/metrics").1;
    assert!(text.contains(&format!("process_max_memory_bytes {limit}")), "{text}");
    assert!(text.contains("\nprocess_resident_memory_bytes ") && text.contains("version="));
}

#[test]
fn the_version_and_its_metric_name_the_commit_and_the_formats() {
    let site = Site::new();
    let version = env!("CARGO_PKG_VERSION");
    let commit = skiff_console::COMMIT;
    assert_ne!(version, "0.1.0", "two releases with different disk formats had this version");
    let formats = "disk format 2, snapshot format 1, wire format 1, feature level 8";
    let printed = site.run("--version").stdout;
    assert_eq!(printed, format!("skiff {version} (commit {commit}, {formats})\n").as_bytes());
    let (_server, metrics) = serve(&site, "--dev");
    let formats = r#"disk_format="2",snapshot_format="1",wire_format="1",feature_level="8""#;
    let line =
        format!(r#"process_build_info{{version="{version}",commit="{commit}",{formats}}} 1"#);
    eventually("the metric", || ask(&metrics, "GET", "/metrics").1.contains(&line));
}

#[test]
fn the_quota_refuses_writes_and_allows_deletes() {
    let site = Site::new();
    site.fails("serve --dev --quota 1MiB --etcd 127.0.0.1:0", 2, "use --etcd-quota");
    site.fails("serve --bootstrap --data-dir d --quota 1MiB --engine redb", 2, "remove --quota");
    let start = || serve(&site, "--bootstrap --data-dir d --quota 10000B");
    let (mut server, metrics) = start();
    let put = |key: u8| format!("put {key} {} --timeout 20s", "v".repeat(2_840));
    (0..3).for_each(|key| drop(site.ok(&put(key))));
    site.fails("doctor", 1, "[quota-low]");
    site.ok(&put(3));
    site.fails("doctor", 1, "[quota-reached]");
    eventually("the condition", || ask(&metrics, "GET", "/readyz").1.contains("quota-reached"));
    site.fails(&put(4), 1, "the quota of 10000 bytes is reached: 12004 are used");
    site.ok("snapshot take");
    server.kill();
    let _server = start();
    site.fails(&put(4), 1, "12004 are used");
    site.ok("delete 0");
    site.ok(&put(4));
}
