//! When a common name is a user, and when the peer port undermines the etcd port.

use std::fs;

use super::{KEY, PUT, Site, call, curl, until, url_of};
use crate::{
    authority::Authority,
    common::{Server, free_address, output_text},
};

const FILES: &str = "--cert-file certs/a/tls.crt --key-file certs/a/tls.key --trusted-ca-file ca";
const OWN_CA: &str = "--tls certs/a";
/// The code of `user name is empty`.
const NO_USER: i64 = 3;

impl Site {
    /// Adds a CA like one of etcd's, and its certificate `holder`, with that common name.
    fn with_foreign_ca() -> Self {
        let site = Self::with_certificates();
        let ca = Authority::new(None, "etcd-ca", -60..3600);
        ca.issue(&site.path("holder"), None, -60..3600);
        fs::write(site.path("ca"), ca.pem).unwrap();
        site
    }

    /// Has the certificate `holder` from the cluster's own CA instead.
    fn with_own_ca() -> Self {
        let site = Self::with_certificates();
        site.ok("cert add certs --role admin holder");
        fs::rename(site.path("certs/holder"), site.path("holder")).unwrap();
        site
    }

    /// Writes the backup `own`, in which authentication is enabled and `holder` has the role root.
    fn back_up_users(&self) {
        let (server, url) = self.serve_etcd("--data-dir source --bootstrap --no-timers");
        for name in ["root", "holder"] {
            let user =
                format!(r#"{{"name":"{name}","password":"p","user":"{name}","role":"root"}}"#);
            call(&url, "auth/user/add", &user);
            call(&url, "auth/user/grant", &user);
        }
        call(&url, "auth/enable", "{}");
        drop(server);
        self.ok("backup own --data-dir source");
    }

    fn restore(&self, file: &str, dir: &str) -> String {
        self.ok(&format!("restore {file} --data-dir {dir} --id a --listen {}", self.address))
    }

    /// Whether the certificate alone may list the users.
    #[track_caller]
    fn holder_is_a_user(&self, url: &str) -> bool {
        const UNAVAILABLE: i64 = 14;
        let list = || self.code(url, Some("holder"), "auth/user/list", "{}");
        match until(|| list().filter(|code| *code != UNAVAILABLE)) {
            0 => true,
            NO_USER => false,
            code => panic!("unexpected code {code}"),
        }
    }
}

#[test]
fn an_imported_store_takes_common_names_only_with_client_cert_auth() {
    let site = Site::with_foreign_ca();
    site.back_up_users();
    site.ok("snapshot export own db");
    let advice = site.restore("db", "imported");
    for (flag, is_user) in [("", false), (" --client-cert-auth", true), ("", false)] {
        let options = format!("--data-dir imported --no-timers {FILES}{flag}");
        let (_server, url) = site.serve_etcd(&options);
        assert_eq!(site.holder_is_a_user(&url), is_user, "{flag}");
    }
    assert!(advice.contains("--client-cert-auth"), "{advice}");

    // A backup passes the rule on, and a snapshot takes it to a new member.
    site.ok("backup later --data-dir imported");
    site.restore("later", "restored");
    let (server, url) = site.serve_etcd(&format!("--data-dir restored {FILES}"));
    assert!(!site.holder_is_a_user(&url));
    drop(server);
    // Only `root` may add a member.
    let (_server, first_url) =
        site.serve_etcd(&format!("--data-dir restored {FILES} --client-cert-auth"));
    assert!(site.holder_is_a_user(&first_url));
    let address = free_address();
    let mut member = Server::spawn(site.command(&format!(
        "serve --data-dir b --id b --listen {address} --no-bootstrap --etcd 127.0.0.1:0 {FILES}"
    )));
    let url = url_of(&mut member);
    let added = format!(r#"{{"peerURLs":["http://{address}"]}}"#);
    assert_eq!(site.code(&first_url, Some("holder"), "cluster/member/add", &added), Some(0));
    assert!(!site.holder_is_a_user(&url));

    // The rule raises no version. Without timers, neither has a keeper of the leases.
    for file in ["own", "later"] {
        let report = site.run(&format!("snapshot inspect {file} --json")).stdout;
        let report: serde_json::Value = serde_json::from_slice(&report).unwrap();
        assert_eq!(report["machine_version"], 1, "{report}");
    }
}

#[test]
fn an_outside_ca_names_users_only_with_client_cert_auth() {
    let site = Site::with_foreign_ca();
    site.back_up_users();
    site.restore("own", "d");
    for (flag, is_user) in [("", false), (" --client-cert-auth", true)] {
        let (_server, url) = site.serve_etcd(&format!("--data-dir d {FILES}{flag}"));
        assert_eq!(site.holder_is_a_user(&url), is_user, "{flag}");
        assert_eq!(site.code(&url, None, "kv/range", KEY), None, "a certificate is still needed");
    }
}

#[test]
fn the_clusters_own_ca_names_users_by_default_except_in_an_imported_store() {
    let site = Site::with_own_ca();
    site.back_up_users();
    site.restore("own", "d");
    for (flag, is_user) in [("", true), (" --client-cert-auth=false", false)] {
        let (_server, url) = site.serve_etcd(&format!("--data-dir d {OWN_CA}{flag}"));
        assert_eq!(site.holder_is_a_user(&url), is_user, "{flag}");
    }

    // A backup passes the rule for an imported store on.
    site.ok("snapshot export own db");
    site.restore("db", "imported");
    site.ok("backup later --data-dir imported");
    site.restore("later", "restored");
    for dir in ["imported", "restored"] {
        let (_server, url) = site.serve_etcd(&format!("--data-dir {dir} {OWN_CA}"));
        assert!(!site.holder_is_a_user(&url), "{dir}");
    }
}

#[test]
fn client_cert_auth_comes_from_a_flag_a_variable_or_the_file() {
    let site = Site::with_foreign_ca();
    let check = "serve --dev --check-config --etcd 127.0.0.1:0";
    fs::write(site.path("off.toml"), "client-cert-auth = false").unwrap();
    for (flag, variable, expected) in
        [("", "", "false"), ("", "on", "true"), (" --client-cert-auth=false", "on", "false")]
    {
        let mut command = site.command(&format!("{check} {FILES} --config off.toml{flag}"));
        let output =
            output_text(&command.env("SKIFF_CLIENT_CERT_AUTH", variable).output().unwrap());
        assert!(output.contains(&format!("client-cert-auth = {expected} ")), "{output}");
    }
    let check = format!("{check} --client-cert-auth");
    site.fails(&check, 2, "add `--trusted-ca-file` or `--tls`");
    site.fails(&format!("{check} {FILES} --etcd-anonymous read"), 2, "remove one of them");
    site.fails(&format!("{check}=maybe {FILES}"), 2, "true, false");
}

#[test]
fn client_cert_auth_refuses_plaintext_during_a_migration_to_tls() {
    let site = Site::with_certificates();
    fs::write(site.path("certs/a/mode"), "dial").unwrap();
    let (mut server, url) = site.serve_etcd("--dev --tls certs/a --client-cert-auth");
    until(|| site.code(&url, Some("certs/write"), "kv/put", PUT).filter(|code| *code == 0));
    assert_eq!(curl(&url.replace("https", "http"), "kv/range", KEY, &[]), None);
    server.wait_for_line("the peer port accepts plaintext connections");
}

#[test]
fn an_open_peer_port_beside_a_restricted_etcd_port_is_a_condition() {
    let site = Site::with_foreign_ca();
    for options in [FILES, "--etcd-anonymous read"] {
        let (mut server, _) = site.serve_etcd(&format!("--dev {options}"));
        server.wait_for_line("the peer port accepts plaintext connections");
        site.fails("doctor", 1, "the peer port accepts plaintext connections");
        site.fails("doctor", 1, "[etcd-peer-port-open]");
    }
}

#[test]
fn a_plaintext_peer_port_gives_only_the_status_while_the_etcd_port_is_restricted() {
    let site = Site::with_foreign_ca();
    let assert_closed = || {
        until(|| site.run("status").status.success().then_some(()));
        let add = format!("member add {}", free_address());
        for line in
            ["backup stolen", "backup stolen --local", "snapshot take", "member remove a", &add]
        {
            let output = site.run(line);
            let text = output_text(&output);
            assert!(
                !output.status.success() && text.contains("permission denied"),
                "{line}: {text}"
            );
        }
        assert!(!site.path("stolen").exists());
    };
    for options in [FILES, "--etcd-anonymous read"] {
        let _server = site.serve_etcd(&format!("--dev --id a {options}"));
        assert_closed();
    }

    let options = "--data-dir d --id a --bootstrap --admission open";
    let (server, url) = site.serve_etcd(options);
    let root = r#"{"name":"root","password":"p","user":"root","role":"root"}"#;
    for method in ["auth/user/add", "auth/user/grant"] {
        call(&url, method, root);
    }
    site.ok("backup early");
    call(&url, "auth/enable", "{}");
    assert_closed();
    drop(server);

    let (_server, url) = site.serve_etcd(options);
    assert_closed();
    let line = format!(
        "serve --data-dir e --listen {} --peers {} --etcd 127.0.0.1:0",
        free_address(),
        site.address
    );
    Server::spawn(site.command(&line)).wait_for_line("by invitation only");

    let token = call(&url, "auth/authenticate", root)["token"].clone();
    curl(&url, "auth/disable", "{}", &[format!("-HAuthorization: {}", token.as_str().unwrap())]);
    site.ok("backup late");
}
