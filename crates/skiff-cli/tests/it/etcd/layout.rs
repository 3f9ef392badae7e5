//! Under `skiff etcd`, the whole store is below `member/`.

use std::{fs, path::Path};

use super::{
    KEY, call,
    command_line::{ANY_PORTS, read, spawn, write},
    import::{assert_unchanged, copy},
    url_of,
};
use crate::site::Site;

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name());
    let mut names: Vec<String> = entries.map(|name| name.into_string().unwrap()).collect();
    names.sort();
    names
}

#[test]
fn moving_member_away_and_back_moves_the_store() {
    let site = Site::new();
    let member = site.path("default.etcd/member");
    write(&mut spawn(&site, ""));
    assert_eq!(names(&site.path("default.etcd")), ["member"]);
    assert_eq!(names(&member), ["skiff", "snap"]);
    fs::rename(&member, site.path("saved")).unwrap();

    let mut server = spawn(&site, "");
    assert!(call(&url_of(&mut server), "kv/range", KEY).get("kvs").is_none());
    drop(server);

    fs::remove_dir_all(&member).unwrap();
    fs::rename(site.path("saved"), &member).unwrap();
    read(&mut spawn(&site, ""));
}

#[test]
fn a_node_that_has_only_waited_leaves_the_directory_to_etcd() {
    let site = Site::new();
    spawn(&site, "--initial-cluster-state existing").wait_for_line("waiting: ");
    assert_eq!(names(&site.path("default.etcd/member")), ["skiff"]);
}

#[test]
fn the_other_commands_take_the_data_directory() {
    let site = Site::new();
    write(&mut spawn(&site, ""));
    site.ok("log verify default.etcd");
    site.ok("snapshot inspect default.etcd");
    site.ok("backup saved --data-dir default.etcd");
    site.fails("restore saved --id a --data-dir default.etcd", 2, "not empty");
    site.fails("init --data-dir default.etcd --etcd", 1, "belongs to cluster `etcd-cluster`");
    let advice = site.ok("recover default.etcd --yes");
    assert!(advice.contains("etcdctl member add") && !advice.contains("skiff serve"), "{advice}");
    let (mut server, _) = site.serve_etcd("--data-dir default.etcd --cluster etcd-cluster");
    read(&mut server);
    assert_eq!(names(&site.path("default.etcd")), ["member"]);
}

/// Writes a directory as release 0.1.3 has left it after an import. Returns the store's files.
fn write_earlier_layout(site: &Site) -> Vec<String> {
    let dir = site.path("default.etcd");
    let (mut server, _) = site.serve_etcd("--data-dir default.etcd --bootstrap");
    write(&mut server);
    drop(server);
    let mut files = names(&dir);
    files.retain(|name| name != "LOCK");
    fs::write(dir.join("member"), "Skiff has").unwrap();
    copy("stopped", &dir.join("member.imported"));
    fs::write(dir.join("notes.txt"), "").unwrap();
    fs::create_dir(dir.join("lost+found")).unwrap();
    files
}

/// The first step of a move, under the name `member` or before it has that name.
fn stage(dir: &Path, name: &str) {
    fs::create_dir_all(dir.join(name).join("moving")).unwrap();
    fs::write(dir.join(name).join("snap"), "").unwrap();
}

#[track_caller]
fn assert_moves(site: &Site) {
    let dir = site.path("default.etcd");
    let mut server = spawn(site, "");
    // etcd's files have the same key, so only the cluster's name shows which store is served.
    server.wait_for_line("of cluster `skiff`");
    read(&mut server);
    assert_eq!(names(&dir), ["lost+found", "member", "notes.txt"]);
    assert_eq!(names(&dir.join("member")), ["imported", "skiff", "snap"]);
    assert_unchanged("stopped", &dir.join("member/imported"));
}

#[test]
fn an_earlier_layout_moves_below_member_after_a_crash_at_any_step() {
    let site = Site::new();
    let count = write_earlier_layout(&site).len();
    let before = names(&site.path("default.etcd"));
    site.ok("etcd --check-config");
    assert_eq!(names(&site.path("default.etcd")), before);
    assert_moves(&site);

    for has_marker in [true, false] {
        let site = Site::new();
        let dir = site.path("default.etcd");
        write_earlier_layout(&site);
        stage(&dir, "member.new");
        if !has_marker {
            fs::remove_file(dir.join("member")).unwrap();
        }
        assert_moves(&site);
    }
    for moved in 0..=count {
        let site = Site::new();
        let dir = site.path("default.etcd");
        let files = write_earlier_layout(&site);
        fs::rename(dir.join("member"), dir.join("member.new")).unwrap();
        stage(&dir, "member");
        for name in files.iter().take(moved) {
            fs::rename(dir.join(name), dir.join("member/moving").join(name)).unwrap();
        }
        for command in ["serve --etcd 127.0.0.1:0 --data-dir", "backup short --data-dir", "recover"]
        {
            site.fails(&format!("{command} default.etcd"), 2, "start `skiff etcd`");
        }
        assert_moves(&site);
    }
}

#[test]
fn a_store_that_is_in_use_or_of_another_kind_stays_in_place() {
    let site = Site::new();
    let (mut server, _) = site.serve_etcd("--data-dir default.etcd --bootstrap");
    write(&mut server);
    site.fails(&format!("etcd {ANY_PORTS}"), 1, "in use");
    assert!(!site.path("default.etcd/member").exists());

    site.ok("init --data-dir kv");
    site.fails(&format!("etcd {ANY_PORTS} --data-dir kv"), 1, "key-value");
    assert!(!site.path("kv/member").exists());
}

#[test]
fn a_store_on_each_level_is_refused() {
    let site = Site::new();
    write(&mut spawn(&site, ""));
    site.ok("init --data-dir other --etcd");
    fs::rename(site.path("default.etcd/member"), site.path("other/member")).unwrap();
    site.fails(&format!("etcd {ANY_PORTS} --data-dir other"), 1, "holds two stores");
}
