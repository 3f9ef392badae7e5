//! `skiff etcd` in a data directory of etcd.
//!
//! etcd 3.5.30 wrote the files in `directories`, as a sole member with one put of the key `k`. It was
//! then stopped with SIGTERM, or killed, or removed after a second member had joined. The logs lack the zeros at their ends.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use super::{
    KEY, call,
    command_line::{ANY_PORTS, read, spawn, write},
    url_of,
};
use crate::{
    common::{Server, eventually, finish, free_address, output_text, such_that},
    site::Site,
};

const DATABASE: &str = "snap/db";
const LOG: &str = "wal/0000000000000000-0000000000000000.wal";

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/etcd/directories").join(name)
}

pub(super) fn copy(name: &str, to: &Path) {
    for file in [DATABASE, LOG] {
        fs::create_dir_all(to.join(file).parent().unwrap()).unwrap();
        fs::copy(fixture(name).join(file), to.join(file)).unwrap();
    }
}

#[track_caller]
pub(super) fn assert_unchanged(name: &str, copy: &Path) {
    for file in [DATABASE, LOG] {
        assert!(fs::read(fixture(name).join(file)).unwrap() == fs::read(copy.join(file)).unwrap());
    }
}

#[track_caller]
fn assert_refused(site: &Site, text: &str) {
    assert_refused_with(site, "", 1, text);
}

#[track_caller]
fn assert_refused_with(site: &Site, flags: &str, code: i32, text: &str) {
    let dirs = ["default.etcd", "default.etcd/member"].map(|dir| site.path(dir));
    let entries = || dirs.clone().map(|dir| fs::read_dir(dir).unwrap().count());
    let before = entries();
    site.fails(format!("etcd {ANY_PORTS} {flags}").trim_end(), code, text);
    assert_eq!(entries(), before);
}

#[test]
fn a_stopped_etcd_is_imported_once_and_cannot_start_again() {
    let site = Site::new();
    let dir = site.path("default.etcd");
    copy("stopped", &dir.join("member"));
    site.ok("etcd --check-config");
    site.fails("serve --data-dir default.etcd --bootstrap", 1, "start `skiff etcd`");
    assert_eq!(fs::read_dir(dir.join("member")).unwrap().count(), 2);

    let mut server = spawn(&site, "");
    read(&mut server);
    write(&mut server);
    server.wait_for_line("the import is complete");
    drop(server);
    assert_unchanged("stopped", &dir.join("member/imported"));
    assert!(fs::read_to_string(dir.join("member/snap")).unwrap().contains("etcdctl snapshot save"));
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);

    let mut server = spawn(&site, "");
    assert_eq!(call(&url_of(&mut server), "kv/range", KEY)["kvs"][0]["version"], "2");
    assert!(!server.lines_so_far().iter().any(|line| line.contains("is not a Skiff file")));
}

/// Moves etcd's database to the place that it has during an import.
fn take_database(member: &Path) {
    copy("stopped", member);
    fs::create_dir_all(member.join("importing")).unwrap();
    fs::rename(member.join("snap"), member.join("importing/snap")).unwrap();
}

#[test]
fn an_import_continues_after_a_crash_at_each_step() {
    let steps: [fn(&Site, &Path); 10] = [
        // The marker is written, under the name that etcd's database is about to get.
        |_, member| {
            copy("stopped", member);
            fs::create_dir(member.join("importing")).unwrap();
            fs::write(member.join("importing/snap"), "Skiff has").unwrap();
        },
        // The database is renamed, on a file system that cannot swap names.
        |_, member| take_database(member),
        |_, member| {
            take_database(member);
            fs::write(member.join("snap"), "").unwrap();
        },
        // The node has created its own files, but is no member yet.
        |site, member| {
            spawn(site, "--initial-cluster-state existing").wait_for_line("waiting: ");
            copy("stopped", member);
        },
        // The node is a member, and has or has not moved etcd's log.
        |site, member| {
            copy("stopped", member);
            spawn(site, "").wait_for_line("the import is complete");
            fs::rename(member.join("imported"), member.join("importing")).unwrap();
        },
        |site, member| {
            copy("stopped", member);
            spawn(site, "").wait_for_line("the import is complete");
            fs::rename(member.join("imported/wal"), member.join("wal")).unwrap();
            fs::rename(member.join("imported"), member.join("importing")).unwrap();
        },
        // The operator has returned to etcd's files, as the marker says.
        |site, member| {
            copy("stopped", member);
            spawn(site, "").wait_for_line("the import is complete");
            fs::remove_file(member.join("snap")).unwrap();
            fs::remove_dir_all(member.join("skiff")).unwrap();
            for name in ["snap", "wal"] {
                fs::rename(member.join("imported").join(name), member.join(name)).unwrap();
            }
        },
        // The first three steps of release 0.1.3.
        |_, member| {
            copy("stopped", member);
            fs::write(member.with_extension("importing"), "Skiff has").unwrap();
        },
        |_, member| copy("stopped", &member.with_extension("importing")),
        |_, member| {
            copy("stopped", &member.with_extension("importing"));
            fs::write(member, "").unwrap();
        },
    ];
    for prepare in steps {
        let site = Site::new();
        let member = site.path("default.etcd/member");
        prepare(&site, &member);
        let mut server = spawn(&site, "");
        read(&mut server);
        server.wait_for_line("the import is complete");
        assert!(member.join("snap").is_file());
        assert_unchanged("stopped", &member.join("imported"));
        assert_eq!(fs::read_dir(site.path("default.etcd")).unwrap().count(), 1);
    }
}

#[test]
fn an_import_beyond_the_quota_is_refused_with_the_quota_that_it_needs() {
    let site = Site::new();
    copy("stopped", &site.path("default.etcd/member"));
    assert_refused_with(&site, "--quota-backend-bytes 100", 1, "--quota-backend-bytes=1048576");
    write(&mut spawn(&site, "--quota-backend-bytes 1048576"));
}

#[test]
fn a_directory_that_may_lack_writes_is_refused_unchanged() {
    let site = Site::new();
    let files = site.path("default.etcd/member");
    copy("killed", &files);
    assert_refused(&site, "may lack acknowledged writes");
    assert_unchanged("killed", &files);

    copy("stopped", &files);
    // Windows would not let the node read a locked file either, but reports that differently.
    if cfg!(unix) {
        let running = File::open(files.join(DATABASE)).unwrap();
        running.lock().unwrap();
        assert_refused(&site, "stop etcd");
        running.unlock().unwrap();
    }
    fs::write(files.join(LOG), "text").unwrap();
    assert_refused(&site, "cannot read etcd's log");
    fs::remove_file(files.join(LOG)).unwrap();
    assert_refused(&site, "it has no files");
    fs::write(files.join(DATABASE), "text").unwrap();
    assert_refused(&site, "no valid meta page");
}

#[test]
fn the_directory_of_a_removed_member_is_refused() {
    let site = Site::new();
    copy("removed", &site.path("default.etcd/member"));
    assert_refused(&site, "was removed from etcd's cluster");
}

#[test]
fn an_import_at_a_members_address_serves_only_if_the_other_members_have_no_quorum() {
    for names in [&["a", "b", "c"][..], &["a", "b"]] {
        let site = Site::new();
        let urls = names.iter().map(|name| format!("{name}=http://{}", free_address()));
        let urls: Vec<_> = urls.collect();
        let flags = |member: &String| {
            let (name, url) = member.split_once('=').unwrap();
            format!("--name {name} --listen-peer-urls {url} --initial-cluster {}", urls.join(","))
        };
        let mut old: Vec<_> = urls.iter().map(|member| spawn(&site, &flags(member))).collect();
        old.iter_mut().for_each(write);
        drop(old.remove(0));

        copy("stopped", &site.path("restored/member"));
        let mut restored = spawn(&site, &format!("{} --data-dir restored", flags(&urls[0])));
        restored.wait_for_line("lists its name or address as a member");
        if old.len() == 1 {
            write(&mut restored);
        } else {
            assert_split(&mut restored);
            write(&mut old[0]);
        }
    }
}

#[track_caller]
fn assert_split(server: &mut Server) {
    let url = url_of(server);
    eventually("a refused call", || {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", "--data", KEY, &format!("{url}/v3/kv/range")]);
        such_that(output_text(&finish(curl)), |text| text.contains("two instances"))
    });
    // A restart would only hide the conflict for a moment, so the liveness probe still passes.
    let mut curl = Command::new("curl");
    curl.args(["--fail", "--noproxy", "*", &format!("{url}/health?serializable=true")]);
    assert!(finish(curl).status.success());
}

#[test]
fn a_directory_with_both_stores_is_refused() {
    let site = Site::new();
    write(&mut spawn(&site, ""));
    let files = site.path("default.etcd/member");
    fs::remove_file(files.join("snap")).unwrap();
    copy("stopped", &files);
    assert_refused(&site, "holds two stores");
    site.fails("serve --data-dir default.etcd --etcd 127.0.0.1:0", 1, "start `skiff etcd`");
}

#[test]
fn the_files_of_an_earlier_import_are_never_replaced() {
    for name in ["member/imported", "member.imported"] {
        let site = Site::new();
        let dir = site.path("default.etcd");
        copy("stopped", &dir.join("member"));
        copy("stopped", &dir.join(name));
        assert_refused(&site, "holds two stores");
    }
}

#[test]
fn restores_of_one_snapshot_on_several_members_find_each_other() {
    let site = Site::new();
    fs::copy(fixture("stopped").join(DATABASE), site.path("db")).unwrap();
    let members = ["a", "b"].map(|name| (name, free_address()));
    let initial =
        members.clone().map(|(name, address)| format!("{name}=http://{address}")).join(",");
    let mut servers = members.map(|(name, address)| {
        let directory = format!("--data-dir {name}.etcd");
        site.ok(&format!(
            "restore db --skip-hash-check {directory} --id r{name} --listen {address}"
        ));
        let urls = format!("--listen-peer-urls http://{address} --initial-cluster {initial}");
        spawn(&site, &format!("--name {name} {urls}"))
    });
    for server in &mut servers {
        server.wait_for_line("they are two clusters with separate data");
        assert_split(server);
    }
}
