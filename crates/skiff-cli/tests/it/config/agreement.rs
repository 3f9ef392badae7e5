//! `--check-config`, and `--config` of the commands that prepare a directory, agree with `serve`.

use std::fs;

use super::{assert_contains, succeeded};
use crate::{common::output_text, site::Site};

/// A site with a directory, a backup and a file for each of the stores `kv` and `etcd`. Each file
/// names the directory `d`.
fn site_with_both_stores() -> Site {
    let site = Site::new();
    site.ok("init --data-dir kv --id a");
    site.ok("init --data-dir etcd --id a --etcd");
    site.ok("backup kv.backup --data-dir kv");
    site.ok("backup etcd.backup --data-dir etcd");
    fs::write(site.path("kv.toml"), "data-dir = 'd'\nid = 'a'").unwrap();
    fs::write(site.path("etcd.toml"), "data-dir = 'd'\nid = 'a'\netcd = '127.0.0.1:0'").unwrap();
    site
}

#[test]
fn restore_refuses_a_backup_of_the_other_store_before_it_writes() {
    let site = site_with_both_stores();
    site.ok("snapshot export etcd.backup etcd.db");
    site.fails("restore kv.backup --config etcd.toml", 1, "etcd.toml sets `etcd`");
    site.fails("restore etcd.backup --config kv.toml", 1, "kv.toml does not set `etcd`");
    site.fails("restore etcd.db --config kv.toml", 1, "kv.toml does not set `etcd`");
    assert!(!site.path("d").exists());
    for (backup, file) in [("kv.backup", "kv"), ("etcd.backup", "etcd"), ("etcd.db", "etcd")] {
        let printed = site.ok(&format!("restore {backup} --config {file}.toml"));
        assert!(!printed.contains("would fail"), "{printed}");
        site.ok(&format!("serve --config {file}.toml --check-config"));
        fs::remove_dir_all(site.path("d")).unwrap();
    }
}

#[test]
fn recover_and_init_warn_of_the_other_store() {
    let site = site_with_both_stores();
    fs::rename(site.path("kv"), site.path("d")).unwrap();
    let warned = site.ok("recover --yes --config etcd.toml");
    assert_contains(&warned, &["would fail", "etcd.toml sets `etcd`"]);
    let printed = site.ok("recover --yes --config kv.toml");
    assert!(!printed.contains("would fail"), "{printed}");
    fs::remove_dir_all(site.path("d")).unwrap();
    let warned = site.ok("init --config kv.toml --etcd");
    assert_contains(&warned, &["would fail", "kv.toml does not set `etcd`"]);
}

#[test]
fn a_file_that_serve_would_refuse_causes_a_warning() {
    let site = site_with_both_stores();
    fs::write(site.path("f"), "data-dir = 'd'\nid = 'a'\nengine = 'redb'\nquota = '1GiB'").unwrap();
    let warning = ["warning: `skiff serve --config f` would fail", "remove --quota"];
    assert_contains(&site.ok("init --config f"), &warning);
    assert_contains(&site.ok("recover --yes --config f"), &warning);
    fs::remove_dir_all(site.path("d")).unwrap();
    assert_contains(&site.ok("restore kv.backup --config f"), &warning);
    fs::rename(site.path("f"), site.path("$f")).unwrap();
    assert_contains(&site.ok("recover --yes --config $f"), &["--config '$f'` would fail"]);
}

#[test]
fn the_check_prints_the_values_that_apply() {
    let site = Site::new();
    site.ok("cert init certs --cluster orders --nodes a");
    site.ok("init --data-dir d --id stored");
    let check = |flags| succeeded(&site.run(&format!("serve --check-config {flags}")));
    assert_contains(
        &check("--dev --tls certs/a"),
        &["cluster = \"orders\" # from the certificate", "id = \"a\" # from the certificate"],
    );
    assert_contains(&check("--dev --tls certs/a --id a"), &["id = \"a\" # flag --id"]);
    assert_contains(
        &check("--data-dir d --insecure"),
        &["id = \"stored\" # from the data directory", "metrics-insecure = true # from `insecure`"],
    );
}

#[test]
fn the_check_refuses_the_directory_of_another_node_like_the_start() {
    let site = Site::new();
    site.ok("cert init certs --cluster orders --nodes a,b");
    site.ok("init --data-dir d --tls certs/a");
    for flags in ["--id a", "--cluster orders --id b", "--tls certs/b"] {
        let line = format!("serve --data-dir d --listen 127.0.0.1:0 {flags}");
        let start = site.run(&line);
        let check = site.run(&format!("{line} --check-config"));
        assert_eq!(check.status.code(), Some(1), "{flags}");
        assert_eq!(check.status, start.status, "{flags}");
        assert_eq!(output_text(&check), output_text(&start));
    }
    site.ok("serve --data-dir d --tls certs/a --check-config");
}
