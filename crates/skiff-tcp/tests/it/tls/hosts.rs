//! Certificates that name hosts instead of a Skiff identity.

use std::{
    fs,
    io::{Read, Write},
    net::TcpListener,
    sync::Arc,
};

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rustls::{
    ServerConfig, ServerConnection,
    pki_types::{CertificateRevocationListDer, pem::PemObject},
};
use skiff_tcp::tls::{PEER_DNS_NAME, PeerFiles, PeerRules, Tls, TlsError};
use skiff_test_support::pki::{Ca, Holder};
use skiff_transport::{Body, Hello, Signal, Standing};
use tempfile::TempDir;

use super::{SINGLE, der, envelope, flagged_preamble, party, provider, raw_tls, reports};
use crate::support::{Node, heartbeat};

/// `raw_tls` asks for the second name.
const HOSTS: &[&str] = &["127.0.0.1", PEER_DNS_NAME];

struct Peer {
    node: Node,
    tls: Tls,
    holder: Holder,
    dir: TempDir,
}

/// Starts a node on 127.0.0.1, which takes the first of `hosts` for its own.
fn peer(ca: &Ca, hosts: &[&str]) -> Peer {
    peer_with(ca, hosts, PeerRules::default())
}

fn peer_with(ca: &Ca, hosts: &[&str], rules: PeerRules) -> Peer {
    let dir = tempfile::tempdir().unwrap();
    let holder = ca.issue_for_hosts(hosts, &[ServerAuth, ClientAuth], 3600);
    holder.write(dir.path(), &[ca]);
    fs::write(dir.path().join("crl"), ca.crl(&[])).unwrap();
    let files = PeerFiles {
        ca: dir.path().join("ca.crt"),
        cert: dir.path().join("tls.crt"),
        key: dir.path().join("tls.key"),
        crl: Some(dir.path().join("crl")),
        cluster: "orders".to_owned(),
        advertised: Some(format!("{}:1", hosts[0]).parse().unwrap()),
        rules,
    };
    let tls = Tls::from_peer_files(files).unwrap();
    Peer { node: party(&tls), tls, holder, dir }
}

#[test]
fn a_listener_admits_only_a_certificate_with_both_usages_and_a_host() {
    let ca = Ca::new("CA");
    for (holder, reason) in [
        (Some(ca.issue_for_hosts(HOSTS, &[ClientAuth], 3600)), "both servers and clients"),
        (Some(ca.issue_for_hosts(HOSTS, &[ServerAuth], 3600)), "both servers and clients"),
        (Some(ca.issue_for_hosts(&[], &[], 3600)), "names no host"),
        (Some(ca.issue_for_hosts(&[""], &[ServerAuth, ClientAuth], 3600)), "names no host"),
        (Some(ca.issue_for_hosts(HOSTS, &[], -60)), "have its CA renew it"),
        (Some(Ca::new("other").issue_for_hosts(HOSTS, &[], 3600)), "unknown CA"),
        (Some(ca.issue("read/app")), "is not a peer of cluster `orders`"),
        (Some(ca.issue_with(&["skiff://other/peer/a"], 3600)), "is not a peer of cluster"),
        (None, "no certificate"),
    ] {
        let server = peer(&ca, HOSTS);
        let mut socket = raw_tls(&server.node.address, &ca, holder.as_ref());
        let _refused = socket.write_all(&flagged_preamble(SINGLE));
        assert_eq!(socket.read(&mut [0]).unwrap_or(0), 0, "{reason}");
        reports(&server.node, reason);
    }
    let server = peer(&ca, HOSTS);
    let holder = ca.issue_for_hosts(&["*.etcd.test"], &[], 3600);
    let mut socket = raw_tls(&server.node.address, &ca, Some(&holder));
    socket.write_all(&flagged_preamble(SINGLE)).unwrap();
    socket.read_exact(&mut [0; 20]).unwrap();
}

/// Connects from 127.0.0.1 with a certificate for `hosts`. `refusal` is the reason that the listener
/// must report, or `None` if it must admit the connection.
fn check_rules(rules: &PeerRules, hosts: &[&str], refusal: Option<&str>) {
    let ca = Ca::new("CA");
    let server = peer_with(&ca, HOSTS, rules.clone());
    let holder = ca.issue_for_hosts(hosts, &[ServerAuth, ClientAuth], 3600);
    let mut socket = raw_tls(&server.node.address, &ca, Some(&holder));
    let _may_be_refused = socket.write_all(&flagged_preamble(SINGLE));
    let is_welcome = socket.read_exact(&mut [0; 20]).is_ok();
    assert_eq!(is_welcome, refusal.is_none(), "{hosts:?} with {rules:?}");
    if let Some(reason) = refusal {
        reports(&server.node, reason);
    }
}

#[test]
fn a_listener_can_require_that_the_certificate_names_the_source_address() {
    let rules = PeerRules { checks_source: true, ..PeerRules::default() };
    check_rules(&rules, &["127.0.0.1"], None);
    check_rules(&rules, &["127.0.0.9", "localhost"], None);
    check_rules(&rules, &["127.0.0.9"], Some("does not name the source address 127.0.0.1"));
    check_rules(&rules, &["*.etcd.test"], Some("does not name the source address"));
}

#[test]
fn a_listener_can_require_a_common_name_or_a_host() {
    let common = |name: &str| PeerRules {
        common_names: vec!["other".to_owned(), name.to_owned()],
        ..PeerRules::default()
    };
    // This is the subject that rcgen gives a certificate.
    check_rules(&common("rcgen self signed cert"), HOSTS, None);
    check_rules(&common("rcgen"), HOSTS, Some("has the common name"));

    let host = |name: &str| PeerRules { hostnames: vec![name.to_owned()], ..PeerRules::default() };
    check_rules(&host("a.etcd.test"), &["*.etcd.test"], None);
    check_rules(&host("*.etcd.test"), &["*.etcd.test"], None);
    check_rules(&host("10.0.0.1"), &["10.0.0.1"], None);
    check_rules(&host("*.etcd.test"), &["a.etcd.test"], Some("is not valid for"));
    check_rules(&host("etcd.test"), &["app.test"], Some("is not valid for etcd.test"));
}

#[test]
fn a_dialler_applies_the_allowed_hosts_to_the_listener() {
    let ca = Ca::new("CA");
    let rules = PeerRules { hostnames: vec!["etcd.test".to_owned()], ..PeerRules::default() };
    let a = peer_with(&ca, HOSTS, rules);
    let b = peer(&ca, HOSTS);
    let _connection = a.node.dial(&b.node.address);
    reports(&a.node, "is not valid for etcd.test");
}

#[test]
fn a_dialler_refuses_a_certificate_for_another_host() {
    let ca = Ca::new("CA");
    let a = peer(&ca, HOSTS);
    let b = peer(&ca, &["other.test", PEER_DNS_NAME]);
    let _connection = a.node.dial(&b.node.address);
    reports(&a.node, "does not name the host that was dialled");
    assert_eq!(a.node.recorded(), []);
}

#[test]
fn a_dialler_refuses_a_certificate_that_is_only_for_servers() {
    let ca = Ca::new("CA");
    let (chain, key) = der(&ca.issue_for_hosts(HOSTS, &[ServerAuth], 3600));
    let config =
        ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config =
        Arc::new(config.unwrap().with_no_client_auth().with_single_cert(chain, key).unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let a = peer(&ca, HOSTS);
    let _connection = a.node.dial(&listener.local_addr().unwrap().to_string());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _refused = ServerConnection::new(config.clone()).unwrap().complete_io(&mut stream);
        }
    });
    reports(&a.node, "both servers and clients");
}

#[test]
fn a_node_advertises_only_the_hosts_of_its_certificate() {
    let ca = Ca::new("CA");
    let hello = |address: &str, standing| {
        let hello = Hello { address: address.into(), standing, ..Hello::default() };
        envelope(Body::Hello(Box::new(hello)))
    };
    for wrong in ["127.0.0.1:1", "a.b.etcd.test:1", "etcd.test:1", "b.test", ""] {
        let a = peer(&ca, HOSTS);
        let b = peer(&ca, &["b.test", "*.etcd.test", "::1"]);
        let connection = b.node.dial(&a.node.address);
        b.node.wait_up();
        connection.send(hello("", Standing::Client)).unwrap();
        for address in ["B.test.:1", "b.etcd.test:1", "[::1]:1"] {
            connection.send(hello(address, Standing::Member)).unwrap();
            a.node.wait_received(&hello(address, Standing::Member));
        }
        let refused = hello(wrong, Standing::Fresh);
        connection.send(refused.clone()).unwrap();
        assert!(a.node.wait_down().contains("does not name the host"), "{wrong}");
        assert!(!a.node.recorded().contains(&Signal::Received(refused)));
    }
}

#[test]
fn changed_files_take_effect_only_if_peers_would_accept_them() {
    let ca = Ca::new("CA");
    let a = peer(&ca, HOSTS);
    let b = peer(&ca, HOSTS);
    let connection = b.node.dial(&a.node.address);
    b.node.wait_up();
    let before = b.tls.status().certificate;
    ca.issue_for_hosts(&["other.test"], &[], 3600).write(b.dir.path(), &[&ca]);
    assert!(b.tls.reload().unwrap_err().to_string().contains("does not name the host"));
    ca.issue_for_hosts(HOSTS, &[], -60).write(b.dir.path(), &[&ca]);
    assert!(matches!(b.tls.reload(), Err(TlsError::Invalid { depends_on_clock: true, .. })));
    assert_eq!(b.tls.status().certificate, before);

    ca.issue_for_hosts(HOSTS, &[], 3600).write(b.dir.path(), &[&ca]);
    b.node.wait_counted(|counters| counters.renewed > 0);
    connection.send(heartbeat(1)).unwrap();
    a.node.wait_received(&heartbeat(1));
    assert_eq!(b.node.recorded(), [Signal::Up]);
}

#[test]
fn a_revocation_ends_the_connection_and_outlasts_its_file() {
    let ca = Ca::new("CA");
    let a = peer(&ca, HOSTS);
    let b = peer(&ca, HOSTS);
    let _connection = b.node.dial(&a.node.address);
    a.node.wait_up();
    let list = CertificateRevocationListDer::from_pem_slice(ca.crl(&[&b.holder]).as_bytes());
    fs::write(a.dir.path().join("crl"), list.unwrap()).unwrap();
    assert!(a.node.wait_down().contains("is revoked"));
    reports(&b.node, "it is revoked");
    fs::remove_file(a.dir.path().join("crl")).unwrap();
    assert!(matches!(a.tls.reload(), Err(TlsError::Read { .. })));
    assert_eq!(a.tls.status().revoked, 1);
}
