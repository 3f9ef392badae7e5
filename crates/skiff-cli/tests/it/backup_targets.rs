//! Destinations of a backup that need care: data directories, taken names and network shares.

use std::{
    collections::BTreeMap,
    fs,
    time::{Duration, SystemTime},
};

use serde_json::Value;

use crate::{common::Server, site::Site};

/// The files in a directory, with their content.
fn files(site: &Site, dir: &str) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(site.path(dir)).unwrap().map(Result::unwrap) {
        files.insert(entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap());
    }
    files
}

#[test]
fn keep_refuses_a_data_directory() {
    let site = Site::new();
    site.ok("init --data-dir d");
    site.fails("backup d --keep 2 --data-dir d", 2, "d is a data directory");
    let mut server =
        Server::spawn(site.command(&format!("serve --data-dir d --listen {}", site.address)));
    server.wait_for_line("listens on");
    site.fails("backup d --keep 2", 2, "d is a data directory");
}

#[test]
fn force_replaces_no_file_of_a_node() {
    let site = Site::new();
    site.ok("init --data-dir source --etcd");
    site.ok("backup saved --data-dir source");
    site.ok("restore saved --data-dir d --id a");
    fs::write(site.path("d/machine-own.db"), "state").unwrap();
    let before = files(&site, "d");
    for name in before.keys() {
        let refusal = "may be one of the node's own files";
        site.fails(&format!("backup d/{name} --force --data-dir source"), 2, refusal);
        site.fails(&format!("snapshot export saved source/../d/{name} --force"), 2, refusal);
    }
    assert_eq!(files(&site, "d"), before);

    site.ok("backup d/mine.backup --data-dir source");
    site.ok("backup d/mine.backup --force --data-dir source");
}

#[test]
fn keep_replaces_no_backup_of_the_same_second() {
    let site = Site::new();
    fs::create_dir(site.path("b")).unwrap();
    site.ok("init --data-dir d");
    let first: Value = serde_json::from_str(&site.ok("backup first --data-dir d --json")).unwrap();
    let instance = &first["instance"].as_str().unwrap()[..8];
    // Take the names of all seconds in which the backup may start.
    let now = SystemTime::now();
    for second in 0..300 {
        let date = humantime::format_rfc3339_seconds(now + Duration::from_secs(second));
        let date = date.to_string().replace(':', ".");
        fs::write(site.path(&format!("b/skiff-{date}-{instance}.backup")), "earlier").unwrap();
    }
    site.ok("backup b --keep 1000 --data-dir d");
    let after = files(&site, "b");
    assert_eq!(after.values().filter(|content| *content == b"earlier").count(), 300);
    assert_eq!(after.len(), 301);
}

#[cfg(target_os = "linux")]
mod shares {
    use std::process::{Command, Output};

    use super::*;
    use crate::{
        common::{SKIFF, finish, output_text},
        requirements::can_trace,
    };

    /// Runs a command while each sync of the directory `share` fails with `error`.
    fn run(site: &Site, error: &str, line: &str) -> Output {
        let mut strace = Command::new("strace");
        strace.current_dir(&site.dir).args(["-f", "-q", "--seccomp-bpf", "-o", "trace"]);
        strace.arg("-P").arg(site.path("share").canonicalize().unwrap());
        strace.args(["-e", "trace=fsync", "-e", &format!("inject=fsync:error={error}")]);
        strace.arg(SKIFF).args(line.split(' '));
        finish(strace)
    }

    #[test]
    fn a_backup_is_kept_with_a_warning_if_its_directory_cannot_be_synced() {
        if !can_trace() {
            return;
        }
        let site = Site::new();
        fs::create_dir(site.path("share")).unwrap();
        site.ok("init --data-dir d --etcd");
        let _server = Server::start(&["--dev", "--listen", &site.address]);
        site.ok("put k v --timeout 30s");
        let live = format!("--nodes {} --timeout 30s", site.address);
        for line in [
            format!("backup share/live {live}"),
            format!("backup share/live --force {live}"),
            format!("backup share --keep 1 {live}"),
            format!("backup share --keep 1 {live}"),
            "backup share/offline --data-dir d".to_owned(),
            "snapshot export share/offline share/exported".to_owned(),
        ] {
            let output = run(&site, "EINVAL", &line);
            let text = output_text(&output);
            assert!(output.status.success() && text.contains("cannot sync a directory"), "{text}");
        }
        assert_eq!(run(&site, "EINVAL", "backup share/live --data-dir d").status.code(), Some(2));
        // A failure of the disk is still an error.
        assert_eq!(run(&site, "EIO", "backup share/lost --data-dir d").status.code(), Some(1));
        let kept = files(&site, "share");
        assert_eq!(kept.len(), 4, "{:?}", kept.keys());
        for name in kept.keys() {
            site.ok(&format!("snapshot inspect share/{name}"));
        }
    }
}
