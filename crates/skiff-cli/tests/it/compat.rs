//! Data written by the releases opens, and the newest one's interface is kept. See
//! `compat/README.md`.

mod absent_member;
mod certs;
mod etcd;
mod etcd_command;
mod etcd_imported;
mod etcd_log;
mod etcd_members;
mod etcd_users;
mod feed;
mod feed_copied;
mod host;
mod host_supervised;
mod interface;
mod ledger;
mod level_6;
mod level_7;
mod node_durable;
mod node_locks;
mod node_parts;
mod plan;
mod scenario;
mod sim_plan;
mod sqlite;
mod sqlite_migrated;
mod stubs;
mod timers;
mod write;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use skiff::{Client, Consistency, Encoded, backup::Restore};
use skiff_kv::{Answer, Kv, Query, Response};
use tempfile::TempDir;

use self::{
    ledger::Ledger,
    scenario::{COMMANDS, IN_BACKUP, IN_SESSIONS, Kind, NAMES, client, in_session},
};
use crate::common::{free_address, path, said, skiff};

#[tokio::test]
async fn directories_of_the_memory_engine_open() {
    for release in releases() {
        directories_open(release, Kind::Memory).await;
    }
}

#[tokio::test]
async fn directories_of_the_redb_engine_open() {
    for release in releases() {
        directories_open(release, Kind::Redb).await;
    }
}

#[tokio::test]
async fn directories_of_a_serde_machine_open() {
    for release in releases() {
        directories_open(release, Kind::Serde).await;
    }
}

#[tokio::test]
async fn backups_restore() {
    for release in releases() {
        for kind in [Kind::Memory, Kind::Redb, Kind::Serde] {
            let root = unpack(release, &kind.name());
            let address = free_address();
            if kind == Kind::Serde {
                let backup = root.path().join("backup");
                let dir = root.path().join("r");
                let restore = Restore { name: "r".into(), address: address.clone(), cluster: None };
                skiff::backup::restore::<Ledger>(&backup, &dir, &restore).unwrap();
            } else {
                restore(root.path(), &address);
            }
            let _server = kind.serve(root.path(), "r", &address, "");
            assert_holds(kind, &address, IN_BACKUP).await;
        }
    }
}

#[test]
fn flags_metrics_and_status_fields_are_kept() {
    let current = interface::describe();
    let release = releases().last().unwrap();
    let released = fs::read_to_string(fixture(release, "interface.txt")).unwrap();
    assert!(released.lines().any(|line| line == "skiff serve --engine value redb"));
    let missing: Vec<&str> = released.lines().filter(|line| !current.contains(*line)).collect();
    // The changelog gives the successor of each.
    let removed = [
        "skiff serve --on-lost-data value mend",
        "skiff serve --wait env SKIFF_WAIT",
        "skiff serve --wait switch",
        "skiff sim --named-fields switch",
    ];
    assert_eq!(missing, removed, "removed or changed since {release}");
}

async fn directories_open(release: &str, kind: Kind) {
    let root = unpack(release, &kind.name());
    let addresses = NAMES.map(|_| free_address());
    let sessions = fs::read_to_string(root.path().join("sessions")).unwrap();
    let sessions: [u64; 2] = serde_json::from_str(&sessions).unwrap();
    // The second start opens what this build has appended to the release's files.
    for count in [COMMANDS, COMMANDS + 1] {
        let mut servers = Vec::new();
        for (name, address) in NAMES.iter().zip(&addresses) {
            // Checked offline as well, because peers would repair an unreadable directory.
            run(&["log", "verify", path(&root.path().join(name))]);
            servers.push(kind.serve(root.path(), name, address, &addresses.join(",")));
        }
        for (session, number) in sessions.into_iter().zip(IN_SESSIONS) {
            let response = in_session(&addresses, kind.session_command(session, number)).await;
            if kind == Kind::Serde {
                assert_eq!(u8::decode(&response), Ok(number));
            } else {
                assert_eq!(Response::decode(&response), Ok(Response::Done { previous: None }));
            }
        }
        for address in &addresses {
            assert_holds(kind, address, count).await;
            let status = client::<Kv>(address).status(address).await.unwrap();
            let mut members: Vec<_> =
                status.members.iter().map(|one| (&*one.name, &*one.role)).collect();
            members.sort_unstable();
            assert_eq!(members, NAMES.map(|name| (name, "voter")));
            assert!(status.snapshot > 1, "{status:?}");
        }
        kind.submit(&addresses[0], count).await;
    }
}

/// Asserts that the node at `address` holds the result of exactly the first `count` commands.
async fn assert_holds(kind: Kind, address: &str, count: u8) {
    let at = Some(address);
    let fresh = Consistency::Linearizable;
    if kind == Kind::Serde {
        let found = client::<Ledger>(address).query_at(at, fresh, ()).await.unwrap();
        return assert_eq!(found, (0..count).map(ledger::posting).collect::<Vec<_>>());
    }
    let mut pairs = BTreeMap::new();
    for command in (0..count).map(scenario::kv_command) {
        match command {
            skiff_kv::Command::Put { key, value }
            | skiff_kv::Command::CompareAndSet { key, value: Some(value), .. } => {
                pairs.insert(key, value)
            }
            skiff_kv::Command::Delete { key } => pairs.remove(&key),
            other => panic!("not in the scenario: {other:?}"),
        };
    }
    let all = Query::List { prefix: String::new(), after: None, limit: 1_000 };
    let client: Client<Kv> = client(address);
    let found = client.query_at(at, fresh, all).await.unwrap();
    assert_eq!(found, Answer::Page { pairs: pairs.into_iter().collect(), more: false });
}

/// The names of the releases, oldest first.
fn releases() -> impl Iterator<Item = &'static str> {
    include_str!("../../../../compat/RELEASES").lines().map(|commit| &commit[..7])
}

/// The releases that have the etcd API, timers, certificates and the special values of plans.
fn later_releases() -> impl Iterator<Item = &'static str> {
    releases_since("4383d9b")
}

/// The release `first` and all that follow it.
fn releases_since(first: &'static str) -> impl Iterator<Item = &'static str> {
    assert!(releases().any(|release| release == first), "{first} is not in compat/RELEASES");
    releases().skip_while(move |release| *release != first)
}

fn fixture(release: &str, name: &str) -> PathBuf {
    println!("opening {name} of {release}");
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../compat/fixtures").join(release).join(name)
}

fn unpack(release: &str, name: &str) -> TempDir {
    let root = TempDir::new().unwrap();
    let archive = fixture(release, &format!("{name}.tar.gz"));
    let tar = Command::new("tar").arg("-xzf").arg(archive).current_dir(&root).status();
    assert!(tar.unwrap().success());
    root
}

/// Restores the file `backup` in `root` as the node `r`.
fn restore(root: &Path, address: &str) {
    let backup = root.join("backup");
    let dir = root.join("r");
    run(&["restore", path(&backup), "--data-dir", path(&dir), "--id", "r", "--listen", address]);
}

/// The highest feature level in the snapshots of a stopped node. A running node would raise it.
fn stored_level(dir: &Path) -> Option<u32> {
    let snapshots = skiff_wal::inspect::inspect(dir).unwrap().snapshots();
    snapshots.into_iter().map(|(_, meta)| meta.unwrap().membership.level).max()
}

/// Runs a command of the program that must succeed.
#[track_caller]
fn run(args: &[&str]) {
    let output = skiff(args);
    assert!(output.status.success(), "{args:?}: {}", said(&output));
}
