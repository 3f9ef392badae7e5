//! Unattended backups, and the commands that take a node's options from its configuration file.

use std::fs;

use serde_json::{Value, json};

use crate::{
    common::{Server, eventually, free_address, output_text},
    http_server::ask,
    site::Site,
};

pub(crate) const BACKUP_METRIC: &str = "skiff_backup_timestamp_seconds";

fn names(site: &Site) -> Vec<String> {
    let files = fs::read_dir(site.path("b")).unwrap();
    let mut names: Vec<_> =
        files.map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

fn dated(year: u32) -> String {
    format!("skiff-{year}-01-02T03.04.05Z-0123abcd.backup")
}

fn site_with_backups(years: &[u32]) -> Site {
    let site = Site::new();
    fs::create_dir(site.path("b")).unwrap();
    site.ok("init --data-dir d");
    for year in years {
        site.ok(&format!("backup b/{} --data-dir d", dated(*year)));
    }
    site
}

#[test]
fn retention_deletes_only_the_instances_oldest_backups_and_only_after_a_success() {
    let site = site_with_backups(&[2003, 2004, 2005]);
    site.ok("init --data-dir other");
    site.ok(&format!("backup b/{} --data-dir other", dated(2001)));
    site.ok("backup b/manual.backup --data-dir d");
    fs::write(site.path("b").join(dated(2002)), "not a backup").unwrap();
    let whole = fs::read(site.path("b/manual.backup")).unwrap();
    fs::write(site.path("b").join(dated(2006)), &whole[..whole.len() - 1]).unwrap();
    let before = names(&site);
    site.fails("backup b --keep 1 --timeout 100ms", 1, "was not written");
    site.fails("backup absent --keep 1", 2, "existing directory");
    site.fails("backup b --keep 0", 2, "--keep");
    site.fails("backup b", 1, "add --keep");
    assert_eq!(names(&site), before);

    let output = site.run("backup b --keep 2 --data-dir d --json");
    assert!(
        output_text(&output).contains("not counted: it is truncated"),
        "{}",
        output_text(&output)
    );
    let done: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(done["deleted"], json!([2004, 2003].map(|year| format!("b/{}", dated(year)))));
    let new = done["path"].as_str().unwrap();
    let kept = [2001, 2002, 2005, 2006].map(dated);
    assert_eq!(names(&site), [&["manual.backup".into()][..], &kept, &[new[2..].into()]].concat());
    site.ok(&format!("restore {new} --data-dir r --id r"));
}

#[test]
fn backups_with_a_future_date_are_neither_counted_nor_deleted() {
    let site = site_with_backups(&[2003, 9001]);
    site.ok("backup b --keep 2 --data-dir d");
    assert_eq!(names(&site).len(), 3);
}

#[test]
fn two_clusters_can_share_a_directory_at_the_same_time() {
    let site = site_with_backups(&[2003]);
    site.ok("init --data-dir other");
    std::thread::scope(|scope| {
        for line in ["d", "other"].map(|dir| format!("backup b --keep 1 --data-dir {dir}")) {
            let site = &site;
            scope.spawn(move || (0..4).for_each(|_| drop(site.ok(&line))));
        }
    });
    assert_eq!(names(&site).len(), 2, "{:?}", names(&site));
}

#[test]
fn inspect_shows_the_date_and_its_source() {
    let site = site_with_backups(&[2003]);
    let shown = site.ok(&format!("snapshot inspect b/{}", dated(2003)));
    assert!(shown.contains("2003-01-02T03:04:05Z (") && shown.contains("file's name"), "{shown}");
    fs::rename(site.path("b").join(dated(2003)), site.path("plain")).unwrap();
    let file = fs::File::options().write(true).open(site.path("plain")).unwrap();
    file.set_modified(std::time::UNIX_EPOCH).unwrap();
    assert!(site.ok("snapshot inspect plain --json").contains(r#""date":"1970-01-01T00:00:00Z""#));
}

#[test]
fn the_metric_has_the_date_of_the_newest_valid_backup() {
    let site = site_with_backups(&[2003, 9001]);
    let metrics = free_address();
    fs::write(site.path("b").join(dated(2004)), "not a backup").unwrap();
    for (dir, date) in [("b", 1_041_476_645), ("absent", 0)] {
        let line = format!(
            "serve --data-dir d --listen 127.0.0.1:0 --metrics {metrics} --backup-dir {dir}"
        );
        let mut server = Server::spawn(site.command(&line));
        server.wait_for_line("serving /metrics");
        let wanted = format!("\n{BACKUP_METRIC} {date}\n");
        eventually(&wanted, || ask(&metrics, "GET", "/metrics").1.contains(&wanted));
        if date == 0 {
            server.wait_for_line("cannot read --backup-dir");
        }
    }
}

#[test]
fn init_recover_and_restore_take_the_nodes_configuration() {
    let site = Site::new();
    site.ok("cert init certs --cluster orders --nodes a");
    let options = format!("data-dir = 'd'\ntls = '../certs/a'\nlisten = '{}'\n", site.address);
    fs::create_dir(site.path("etc")).unwrap();
    fs::write(site.path("etc/skiff.toml"), options + "no-bootstrap = true\n").unwrap();
    let with_config = |line: &str| {
        let mut command = site.command(&format!("{line} --config etc/skiff.toml"));
        let output = command.env("SKIFF_TLS", "certs/admin").output().unwrap();
        assert!(
            output_text(&output).contains("skiff serve --config etc/skiff.toml"),
            "{}",
            output_text(&output)
        );
    };
    let serve = |line: &str| {
        let _server = Server::spawn(site.command("serve --config etc/skiff.toml"));
        site.ok(&format!("{line} --tls certs/admin --timeout 20s"))
    };
    with_config("init");
    serve("put k v");
    with_config("recover --yes");
    serve("backup saved");
    site.fails("restore saved --config etc/skiff.toml", 2, "etc/d");
    fs::remove_dir_all(site.path("etc/d")).unwrap();
    with_config("restore saved");
    assert_eq!(serve("get k"), "v\n");

    site.fails("recover elsewhere --config etc/skiff.toml", 2, "cannot be used with");
    site.fails("init --config absent.toml", 2, "absent.toml");
    let run = |options: &str, line: &str| {
        fs::write(site.path("other.toml"), options).unwrap();
        output_text(&site.run(&format!("{line} --config other.toml")))
    };
    assert!(run("id = 'r'", "init").contains("has no `data-dir`"));
    assert!(run("data-dir = 'e'\netcd = '127.0.0.1:0'", "init").contains("--etcd"));
    let restored = run("data-dir = 'r'\nid = 'r'", "restore saved --id flag");
    assert!(
        restored.contains("`orders`, which is renamed to `skiff`") && restored.contains("`flag`"),
        "{restored}"
    );
}

#[test]
fn restore_says_to_run_it_on_one_node_only() {
    let site = site_with_backups(&[2003]);
    let printed = site.ok(&format!("restore b/{} --data-dir r --id r", dated(2003)));
    assert!(printed.contains("run `skiff restore` on this node only"), "{printed}");
}
