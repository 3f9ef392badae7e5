//! Flags and variables.

use super::support::{fails, gives, restart, start, start_dual_stack};

const PEER_TLS: &str = "--peer-cert-file c --peer-key-file k --peer-trusted-ca-file ca";
const CLIENT_TLS: &str = "--listen-client-urls https://0.0.0.0:1 --cert-file c --key-file k";

#[test]
fn the_defaults_are_those_of_etcd() {
    let warnings = gives(
        start(""),
        "id=default data-dir=default.etcd cluster=etcd-cluster listen=127.0.0.1:2380 \
         advertise=localhost:2380 etcd=http://127.0.0.1:2379 etcd-advertise=http://localhost:2379 \
         etcd-peer-scheme=http bootstrap=true admission=invitation heartbeat-ms=100 \
         min-election-timeout-ms=1000 max-election-timeout-ms=2000 !insecure !peers",
    );
    assert!(warnings.is_empty(), "{warnings:?}");
}

#[test]
fn the_syntax_is_that_of_go() {
    for line in [
        "-name a",
        "--name=a --",
        "--name b -name=a",
        "--pre-vote --name a",
        "--pre-vote=F ETCD_NAME=a\r",
        "ETCD_NAME= --name a",
    ] {
        gives(start(line), "id=a data-dir=a.etcd");
    }
    gives(start("--name --help"), "id=--help");
    for (line, error) in [
        ("--pre-vote false", "`false` is not a flag"),
        ("--client-cert-auth=", "--client-cert-auth: expected `true`"),
        ("ETCD_CLIENT_CERT_AUTH=yes", "ETCD_CLIENT_CERT_AUTH: expected `true`"),
        ("ETCD_ROOT_PASSWORD=secret", "would not enable authentication"),
        ("--name", "the value is missing"),
        ("--name2\x1b a", "did you mean --name?"),
        ("grpc-proxy start", "no such proxy"),
        ("ETCD_NAME=a --name a", "ETCD_NAME: --name is also given"),
        ("--initial-cluster=", "is empty"),
        ("--initial-cluster-state=", "is empty"),
        ("--listen-client-urls=,", "is empty"),
        ("--listen-peer-urls localhost:2380", "expected http://HOST:PORT"),
        ("--listen-client-urls unix:///run/etcd", "no Unix sockets"),
    ] {
        fails(start(line), error);
    }
}

#[test]
fn the_peer_port_has_the_restrictions_of_etcd() {
    let with_tls = |flags| {
        start(&format!("--peer-cert-file c --peer-key-file k --peer-trusted-ca-file ca {flags}"))
    };
    gives(with_tls(""), "peer-check-source=true");
    gives(with_tls("--peer-skip-client-san-verification=false"), "peer-check-source=true");
    gives(with_tls("--experimental-peer-skip-client-san-verification"), "!peer-check-source");
    gives(with_tls("--peer-cert-allowed-cn a,b"), "peer-cert-allowed-cn=a,b");
    gives(with_tls("--peer-cert-allowed-hostname a"), "peer-cert-allowed-hostname=a");
    gives(start("--peer-skip-client-san-verification"), "!peer-check-source");
}

#[test]
fn units_are_those_of_etcd() {
    for (line, expected) in [
        ("--quota-backend-bytes 0x10_00 --max-txn-ops 010", "etcd-quota=4096B etcd-max-txn-ops=8"),
        ("--quota-backend-bytes 0 --auth-token-ttl 0", "!etcd-quota !etcd-token-ttl"),
        ("--auto-compaction-retention 010", "etcd-keep-history=10h"),
        ("--auto-compaction-retention .5h1m", "etcd-keep-history=31m"),
        ("--auto-compaction-retention 0s", "!etcd-keep-history"),
        ("--auto-compaction-mode revision", "!etcd-keep-revisions"),
        ("--auto-compaction-mode revision --auto-compaction-retention 9", "etcd-keep-revisions=9"),
        ("--watch-progress-notify-interval 5s", "etcd-progress-interval=5s"),
        ("--auth-token-ttl 60", "etcd-token-ttl=60s"),
        ("--auth-token jwt,priv-key=k,ttl=10m", "etcd-token-lifetime=10m etcd-token-ttl=10m"),
        ("--auth-token simple", "!etcd-token-lifetime etcd-snapshot-format=etcd"),
        (
            "--auto-compaction-mode revision --auto-compaction-retention 9",
            "etcd-compaction-interval=5m",
        ),
        ("--listen-metrics-urls http://a:1,http://localhost:1", "metrics=a:1,127.0.0.1:1"),
        ("--log-level fatal --log-format console", "log=error log-format=text"),
    ] {
        gives(start(line), expected);
    }
    for line in [
        "--quota-backend-bytes 2GB",
        "--quota-backend-bytes -1",
        "--election-timeout 100",
        "--election-timeout 18446744073709551615",
        "--auto-compaction-retention 1d",
        "--auto-compaction-retention 99999999999999999999999h",
        "--auto-compaction-retention 1h --auto-compaction-mode revision",
        "--watch-progress-notify-interval 5",
    ] {
        fails(start(line), line.split(' ').next().unwrap());
    }
}

#[test]
fn ignored_settings_share_one_warning_without_their_values() {
    let line = "--snapshot-count 5 ETCD_ENABLE_V2=true --discovery-password secret ETCD_X=secret";
    let warnings = gives(start(line), "!snapshot-after");
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings[0].ends_with("unknown variables: ETCD_X"));
    assert!(warnings[1].ends_with(": --snapshot-count, ETCD_ENABLE_V2, --discovery-password"));
}

#[test]
fn a_setting_that_cannot_apply_is_refused_unless_it_is_harmless() {
    for (flag, refused, harmless) in [
        ("host-whitelist", "a", "*"),
        ("enable-grpc-gateway", "0", "true"),
        ("bcrypt-cost", "11", "10"),
        ("auth-token", "jwt,ttl=soon", "simple"),
        ("peer-cert-allowed-cn", "a", ""),
        ("peer-cert-allowed-hostname", "a", ""),
        ("listen-client-http-urls", "http://a:1", ""),
        ("listen-metrics-urls", "https://a:1", ""),
        ("client-cert-auth", "true", "false"),
        ("trusted-ca-file", "ca", ""),
        ("client-crl-file", "crl", ""),
        ("client-cert-allowed-hostname", "a", ""),
        ("auto-tls", "true", "false"),
        ("force-new-cluster", "maybe", "true"),
        ("discovery-srv", "a", ""),
        ("proxy", "on", "off"),
    ] {
        fails(start(&format!("--{flag}={refused}")), &format!("flag --{flag}: "));
        gives(start(&format!("--{flag}={harmless}")), "id=default");
    }
}

#[test]
fn restrictions_of_clients_are_passed_on() {
    let options = "trusted-ca-file=ca client-cert-auth=true client-crl-file=crl \
                   client-cert-allowed-hostname=a,b tls-min-version=TLS1.2 tls-max-version=TLS1.3 \
                   cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
    gives(start(&format!("{CLIENT_TLS} --{}", options.replace(' ', " --"))), options);
    gives(start(&format!("{CLIENT_TLS} --auto-tls")), "client-cert-auth=false !insecure");
    fails(start(&format!("{CLIENT_TLS} --client-cert-auth")), "add `--trusted-ca-file`");
    fails(start("--listen-client-urls https://a:1"), "needs `--cert-file`");
}

#[test]
fn every_request_for_peer_tls_gets_tls_or_an_error() {
    for line in [
        "--listen-peer-urls http://a:1,HTTPS://localhost:2",
        "--initial-advertise-peer-urls https://a:1",
        "--initial-cluster default=http://a:1,b=https://b:1",
        "--peer-cert-file c",
        "--peer-key-file k",
        "--peer-trusted-ca-file ca",
        "--peer-crl-file crl",
        "--peer-client-cert-auth",
        "--peer-auto-tls",
    ] {
        let flag = format!("flag {}: ", line.split(' ').next().unwrap());
        fails(start(line), &flag);
        fails(restart(line, None), &flag);
        gives(start(&format!("{line} {PEER_TLS}")), "peer-trusted-ca-file=ca !insecure");
    }
    gives(start(&format!("{PEER_TLS} --peer-crl-file crl")), "peer-crl-file=crl");
    fails(start(&format!("{PEER_TLS} --tls-max-version TLS1.2")), "--tls-max-version");
}

#[test]
fn a_plaintext_url_weakens_no_other_listener() {
    gives(
        start(&format!("{CLIENT_TLS} --listen-peer-urls http://0.0.0.0:2")),
        "insecure=true etcd=https://0.0.0.0:1",
    );
    gives(
        start(&format!("{PEER_TLS} --listen-client-urls http://0.0.0.0:1,http://[::1]:2")),
        "insecure=true etcd=http://0.0.0.0:1,http://[::1]:2 peer-cert-file=c",
    );
    gives(
        start("--listen-metrics-urls http://0.0.0.0:3"),
        "metrics=0.0.0.0:3 metrics-insecure=true !insecure",
    );
}

#[test]
fn a_node_gets_one_peer_address_that_can_be_dialled() {
    for (line, expected) in [
        ("--listen-peer-urls http://localhost:0", "listen=127.0.0.1:0 !advertise"),
        ("--listen-peer-urls http://0.0.0.0:0", "listen=127.0.0.1:0 !advertise"),
        ("--listen-peer-urls http://0.0.0.0:5", "listen=0.0.0.0:5 advertise=127.0.0.1:5"),
        ("--listen-peer-urls http://localhost:5,http://a:5", "listen=a:5 advertise=a:5"),
        (
            "--listen-peer-urls http://a:4,http://a:5 --initial-cluster default=http://b:5",
            "listen=a:5 advertise=b:5",
        ),
        ("--initial-advertise-peer-urls http://a:1,http://b:1", "advertise=a:1"),
    ] {
        gives(start(line), expected);
    }
    gives(start("--advertise-client-urls http://0.0.0.0:1"), "!etcd-advertise");
}

#[test]
fn the_initial_settings_apply_only_to_a_new_directory() {
    let line = "--name a --initial-cluster a=http://a:1,b=http://b:1,b=http://x:1,c=http://c:1";
    gives(start(line), "peers=b:1,c:1 advertise=a:1 !bootstrap !no-bootstrap");
    let waits = "no-bootstrap=true !bootstrap !peers";
    gives(start(&format!("{line} --initial-cluster-state existing")), waits);
    gives(start("--initial-cluster-state existing"), waits);
    gives(restart(line, None), "no-bootstrap=true !bootstrap peers=b:1,c:1");
    gives(restart("", None), waits);
    gives(restart("--initial-cluster junk", Some("a:1")), "id=old cluster=kept advertise=a:1");
    gives(start("--name a --initial-cluster default=http://localhost:2380"), "bootstrap=true");
    gives(start("--name= --initial-cluster-token a/\u{e9}\n"), "id=default cluster=a/\u{e9}\\n");
    fails(start(&format!("{line} --name d")), "no member has this node's name `d`");
    fails(start(&format!("{line},d=http://a:1")), "two members have");
}

#[test]
fn a_wildcard_covers_both_families_where_one_socket_can() {
    let line = "--listen-peer-urls http://0.0.0.0:2 --listen-metrics-urls http://0.0.0.0:3";
    gives(start_dual_stack(line), "listen=[::]:2 advertise=127.0.0.1:2 metrics=[::]:3");
    let local = line.replace("0.0.0.0", "localhost");
    gives(start_dual_stack(&local), "listen=127.0.0.1:2 metrics=127.0.0.1:3");
}
