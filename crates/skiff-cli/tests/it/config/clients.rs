//! Client commands that take the address and the certificate from the node's file.

use std::{fs, process::Output};

use serde_json::Value;

use super::{assert_contains, succeeded};
use crate::{
    common::{Server, eventually, finish, free_address, output_text, such_that},
    site::Site,
};

/// A site with the certificates of `orders`, and the file `etc/skiff.toml` with these options.
fn deployed(options: &str) -> Site {
    let site = Site::new();
    site.ok("cert init certs --cluster orders --nodes a,b");
    fs::create_dir(site.path("etc")).unwrap();
    let listen = &site.address;
    fs::write(site.path("etc/skiff.toml"), format!("listen = '{listen}'\n{options}")).unwrap();
    site
}

/// Runs a command in a shell whose variables are for another cluster.
fn run(site: &Site, line: &str) -> Output {
    let mut command = site.command(line);
    command.env("SKIFF_NODES", free_address()).env("SKIFF_TLS", "absent");
    command.env("SKIFF_CLUSTER", "other");
    finish(command)
}

/// Waits for the doctor's finding with this code, and returns its command without `skiff`.
fn remedy(site: &Site, code: &str) -> String {
    eventually(code, || {
        let output = run(site, "doctor --json --config etc/skiff.toml");
        let report: Value = serde_json::from_slice(&output.stdout).expect("a report");
        let found = report["findings"].as_array().unwrap().iter().find(|one| one["code"] == code);
        found.map(|one| one["command"].as_str().unwrap().replacen("skiff ", "", 1))
    })
}

#[test]
fn client_commands_reach_the_node_of_a_file() {
    for options in ["tls = '../certs/a'", "cluster = 'orders'"] {
        let site = deployed(&format!("dev = true\n{options}"));
        let _server = Server::spawn(site.command("serve --config etc/skiff.toml"));
        for line in
            ["put k v", "get k", "list", "status", "member list", "snapshot take", "backup b"]
        {
            succeeded(&run(&site, &format!("{line} --config etc/skiff.toml --timeout 30s")));
        }
        let doctor = || output_text(&run(&site, "doctor --config etc/skiff.toml"));
        eventually("a healthy node", || such_that(doctor(), |text| text.starts_with("healthy")));
    }
}

#[test]
fn a_clients_flags_override_the_file() {
    let site = deployed("dev = true\ntls = '../certs/a'");
    site.ok("cert add certs --role read viewer");
    let _server = Server::spawn(site.command("serve --config etc/skiff.toml"));
    site.ok("put k v --config etc/skiff.toml --timeout 30s");
    site.fails("put k w --config etc/skiff.toml --tls certs/viewer --timeout 30s", 1, "role");
    let other = free_address();
    site.fails(
        &format!("status --config etc/skiff.toml --nodes {other} --timeout 100ms"),
        1,
        &other,
    );
    site.fails("status --config absent.toml", 2, "absent.toml");
}

#[test]
fn the_remedy_for_a_full_store_works_with_the_doctors_file() {
    let site = deployed("dev = true\ntls = '../certs/a'\nquota = '1KiB'");
    let _server = Server::spawn(site.command("serve --config etc/skiff.toml"));
    site.ok(&format!("put k {} --tls certs/admin --timeout 30s", "v".repeat(2000)));
    let delete = remedy(&site, "quota-reached").replace("KEY", "k");
    succeeded(&run(&site, &format!("{delete} --timeout 30s")));
}

#[test]
fn the_remedy_for_a_waiting_node_works_with_the_doctors_file() {
    let site = deployed("data-dir = 'b'\ntls = '../certs/b'\nno-bootstrap = true");
    let member = free_address();
    let first = format!("serve --data-dir a --bootstrap --tls certs/a --listen {member}");
    let _member = Server::spawn(site.command(&first));
    let _waiting = Server::spawn(site.command("serve --config etc/skiff.toml"));
    let add = remedy(&site, "not-formed");
    let add = add.replace("NEW_ADDRESS", &site.address).replace("MEMBER_ADDRESS", &member);
    assert_contains(&succeeded(&run(&site, &format!("{add} --timeout 30s"))), &["is now a voter"]);
}

#[test]
fn the_remedy_for_a_stopped_node_starts_it_with_the_doctors_file() {
    let site = deployed("dev = true\ntls = '../certs/a'");
    let serve = remedy(&site, "no-response");
    assert_eq!(serve, "serve --config etc/skiff.toml");
    let _server = Server::spawn(site.command(&serve));
    site.ok("put k v --config etc/skiff.toml --timeout 30s");
}
