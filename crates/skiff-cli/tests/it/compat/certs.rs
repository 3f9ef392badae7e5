//! A certificate directory: a CA, the node `a`, the client `app` and the revoked client `old`.

use std::{env::consts::ARCH, fs, path::Path, process::Command};

use super::{later_releases, run, unpack, write::output};
use crate::common::{SKIFF, Server, free_address, path, said, skiff};

#[test]
fn certificates_serve_and_their_ca_issues_and_revokes() {
    for release in later_releases() {
        let root = unpack(release, "certs");
        let tree = path(root.path());
        assert_admits(root.path(), &["app"], &["old"]);
        run(&["cert", "show", tree]);
        run(&["cert", "add", tree, "--role", "write", "new"]);
        run(&["cert", "revoke", tree, "app"]);
        assert_admits(root.path(), &["new"], &["old", "app"]);
    }
}

#[test]
#[ignore = "run by compat/write-fixtures"]
fn write_fixture() {
    let tree = output("certs");
    fs::create_dir(&tree).unwrap();
    for line in [
        "init . --cluster orders --nodes a --valid-for 100years --ca-valid-for 100years",
        "add . --role write app --valid-for 100years",
        "add . --role write old --valid-for 100years",
        "revoke . old",
    ] {
        let mut cert = Command::new(SKIFF);
        cert.arg("cert").args(line.split(' ')).current_dir(&tree);
        // Backdated, so that the certificates are also valid by a clock that is behind this one.
        cert.env("LD_PRELOAD", format!("/usr/lib/{ARCH}-linux-gnu/faketime/libfaketime.so.1"));
        let output = cert.env("FAKETIME", "@2020-01-01 00:00:00").output().unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{}", said(&output));
    }
}

/// Starts the node `a`, and asserts which clients can write to it.
fn assert_admits(tree: &Path, admitted: &[&str], revoked: &[&str]) {
    let address = free_address();
    let mut node = Server::start(&["--dev", "--listen", &address, "--tls", path(&tree.join("a"))]);
    node.hear("member of a cluster of 1");
    for name in admitted.iter().chain(revoked) {
        let dir = tree.join(name);
        // Without its own list, a revoked client tries to connect, and the node must refuse it.
        let _absent = fs::remove_file(dir.join("crl.pem"));
        let put =
            skiff(&["put", "k", "v", "--nodes", &address, "--tls", path(&dir), "--timeout=20s"]);
        assert_eq!(put.status.success(), admitted.contains(name), "{name}: {}", said(&put));
        assert_eq!(
            said(&put).contains("revoked"),
            revoked.contains(name),
            "{name}: {}",
            said(&put)
        );
    }
}
