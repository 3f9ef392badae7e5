//! Certificates, reloads and modes.

use std::fs;

use skiff::Client;
use skiff_kv::Kv;
use tokio::runtime::Runtime;

use super::{
    discovery::status_until,
    findings::{healthy, only},
    run,
};
use crate::{
    common::{Cluster, TIMEOUT, free_address, path},
    http_server,
};

/// Three nodes with TLS. `n0` serves metrics.
struct Secure {
    cluster: Cluster,
    certs: String,
    reader: String,
    http: String,
}

impl Secure {
    fn new() -> Self {
        let mut cluster = Cluster::new();
        let http = free_address();
        let certs = path(&cluster.directory.path().join("certs")).to_owned();
        run(&["cert", "init", &certs, "--nodes", "n0,n1,n2"]);
        run(&["cert", "add", &certs, "--role", "read", "monitor"]);
        for node in 0..3 {
            let options = ["--tls", &format!("{certs}/n{node}"), "--metrics", &http];
            cluster.start_with(node, &options[..if node == 0 { 4 } else { 2 }]);
        }
        let secure = Self { cluster, reader: format!("{certs}/monitor"), certs, http };
        healthy(&secure.flags());
        secure
    }

    fn flags(&self) -> [&str; 4] {
        ["--nodes", &self.cluster.addresses[0], "--tls", &self.reader]
    }

    /// The value of a gauge of `n0`.
    fn gauge(&self, name: &str) -> f64 {
        let (_, text) = http_server::ask(&self.http, "GET", "/metrics");
        let line = text.lines().find(|line| line.starts_with(&format!("skiff_tls_{name}{{")));
        line.unwrap().rsplit(' ').next().unwrap().parse().unwrap()
    }

    fn lifetime(&self, of: &str) -> f64 {
        self.gauge(&format!("{of}_not_after_seconds"))
            - self.gauge(&format!("{of}_not_before_seconds"))
    }

    /// Runs a printed command.
    fn remedy(&self, command: &str) {
        run(&command.replace("CERTS_DIR", &self.certs).split(' ').skip(1).collect::<Vec<_>>());
    }
}

#[test]
fn an_expiring_certificate_is_named_and_the_printed_command_renews_it() {
    let mut secure = Secure::new();
    assert!(secure.lifetime("ca") > secure.lifetime("certificate") * 1.9);
    // Certificates are valid from an hour ago, so ten minutes are less than a fifth.
    run(&["cert", "renew", &secure.certs, "n0", "--valid-for", "10m"]);
    let finding = only(&secure.flags(), "certificate-expiring");
    assert_eq!(finding.node.as_deref(), Some("n0"));
    status_until(&secure.flags(), |text| text.contains("renew the certificate of `n0`"));
    assert!((4190.0..4210.0).contains(&secure.lifetime("certificate")));
    secure.remedy(&finding.command);
    healthy(&secure.flags());

    only(&secure.flags()[..2], "tls-refused");
    secure.cluster.kill(2);
    let finding = only(&secure.flags(), "no-fault-tolerance");
    assert!(finding.command.ends_with(&secure.flags().join(" ")), "{finding:?}");
    let error = format!("`n0` cannot connect to {}: ", secure.cluster.addresses[2]);
    status_until(&secure.flags(), |text| text.contains(&error));
}

#[test]
fn an_expired_certificate_is_named_although_its_node_cannot_be_queried() {
    let secure = Secure::new();
    run(&["cert", "renew", &secure.certs, "n1", "--valid-for", "10s"]);
    let finding = only(&secure.flags(), "certificate-expired");
    assert_eq!((finding.node.as_deref(), &*finding.severity), (Some("n1"), "critical"));
    only(
        &["--nodes", &secure.cluster.addresses[1], "--tls", &secure.reader],
        "certificate-expired",
    );
    secure.remedy(&finding.command);
    healthy(&secure.flags());
}

#[test]
fn a_rejected_reload_and_an_unfinished_migration_are_named() {
    let secure = Secure::new();
    let file = |name: &str| format!("{}/n0/{name}", secure.certs);
    let links = status_until(&[&secure.flags()[..], &["--links"]].concat(), |text| {
        text.contains("skiff://skiff/peer/n2") && text.contains("is trusted by `n0`, `n1`, `n2`")
    });
    assert!(links.contains("IDENTITY") && !links.contains("plaintext"), "{links}");
    assert_eq!(["reload_failed", "required"].map(|name| secure.gauge(name) > 0.0), [false, true]);

    let key = fs::read(file("tls.key")).unwrap();
    fs::write(file("tls.key"), "truncated").unwrap();
    assert_eq!(only(&secure.flags(), "tls-reload-failed").node.as_deref(), Some("n0"));
    status_until(&secure.flags(), |text| text.contains("`n0` rejected its changed TLS files"));
    assert!(secure.gauge("reload_failed") > 0.0);
    fs::write(file("tls.key"), key).unwrap();

    fs::write(file("mode"), "dial\n").unwrap();
    let finding = only(&secure.flags(), "tls-not-required");
    assert_eq!(finding.command, "echo require > TLS_DIR/mode");
    let runtime = Runtime::new().unwrap();
    let address = &secure.cluster.addresses[0];
    let _plaintext = runtime.block_on(async {
        let client = Client::<Kv>::new("skiff", [address]).unwrap().with_timeout(TIMEOUT);
        client.status(address).await.map(|_| client).unwrap()
    });
    status_until(&secure.flags(), |text| {
        text.contains("nothing is protected")
            && text.contains("`n0` has plaintext connections: 1 client from 127.")
    });
    assert_eq!(["reload_failed", "required"].map(|name| secure.gauge(name) > 0.0), [false; 2]);
    fs::write(file("mode"), "require\n").unwrap();
    healthy(&secure.flags());
}

#[test]
fn a_revocation_that_one_node_lacks_is_reported() {
    let secure = Secure::new();
    run(&["cert", "revoke", &secure.certs, "admin"]);
    let list = format!("{}/n1/crl.pem", secure.certs);
    fs::remove_file(&list).unwrap();
    status_until(&secure.flags(), |text| {
        text.lines().filter(|row| row.trim_end().ends_with(" 1")).count() == 2
    });
    only(&secure.flags(), "tls-revocations-differ");
    fs::copy(format!("{}/ca/crl.pem", secure.certs), list).unwrap();
    healthy(&secure.flags());
}
