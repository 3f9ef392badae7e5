//! A plaintext cluster moves to TLS under load, as `docs/tls.md` describes.

use std::{fs, sync::OnceLock};

use skiff::{Tls, transport::TlsStatus};

use crate::{
    clocks::LONG_TIMEOUTS,
    cluster::Cluster,
    common::{eventually, name, output_text, path, skiff, such_that},
};

/// Each node's options from the restart on.
static SECURED: OnceLock<[Vec<&str>; 3]> = OnceLock::new();

#[test]
fn migration_to_tls_fails_no_request() {
    let mut cluster =
        Cluster::bootstrapped_with(3, |node| SECURED.get().map_or(LONG_TIMEOUTS, |all| &all[node]));
    let dir = tempfile::tempdir().unwrap();
    let certs = dir.path().join("certs");
    let init = skiff(&["cert", "init", path(&certs), "--nodes", "n0,n1,n2"]);
    assert!(init.status.success(), "{init:?}");
    let set_mode = |holders: &[&str], mode| {
        holders.iter().for_each(|holder| fs::write(certs.join(holder).join("mode"), mode).unwrap());
    };
    let nodes = ["n0", "n1", "n2"];
    set_mode(&["n0", "n1", "n2", "admin"], "accept");
    cluster.tls = Some(Tls::from_dir(certs.join("admin")).unwrap());
    let clients = cluster.clients_with_long_timeout();

    let options = |node| {
        [LONG_TIMEOUTS, &["--tls", path(&certs.join(name(node))).to_owned().leak()]].concat()
    };
    SECURED.set([0, 1, 2].map(options)).unwrap();
    for node in 0..3 {
        cluster.history.wait_for_more(50);
        cluster.stop(node);
        cluster.start(node);
        cluster.server(node).wait_for_line("follows `");
    }
    let term = |cluster: &Cluster| cluster.status(cluster.leader()).unwrap().term;
    let before = term(&cluster);

    set_mode(&nodes, "dial");
    until(&cluster, |tls| tls.links.iter().all(|link| link.client || link.certificate.is_some()));
    set_mode(&["admin"], "dial");
    until(&cluster, |tls| {
        tls.links.iter().all(|link| link.count == 0 || link.certificate.is_some())
    });
    set_mode(&nodes, "require");
    until(&cluster, |tls| tls.mode == "require");
    let plain = skiff(&["get", "k", "--nodes", cluster.address(0), "--timeout", "20s"]);
    assert!(output_text(&plain).contains("requires TLS"), "{plain:?}");

    cluster.history.wait_for_more(50);
    let failed = cluster.history.failed();
    let after = term(&cluster);
    cluster.verify(clients, "a migration from plaintext to TLS");
    assert_eq!((failed, after), (Vec::new(), before));
}

#[track_caller]
fn until(cluster: &Cluster, is_done: impl Fn(&TlsStatus) -> bool) {
    for node in 0..3 {
        let tls = || cluster.status(node).and_then(|status| status.tls);
        eventually("the TLS status", || such_that(tls(), |tls| tls.as_ref().is_some_and(&is_done)));
    }
}
