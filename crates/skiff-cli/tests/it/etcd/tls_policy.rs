//! The restrictions on TLS versions, cipher suites and the names of clients.

use std::fs;

use rcgen::SanType;
use rustls::{
    crypto::ring::cipher_suite,
    version::{TLS12, TLS13},
};

use super::{KEY, Site, curl, tls_client::TlsClient};
use crate::{authority::Authority, common::path};

const FILES: &str = "--cert-file certs/a/tls.crt --key-file certs/a/tls.key";

impl Site {
    /// Whether curl gets a response with these options.
    fn curl_connects(&self, url: &str, options: &str) -> bool {
        let ca = self.path("certs/a/ca.crt");
        let words = options.split(' ').chain(["--cacert", path(&ca)]);
        let options: Vec<String> = words.map(str::to_owned).collect();
        curl(url, "kv/range", KEY, &options).is_some()
    }
}

#[test]
fn only_the_chosen_versions_are_accepted() {
    let site = Site::with_certificates();
    for (option, expected) in [
        ("", [true, true]),
        (" --tls-min-version TLS1.3", [false, true]),
        (" --tls-max-version TLS1.2", [true, false]),
    ] {
        let (_server, url) = site.serve_etcd(&format!("--dev {FILES}{option}"));
        let found = [&TLS12, &TLS13].map(|version| {
            TlsClient::new(&site, None).with_version(version).call(&url, "kv/range", KEY).is_some()
        });
        assert_eq!(found, expected, "{option}");
    }
}

#[test]
fn a_list_of_suites_restricts_only_tls_1_2() {
    let site = Site::with_certificates();
    let file = "cipher-suites = [
        'TLS_AES_256_GCM_SHA384',
        'TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA',
        'TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256',
        'TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305',
        'TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384',
        'TLS_RSA_WITH_AES_256_GCM_SHA384',
    ]";
    fs::write(site.path("suites.toml"), file).unwrap();
    let (_server, url) = site.serve_etcd(&format!("--dev {FILES} --config suites.toml"));
    for (suite, is_accepted) in [
        (cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, true),
        (cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, true),
        (cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, false),
        (cipher_suite::TLS13_AES_128_GCM_SHA256, true),
    ] {
        let response = TlsClient::new(&site, None).with_suite(suite).call(&url, "kv/range", KEY);
        assert_eq!(response.is_some(), is_accepted, "{suite:?}");
    }
    // rustls cannot offer a CBC suite. On Linux, curl can, and takes OpenSSL's names.
    if cfg!(target_os = "linux") {
        assert!(site.curl_connects(&url, "--tls-max 1.2 --ciphers ECDHE-ECDSA-AES128-GCM-SHA256"));
        assert!(!site.curl_connects(&url, "--tls-max 1.2 --ciphers ECDHE-ECDSA-AES128-SHA"));
    }
}

#[test]
fn a_client_needs_an_allowed_alternative_name() {
    let site = Site::with_certificates();
    let ca = Authority::new(None, "etcd-ca", -60..3600);
    fs::write(site.path("ca"), &ca.pem).unwrap();
    // `holder` is the common name of every certificate.
    let allowed = "--client-cert-allowed-hostname a.example.com,holder,127.0.0.9,[::1]";
    let (mut server, url) =
        site.serve_etcd(&format!("--dev {FILES} --trusted-ca-file ca {allowed}"));
    for (name, is_accepted) in [
        ("A.example.com", true),
        ("*.example.com", true),
        ("127.0.0.9", true),
        ("::1", true),
        ("b.example.com", false),
        ("x.a.example.com", false),
        ("127.0.0.1", false),
    ] {
        let alternative = match name.parse() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(name.try_into().unwrap()),
        };
        ca.issue_named(&site.path("client"), Some(alternative), -60..3600);
        let code = site.code(&url, Some("client"), "kv/range", KEY);
        assert_eq!(code.is_some(), is_accepted, "{name}");
    }
    server.wait_for_line("none of its alternative names");
    assert_eq!(site.code(&url, None, "kv/range", KEY), None);
}

#[test]
fn allowed_names_apply_during_a_migration_to_tls() {
    let site = Site::with_certificates();
    fs::write(site.path("certs/a/mode"), "dial").unwrap();
    let (_server, url) =
        site.serve_etcd("--dev --tls certs/a --client-cert-allowed-hostname 127.0.0.1");
    assert!(site.code(&url, Some("certs/a"), "kv/range", KEY).is_some());
    assert_eq!(site.code(&url, Some("certs/admin"), "kv/range", KEY), None);
    assert_eq!(curl(&url.replace("https", "http"), "kv/range", KEY, &[]), None);
}

#[test]
fn a_restriction_that_cannot_apply_is_refused() {
    let site = Site::with_certificates();
    let check = format!("serve --dev --check-config --etcd 127.0.0.1:0 {FILES}");
    let rsa = "--cipher-suites TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
    let hosts = "--client-cert-allowed-hostname";
    for (options, text) in [
        ("--tls-min-version TLS1.1", "expected TLS1.2 or TLS1.3"),
        ("--tls-min-version TLS1.3 --tls-max-version TLS1.2", "remove one of them"),
        ("--cipher-suites TLS_RSA_WITH_AES_128_GCM_SHA256", "no supported suite of TLS 1.2"),
        ("--cipher-suites TLS_AES_128_GCM_SHA256", "no supported suite of TLS 1.2"),
        (&format!("{rsa},AES128-SHA"), "unknown name \"AES128-SHA\""),
        (&format!("{rsa} --tls-min-version TLS1.3"), "applies only to TLS 1.2"),
        (&format!("{rsa} --tls-max-version TLS1.2"), "for the server's ECDSA key"),
        (&format!("{hosts} a"), "needs the CAs of the clients"),
        (&format!("{hosts} a --tls certs/a --etcd-anonymous read"), "remove one of them"),
        (&format!("{hosts} *.example.com --tls certs/a"), "invalid name"),
        (&format!("{hosts}= --tls certs/a"), "invalid name"),
    ] {
        site.fails(&format!("{check} {options}"), 2, text);
    }
    for option in [rsa, "--tls-min-version TLS1.3", "--tls-max-version TLS1.2"] {
        let plaintext = format!("serve --dev --check-config --etcd 127.0.0.1:0 {option}");
        site.fails(&plaintext, 2, "no etcd listener has TLS");
    }
    // Clients can still use TLS 1.3.
    site.ok(&format!("{check} {rsa}"));
    for option in
        [rsa, &format!("{hosts} a"), "--tls-min-version TLS1.3", "--tls-max-version TLS1.2"]
    {
        site.fails(&format!("serve --dev --check-config {option}"), 2, "requires --etcd");
    }
}
