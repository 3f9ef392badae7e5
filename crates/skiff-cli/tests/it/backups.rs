//! Manual snapshots, online backups and restores into a new instance, with real processes.

use std::{
    fs,
    path::Path,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::Duration,
};

use serde_json::Value;
use skiff::{Client, Consistency};
use skiff_kv::{Command, Kv, Query, Response};
use tokio::runtime::Runtime;

use crate::common::{
    Cluster, Server, eventually, free_address, output_text, path, skiff, such_that,
};

fn client(runtime: &Runtime, addresses: &[String]) -> Client<Kv> {
    let _inside = runtime.enter();
    Client::new("skiff", addresses.to_vec()).unwrap().with_timeout(Duration::from_secs(20))
}

fn put(runtime: &Runtime, client: &Client<Kv>, number: u64) {
    let key = format!("key-{number:05}");
    let done = runtime.block_on(client.command(Command::put(key, number.to_string()))).unwrap();
    assert!(matches!(done, Response::Done { .. }));
}

fn json(args: &[&str]) -> Value {
    let output = skiff(args);
    assert!(output.status.success(), "{args:?}: {}", output_text(&output));
    serde_json::from_str(&output_text(&output)).unwrap()
}

#[test]
fn snapshot_is_taken_on_request_and_inspected() {
    let runtime = Runtime::new().unwrap();
    let cluster = Cluster::bootstrapped();
    let client = client(&runtime, &cluster.addresses);
    (0..20).for_each(|number| put(&runtime, &client, number));
    // A follower may apply the last put after it was acknowledged.
    for address in &cluster.addresses {
        let read = client.query_at(Some(address), Consistency::Linearizable, Query::Len);
        runtime.block_on(read).unwrap();
    }
    let output = cluster.run(&["snapshot", "take"]);
    assert!(output.status.success(), "{}", output_text(&output));
    assert_eq!(output_text(&output).lines().count(), 3);
    let taken = output_text(&cluster.run(&["snapshot", "take", "--json"]));
    let taken: Vec<Value> = taken.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(taken.iter().all(|one| one["was_there"] == true), "nothing is new: {taken:?}");

    // An unreachable node does not keep the other nodes from taking a snapshot.
    let nodes = format!("127.0.0.1:1,{}", cluster.addresses[0]);
    let output = skiff(&["snapshot", "take", "--nodes", &nodes, "--timeout", "2s"]);
    assert_eq!(output.status.code(), Some(1), "{}", output_text(&output));
    assert!(output_text(&output).contains("127.0.0.1:1: no response"), "{}", output_text(&output));
    let other = format!("{}: snapshot at", cluster.addresses[0]);
    assert!(output_text(&output).contains(&other), "{}", output_text(&output));

    let dir = cluster.dir(0);
    let before = listing(&dir);
    let output = skiff(&["snapshot", "inspect", path(&dir), "--json"]);
    assert!(output.status.success(), "{}", output_text(&output));
    let reported = output_text(&output);
    let newest: Value = serde_json::from_str(reported.lines().last().unwrap()).unwrap();
    assert_eq!(newest["index"], taken[0]["index"]);
    assert_eq!(newest["size"], taken[0]["size"]);
    assert_eq!((&newest["cluster"], &newest["whole"]), (&"skiff".into(), &true.into()));
    assert_eq!(newest["members"].as_array().unwrap().len(), 3);
    let named: Vec<&String> = before.iter().map(|(name, _)| name).collect();
    let after = listing(&dir);
    let named_after: Vec<&String> = after.iter().map(|(name, _)| name).collect();
    assert_eq!(named, named_after, "it changes nothing");

    // A flipped bit in the content is detected, and its location is reported.
    let file = newest["path"].as_str().unwrap();
    let copy = cluster.directory.path().join("copy");
    let mut bytes = fs::read(file).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&copy, &bytes).unwrap();
    let output = skiff(&["snapshot", "inspect", path(&copy)]);
    assert_eq!(output.status.code(), Some(5), "{}", output_text(&output));
    assert!(
        output_text(&output).contains("checksum of its content is wrong"),
        "{}",
        output_text(&output)
    );
    assert_eq!(fs::read(&copy).unwrap(), bytes);
}

/// The names and sizes of a directory's files, except the log segments, which a running node
/// preallocates.
fn listing(dir: &Path) -> Vec<(String, u64)> {
    let entries = fs::read_dir(dir).unwrap().map(Result::unwrap);
    let mut all: Vec<(String, u64)> = entries
        .map(|entry| (entry.file_name().into_string().unwrap(), entry.metadata().unwrap().len()))
        .filter(|(name, _)| !name.starts_with("log-"))
        .collect();
    all.sort();
    all
}

#[test]
fn backup_taken_under_load_is_restored() {
    let runtime = Runtime::new().unwrap();
    let cluster = Cluster::bootstrapped();
    let old = client(&runtime, &cluster.addresses);
    (0..300).for_each(|number| put(&runtime, &old, number));
    let file = cluster.directory.path().join("orders.backup");
    let stop = AtomicBool::new(false);
    let written = AtomicU64::new(300);
    let done: Value = thread::scope(|scope| {
        // The cluster keeps serving writes during the backup.
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                put(&runtime, &old, written.load(Ordering::Relaxed));
                written.fetch_add(1, Ordering::Relaxed);
            }
        });
        let nodes = cluster.nodes();
        let done = json(&["backup", path(&file), "--nodes", &nodes, "--timeout", "15s", "--json"]);
        stop.store(true, Ordering::Relaxed);
        done
    });
    let inspected = json(&["snapshot", "inspect", path(&file), "--json"]);
    assert_eq!(inspected["whole"], true);
    assert_eq!((&inspected["backup"], &inspected["cluster"]), (&true.into(), &"skiff".into()));
    assert_eq!(inspected["index"], done["index"]);

    // Without `--force`, a backup does not overwrite a file.
    let before = fs::read(&file).unwrap();
    let refused = cluster.run(&["backup", path(&file)]);
    assert_eq!(refused.status.code(), Some(2), "{}", output_text(&refused));
    assert!(output_text(&refused).contains("--force"), "{}", output_text(&refused));
    assert_eq!(fs::read(&file).unwrap(), before);

    let dir = cluster.directory.path().join("r1");
    let address = free_address();
    let restore =
        ["restore", path(&file), "--data-dir", path(&dir), "--id", "r1", "--listen", &address];
    let reported = skiff(&restore);
    assert!(reported.status.success(), "{}", output_text(&reported));
    let again = skiff(&restore);
    assert_eq!(again.status.code(), Some(2), "{}", output_text(&again));
    assert!(output_text(&again).contains("is not empty"), "{}", output_text(&again));

    let mut server = Server::start(&["--data-dir", path(&dir), "--id", "r1", "--listen", &address]);
    server.wait_for_line("leads");
    let restored = client(&runtime, std::slice::from_ref(&address));
    for number in 0..300 {
        let key = format!("key-{number:05}");
        let output = skiff(&["get", &key, "--nodes", &address]);
        assert_eq!(output_text(&output), format!("{number}\n"), "{key}");
        if number == 9 {
            break; // By the program; the rest by the library.
        }
    }
    let list = output_text(&skiff(&["list", "--nodes", &address, "--json"]));
    let keys = list.lines().count() as u64;
    assert!(keys >= 300 && keys <= written.load(Ordering::Relaxed), "{keys} keys");
    put(&runtime, &restored, 99_999);

    // The restored cluster is a new instance, so it rejects the old instance's nodes and positions.
    let status: Value = json(&["status", "--nodes", &address, "--json"]);
    let instance = status["status"]["instance"].as_str().unwrap().to_owned();
    let old_instance = done["instance"].as_str().unwrap();
    assert_ne!(instance, old_instance);
    let position = format!("{}/t{}", done["index"], done["term"]);
    let asked = ["outcome", &position, "--instance", &old_instance[..8], "--nodes", &address];
    let reported = output_text(&skiff(&asked));
    assert!(reported.starts_with("other-instance\n"), "{reported}");
}

/// The program compacts its log automatically, so a node that joins later starts from a snapshot.
#[test]
fn a_node_is_admitted_to_a_log_that_was_compacted_by_policy() {
    let runtime = Runtime::new().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let first = free_address();
    let second = free_address();
    let start = |name: &str, address: &str, more: &[&str]| {
        let dir = directory.path().join(name);
        let args = ["--id", name, "--listen", address, "--data-dir", path(&dir)];
        Server::start(&[&args[..], &["--snapshot-after", "50", "--log-keep", "5"], more].concat())
    };
    let mut server = start("a", &first, &["--bootstrap", "--admission", "open"]);
    server.wait_for_line("leads");
    let client = client(&runtime, std::slice::from_ref(&first));
    let status = |address: &str| runtime.block_on(client.status(address)).unwrap();
    let mut written = 0;
    while status(&first).first <= 100 {
        (0..50).for_each(|number| put(&runtime, &client, written + number));
        written += 50;
        assert!(written < 10_000, "the log is never compacted");
    }
    let mut newcomer = start("b", &second, &["--peers", &first]);
    newcomer.wait_for_line("follows `a`");
    put(&runtime, &client, written);
    let last = status(&first).committed;
    eventually("replication", || such_that(status(&second).applied, |index| *index >= last));
    assert!(status(&second).first > 100, "it was not given what the log has given up");
    let output = skiff(&["get", "key-00000", "--local", "--nodes", &second]);
    assert_eq!(output_text(&output), "0\n");
}

/// `--snapshot-rate` slows the backup, so that the test can interrupt it.
#[cfg(unix)]
#[test]
fn an_interrupted_backup_leaves_nothing_behind() {
    use std::{io::Read, process};

    use rustix::process::{Pid, Signal, kill_process};

    use crate::common::{SKIFF, end_of};

    let runtime = Runtime::new().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    let dir = directory.path().join("n");
    let mut args = vec!["--listen", &address, "--data-dir", path(&dir), "--bootstrap"];
    args.extend(["--snapshot-rate", "100KiB"]);
    let mut server = Server::start(&args);
    server.wait_for_line("leads");
    let client = client(&runtime, std::slice::from_ref(&address));
    for number in 0..64 {
        let command = Command::put(format!("key-{number}"), vec![7; 64 << 10]);
        runtime.block_on(client.command(command)).unwrap();
    }
    let file = directory.path().join("orders.backup");
    let is_there = || {
        let mut names =
            directory.path().read_dir().unwrap().map(|entry| entry.unwrap().file_name());
        names.any(|name| name.to_string_lossy().ends_with(".unfinished"))
    };
    let mut backup = process::Command::new(SKIFF);
    backup.args(["backup", path(&file), "--nodes", &address]).stderr(process::Stdio::piped());
    let mut backup = backup.spawn().unwrap();
    eventually("the unfinished file", is_there);
    let pid = Pid::from_raw(i32::try_from(backup.id()).unwrap()).unwrap();
    kill_process(pid, Signal::INT).unwrap();
    assert_eq!(end_of(&mut backup).unwrap().code(), Some(130));
    let mut reported = String::new();
    backup.stderr.take().unwrap().read_to_string(&mut reported).unwrap();
    assert!(reported.contains("interrupted") && reported.contains("was not written"), "{reported}");
    assert!(!file.exists() && !is_there(), "half a file is left");
}

#[test]
fn backup_of_an_unreachable_node_reports_no_response() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("orders.backup");
    let nobody = free_address();
    let output = skiff(&["backup", path(&file), "--nodes", &nobody, "--timeout", "200ms"]);
    let reported = output_text(&output);
    assert!(!output.status.success() && reported.contains("no response from"), "{reported}");
    assert!(!file.exists());
}

#[test]
fn restore_rejects_an_invalid_backup() {
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    let dir = directory.path().join("n");
    let mut server = Server::start(&[
        "--listen",
        &address,
        "--data-dir",
        path(&dir),
        "--bootstrap",
        "--id",
        "n",
    ]);
    server.wait_for_line("leads");
    let file = directory.path().join("backup");
    json(&["backup", path(&file), "--nodes", &address, "--timeout", "15s", "--json"]);
    let sound = fs::read(&file).unwrap();
    let into = directory.path().join("r");
    let restore =
        |file: &Path| skiff(&["restore", path(file), "--data-dir", path(&into), "--id", "r"]);
    let broken = directory.path().join("broken");
    for (place, what) in [(0, "head"), (sound.len() - 1, "content")] {
        let mut bytes = sound.clone();
        bytes[place] ^= 1;
        fs::write(&broken, &bytes).unwrap();
        let output = restore(&broken);
        assert_eq!(output.status.code(), Some(5), "{what}: {}", output_text(&output));
        assert!(!into.exists(), "{what}");
    }
    fs::write(&broken, &sound[..sound.len() - 1]).unwrap();
    assert_eq!(restore(&broken).status.code(), Some(5));
    assert!(!into.exists());
    assert!(restore(&file).status.success());
}
