//! TLS and roles on the etcd port.

use std::fs;

use serde_json::json;

use super::{KEY, PUT, Site, call, curl, tls_client::TlsClient, until};
use crate::authority::Authority;

const DENIED: i64 = 7;

impl Site {
    /// Issues certificates for the node `a` and for the clients `read`, `write` and `admin`.
    pub(super) fn with_certificates() -> Self {
        let site = Self::new();
        site.ok("cert init certs --nodes a");
        site.ok("cert renew certs a --host 127.0.0.1");
        for role in ["read", "write"] {
            site.ok(&format!("cert add certs --role {role} {role}"));
        }
        // This creates the revocation lists.
        site.ok("cert add certs --role read former");
        site.ok("cert revoke certs former");
        site
    }

    /// The gRPC code of a call with the certificate in `holder`; `None` if the connection fails.
    pub(super) fn code(
        &self,
        url: &str,
        holder: Option<&str>,
        method: &str,
        body: &str,
    ) -> Option<i64> {
        let response = if url.starts_with("https://") {
            TlsClient::new(self, holder).call(url, method, body)
        } else {
            curl(url, method, body, &[])
        };
        Some(response?["code"].as_i64().unwrap_or(0))
    }

    /// Revokes the client `write`, and waits until the server refuses it.
    fn revoke_writer(&self, url: &str) {
        fs::create_dir(self.path("kept")).unwrap();
        for file in ["tls.crt", "tls.key"] {
            fs::copy(self.path("certs/write").join(file), self.path("kept").join(file)).unwrap();
        }
        until(|| (self.code(url, Some("kept"), "kv/put", PUT) == Some(0)).then_some(()));
        self.ok("cert revoke certs write");
        until(|| self.code(url, Some("kept"), "kv/put", PUT).is_none().then_some(()));
        assert_eq!(self.code(url, Some("certs/read"), "kv/range", KEY), Some(0));
    }
}

#[test]
fn a_common_name_identifies_a_user_within_the_role_of_its_certificate() {
    let site = Site::with_certificates();
    let (_server, url) = site.serve_etcd("--dev --tls certs/a");
    let code = |holder, method, body: &str| {
        site.code(&url, Some(&format!("certs/{holder}")), method, body).unwrap()
    };
    until(|| (code("write", "kv/put", PUT) == 0).then_some(()));
    for name in ["root", "read"] {
        let user = json!({ "name": name, "user": name, "role": "root", "options": { "no_password": true } });
        for method in ["auth/user/add", "auth/user/grant"] {
            assert_eq!(code("admin", method, &user.to_string()), 0);
        }
    }
    assert_eq!(["write", "admin"].map(|holder| code(holder, "auth/enable", "{}")), [DENIED, 0]);
    assert_eq!(["write", "read"].map(|holder| code(holder, "kv/range", KEY)), [DENIED, 0]);
    assert_eq!(code("read", "kv/put", PUT), DENIED);
    site.fails(&format!("backup b --tls certs/write --nodes {}", site.address), 1, "denied");
}

#[test]
fn each_role_may_make_its_own_calls() {
    let site = Site::with_certificates();
    let (mut server, url) = site.serve_etcd("--dev --tls certs/a");
    let (reading, writing) = (
        format!(r#"{{"success":[{{"request_range":{KEY}}}]}}"#),
        format!(r#"{{"failure":[{{"request_txn":{{"success":[{{"request_put":{PUT}}}]}}}}]}}"#),
    );
    for (least, method, body) in [
        (0, "kv/range", KEY),
        (0, "kv/txn", &reading),
        (0, "maintenance/alarm", "{}"),
        (1, "kv/put", PUT),
        (1, "kv/txn", &writing),
        (1, "lease/grant", "{}"),
        (2, "maintenance/alarm", r#"{"action":"DEACTIVATE"}"#),
        (2, "maintenance/defragment", "{}"),
    ] {
        for (rank, holder) in ["certs/read", "certs/write", "certs/admin"].into_iter().enumerate() {
            let expected = if rank < least { DENIED } else { 0 };
            assert_eq!(
                site.code(&url, Some(holder), method, body),
                Some(expected),
                "{holder} {method}"
            );
        }
    }
    server.wait_for_line("skiff://skiff/admin/");
    for role in ["write", "admin"] {
        site.fails(&format!("put k v --tls certs/{role}"), 1, "commands only from its nodes");
    }

    site.ok("cert init other --nodes a");
    assert_eq!(site.code(&url, Some("other/admin"), "kv/range", KEY), None);
    assert_eq!(site.code(&url, None, "kv/range", KEY), None);
    assert_eq!(site.code(&url.replace("https", "http"), None, "kv/range", KEY), None);
    site.revoke_writer(&url);
}

#[test]
fn revocation_ends_an_open_watch() {
    let site = Site::with_certificates();
    let (_server, url) = site.serve_etcd("--dev --tls certs/a");
    until(|| (site.code(&url, Some("certs/read"), "kv/range", KEY) == Some(0)).then_some(()));
    let create = format!(r#"{{"create_request":{KEY}}}"#);
    let writer = TlsClient::new(&site, Some("certs/write"));
    let mut watch = writer.open(&url, "watch", &create).unwrap();
    watch.wait_for(r#""created":true"#);
    site.ok("cert revoke certs write");
    assert!(watch.read_to_end().is_err());
    assert_eq!(site.code(&url, Some("certs/read"), "kv/range", KEY), Some(0));
}

#[test]
fn etcds_own_flags_work_and_keep_revocation() {
    let files = "--cert-file certs/a/tls.crt --key-file certs/a/tls.key";
    // The credentials in `stale` have an older list of the same CA.
    for trust in ["--tls certs/a", "--tls stale --client-crl-file certs/ca/crl.pem"] {
        let site = Site::with_certificates();
        fs::create_dir(site.path("stale")).unwrap();
        for file in ["ca.crt", "crl.pem", "tls.crt", "tls.key"] {
            fs::copy(site.path("certs/a").join(file), site.path("stale").join(file)).unwrap();
        }
        let options =
            format!("--dev {files} --trusted-ca-file certs/a/ca.crt {trust} --etcd-anonymous read");
        let (_server, url) = site.serve_etcd(&options);
        assert_eq!(site.code(&url, None, "kv/range", KEY), Some(0));
        assert_eq!(site.code(&url, None, "kv/put", PUT), Some(DENIED));
        site.revoke_writer(&url);
    }
    let site = Site::with_certificates();
    let (_server, url) = site.serve_etcd(&format!("--dev {files}"));
    assert_eq!(site.code(&url, None, "kv/put", PUT), Some(0));
    site.fails(
        "serve --dev --check-config --etcd 127.0.0.1:0 --cert-file certs/a/tls.crt --key-file certs/read/tls.key",
        2,
        "belongs to the first certificate",
    );
}

#[test]
fn plaintext_ends_with_the_migration() {
    let site = Site::with_certificates();
    fs::write(site.path("certs/a/mode"), "dial").unwrap();
    let (_server, plain) = site.serve_etcd("--dev --tls certs/a");
    assert_eq!(call(&plain, "cluster/member/list", "")["members"][0]["clientURLs"][0], plain);
    fs::remove_file(site.path("certs/a/mode")).unwrap();
    until(|| curl(&plain, "kv/range", KEY, &[]).is_none().then_some(()));

    let url = plain.replace("http", "https");
    let reader = TlsClient::new(&site, Some("certs/read"));
    let members = || reader.call(&url, "cluster/member/list", "");
    until(|| members().filter(|list| list["members"][0]["clientURLs"][0] == url));
}

#[test]
fn two_cas_with_one_name_keep_their_own_lists() {
    let site = Site::with_certificates();
    let mut authorities = String::new();
    let mut lists = String::new();
    for dir in ["old", "new"] {
        let ca = Authority::new(None, "etcd-ca", -60..3600);
        ca.issue(&site.path(dir), None, -60..3600);
        let revoked = ca.issue(&site.path(&format!("{dir}-revoked")), None, -60..3600);
        authorities = authorities + &ca.pem;
        lists = lists + &ca.list(revoked);
    }
    let expired = Authority::new(None, "expired", -120..-60);
    expired.issue(&site.path("late"), None, -60..3600);
    fs::write(site.path("cas"), authorities + &expired.pem).unwrap();
    fs::write(site.path("lists"), lists).unwrap();
    let files = "--cert-file certs/a/tls.crt --key-file certs/a/tls.key";
    let (_server, url) =
        site.serve_etcd(&format!("--dev {files} --trusted-ca-file cas --client-crl-file lists"));
    for holder in ["old", "new", "old-revoked", "new-revoked", "late"] {
        assert_eq!(site.code(&url, Some(holder), "kv/put", PUT), (holder.len() == 3).then_some(0));
    }
    site.fails("doctor", 1, "[etcd-ca-expiring]");
}
