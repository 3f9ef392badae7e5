//! Listeners that are given as URLs, and the URLs in the member list.

use std::fs;

use serde_json::json;

use super::{KEY, PUT, Site, call, curl, until, url_of};
use crate::{
    common::{Cluster, Server, eventually, free_address},
    http_server::ask,
};

const FILES: &str = "--cert-file certs/a/tls.crt --key-file certs/a/tls.key";
const DENIED: i64 = 7;

impl Site {
    /// Starts a node with these listeners, and returns the URLs in its start lines.
    fn serve_at<const N: usize>(
        &self,
        listeners: [&str; N],
        options: &str,
    ) -> (Server, [String; N]) {
        let etcd = listeners.join(",");
        let line = format!("serve --dev --listen {} --etcd {etcd} {options}", self.address);
        let mut server = Server::spawn(self.command(line.trim_end()));
        url_of(&mut server);
        let urls = until(|| {
            let lines = server.lines_so_far();
            let found = lines.iter().filter_map(|line| line.split_once("serving etcd clients at "));
            found.map(|(_, url)| url.to_owned()).collect::<Vec<_>>().try_into().ok()
        });
        (server, urls)
    }
}

#[test]
fn each_url_accepts_only_its_own_scheme() {
    let site = Site::with_certificates();
    let (mut server, [https, http, bare]) = site.serve_at(
        ["https://127.0.0.1:0", "HTTP://localhost:0/", "127.0.0.1:0"],
        &format!("{FILES} --trusted-ca-file certs/a/ca.crt --client-cert-auth"),
    );
    let address = http.strip_prefix("http://").unwrap();
    assert!(server.wait_for_line("bypasses TLS").contains(address));
    call(&http, "kv/put", PUT);
    let read = |url: &str, holder| site.code(url, holder, "kv/range", KEY);
    assert_eq!(read(&format!("https://{address}"), Some("certs/read")), None);
    for url in [&https, &bare] {
        assert_eq!(read(url, Some("certs/read")), Some(0));
        assert_eq!(read(url, None), None);
        assert_eq!(read(&url.replace("https", "http"), None), None);
    }
    assert_eq!(call(&http, "cluster/member/list", "")["members"][0]["clientURLs"], json!([https]));

    // Logins still apply to the plaintext listener.
    let root = r#"{"name":"root","password":"p","user":"root","role":"root"}"#;
    for method in ["auth/user/add", "auth/user/grant", "auth/enable"] {
        call(&http, method, root);
    }
    let refused = curl(&http, "kv/range", KEY, &[]).unwrap();
    assert_eq!(refused["message"], "etcdserver: user name is empty");
}

#[test]
fn a_migration_to_tls_changes_only_the_listeners_without_a_scheme() {
    let site = Site::with_certificates();
    fs::write(site.path("certs/a/mode"), "dial").unwrap();
    let (_server, [https, http, bare]) = site.serve_at(
        ["https://127.0.0.1:0", "http://127.0.0.1:0", "127.0.0.1:0"],
        "--tls certs/a --etcd-anonymous read",
    );
    call(&bare, "kv/range", KEY);
    assert_eq!(site.code(&https, None, "kv/range", KEY), Some(0));
    assert_eq!(curl(&https.replace("https", "http"), "kv/range", KEY, &[]), None);
    fs::remove_file(site.path("certs/a/mode")).unwrap();
    eventually("the end of plaintext", || curl(&bare, "kv/range", KEY, &[]).is_none());
    call(&http, "kv/range", KEY);
    assert_eq!(site.code(&http, None, "kv/put", PUT), Some(DENIED));
}

#[test]
fn an_advertised_address_gets_the_scheme_of_the_listener_on_its_port() {
    let site = Site::with_certificates();
    let address = free_address();
    let named = format!("a.example:{}", address.rsplit_once(':').unwrap().1);
    let (_server, [_, http]) = site.serve_at(
        ["https://127.0.0.1:0", &format!("http://{address}")],
        &format!("{FILES} --etcd-advertise {named},b.example:1,http://c.example:1"),
    );
    assert_eq!(
        call(&http, "cluster/member/list", "")["members"][0]["clientURLs"],
        json!([format!("http://{named}"), "https://b.example:1", "http://c.example:1"])
    );
}

#[test]
fn unsafe_or_unusable_urls_are_refused() {
    let site = Site::with_certificates();
    let check = "serve --dev --check-config --etcd";
    site.fails(&format!("{check} https://127.0.0.1:0 --insecure"), 2, "without a certificate");
    for (options, code, text) in [
        ("https://127.0.0.1:0,http://0.0.0.0:0", 6, "--insecure"),
        ("https://127.0.0.1:2379,http://127.0.0.1:2379", 2, "each scheme its own port"),
        ("http://127.0.0.1:7001", 2, "also that of --listen"),
        ("http://127.0.0.1", 2, "the port is missing"),
        ("http://127.0.0.1:0/v3", 2, "no path"),
        ("http://127.0.0.1:0 --client-cert-auth", 2, "would restrict no client"),
        ("http://127.0.0.1:0 --trusted-ca-file certs/a/ca.crt", 2, "would restrict no client"),
        ("http://127.0.0.1:0 --client-cert-allowed-hostname a", 2, "would restrict no client"),
    ] {
        site.fails(&format!("{check} {options} {FILES}"), code, text);
    }
    site.ok(&format!("{check} https://0.0.0.0:0,http://127.0.0.1:0 {FILES}"));
    site.ok(&format!("{check} http://0.0.0.0:0 --insecure"));
    site.ok(&format!("{check} http://0.0.0.0:0 --insecure --tls certs/a"));
    site.fails(
        &format!("{check} https://0.0.0.0:0 --insecure --tls certs/a"),
        2,
        "TLS is required",
    );
}

#[cfg(target_os = "linux")]
#[test]
fn a_wildcard_url_serves_both_ip_families() {
    use std::process::Command;

    use crate::{
        common::{SKIFF, finish},
        requirements::works,
    };

    const ISOLATE: [&str; 2] = ["--map-root-user", "--net"];
    let add_ipv6 = ["ip", "address", "add", "::1", "dev", "lo"];
    if !works(Command::new("unshare").args(ISOLATE).args(add_ipv6)) {
        return;
    }
    // The first URL is repeated, which etcd allows.
    let script = "echo 1 >/proc/sys/net/ipv6/bindv6only && ip link set lo up && \
                  exec \"$0\" serve --dev --insecure \
                  --etcd http://0.0.0.0:1,http://0.0.0.0:1,http://[::]:2,0.0.0.0:3";
    let mut isolated = Command::new("unshare");
    isolated.args(ISOLATE).args(["sh", "-c", script, SKIFF]);
    let mut server = Server::spawn(isolated);
    assert_eq!(url_of(&mut server), "http://0.0.0.0:1");
    let reaches = |host: &str, port: u16| {
        let mut client = Command::new("nsenter");
        client.args(["--target", &server.pid().to_string()]);
        client.args(["--user", "--net", "--preserve-credentials", "curl", "--noproxy", "*"]);
        client.arg(format!("http://{host}:{port}/version"));
        finish(client).status.success()
    };
    assert_eq!([1, 2, 3].map(|port| reaches("127.0.0.1", port)), [true; 3]);
    assert_eq!([1, 2, 3].map(|port| reaches("[::1]", port)), [true, true, false]);
}

#[test]
fn each_node_lists_the_peer_urls_with_its_own_scheme() {
    let mut cluster = Cluster::new();
    cluster.start_with(0, &["--etcd=127.0.0.1:0"]);
    cluster.start_with(1, &["--etcd=127.0.0.1:0", "--etcd-peer-scheme=http"]);
    cluster.start_with(2, &["--etcd=127.0.0.1:0", "--etcd-peer-scheme=https"]);
    let urls: Vec<String> = cluster.servers.iter_mut().flatten().map(url_of).collect();
    for (url, scheme) in urls.iter().zip(["skiff", "http", "https"]) {
        let list = call(url, "cluster/member/list", r#"{"linearizable":true}"#);
        for (node, address) in cluster.addresses.iter().enumerate() {
            assert_eq!(list["members"][node]["peerURLs"], json!([format!("{scheme}://{address}")]));
        }
    }
}

#[test]
fn a_peer_url_keeps_its_host_name() {
    let site = Site::new();
    let named = format!("LocalHost:{}", site.address.rsplit_once(':').unwrap().1);
    let options = format!("--data-dir d --bootstrap --advertise {named} --etcd-peer-scheme http");
    let (_server, url) = site.serve_etcd(&options);
    let list = call(&url, "cluster/member/list", "");
    assert_eq!(list["members"][0]["peerURLs"], json!([format!("http://{named}")]));
}

#[test]
fn kubeadms_probes_need_no_certificate_on_the_metrics_port() {
    for (role, readiness) in [("--bootstrap", 200), ("--no-bootstrap", 503)] {
        let site = Site::with_certificates();
        let metrics = free_address();
        let (_server, _) = site.serve_etcd(&format!(
            "--data-dir d {role} --tls certs/a --client-cert-auth --metrics {metrics}"
        ));
        for (path, status) in [
            ("/livez", 200),
            ("/health?exclude=NOSPACE&serializable=true", 200),
            ("/readyz", readiness),
            ("/health", readiness),
            ("/health?serializable=false", readiness),
        ] {
            eventually(path, || ask(&metrics, "GET", path).0 == status);
        }
    }
}
