//! Full disks. The node acknowledges no writes, keeps running, and resumes once space is free.

use std::{
    fs::{self, File},
    path::Path,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use skiff::{Client, CommandError, Outcome};
use skiff_kv::{Command, Kv};

use crate::{
    common::{
        Server, TIMEOUT, eventually, eventually_async, free_address, output_text, path, skiff,
    },
    history::History,
    mounted::{Ballast, Mounted, PAGE},
    nodes::Nodes,
    requirements::works,
};

/// The preallocated size of a log segment.
const SEGMENT: u64 = 16 << 20;
/// Values of this size fill a segment in a few writes.
const VALUE: usize = 900_000;

/// A cluster in which one node has a small disk.
struct Small {
    nodes: Nodes,
    history: History,
    disk: Mounted,
    /// Outlives the mount inside it.
    _directory: tempfile::TempDir,
}

impl Small {
    /// Starts `count` nodes. The first node's disk has space for `segments` segments.
    fn new(count: usize, segments: u64) -> Option<Self> {
        let directory = tempfile::tempdir().unwrap();
        let disk = Mounted::tmpfs(&directory.path().join("disk"), segments * SEGMENT + (3 << 20))?;
        let mut nodes = Nodes::new(count);
        nodes.keep_in(0, disk.path().join("data"));
        (0..count).for_each(|node| nodes.start(node));
        nodes.leader();
        Some(Self { nodes, history: History::of_values(VALUE), disk, _directory: directory })
    }

    /// Leaves `free_space` bytes free, and writes until a write fails.
    fn write_until_full(&mut self, free_space: u64) -> (Ballast, CommandError) {
        let ballast = self.disk.fill_but(free_space);
        let most = SEGMENT / u64::try_from(VALUE).unwrap() + 1;
        let put = |number| self.nodes.put(&self.history, &format!("key-{number}")).err();
        let refused = (0..most).find_map(put).expect("a segment must be full by now");
        (ballast, refused)
    }

    fn assert_logs_remedy(&mut self) {
        let dir = path(&self.nodes.dir(0)).to_owned();
        let server = self.nodes.server(0);
        // A measurement may precede the failed write, and then adds the sizes.
        let line = server.wait_for_line(&format!("no space left for the log in {dir}"));
        assert!(line.contains("; free some disk space, and the node resumes"), "{line}");
        assert!(server.runs());
    }
}

/// The next segment lacks space for all of its bytes, for some of them, or for its last page.
#[test]
fn node_rejects_writes_on_a_full_disk_and_resumes_when_space_is_freed() {
    for free_space in [0, 5 << 20, SEGMENT - PAGE] {
        let Some(mut small) = Small::new(1, 2) else { return };
        let (ballast, _refused) = small.write_until_full(free_space);
        small.assert_logs_remedy();
        assert!(small.nodes.put(&small.history, "while-full").is_err());
        assert!(small.nodes.server(0).runs());
        ballast.remove();
        small.nodes.server(0).wait_for_line("the log has free space again");
        small.nodes.leader();
        small.nodes.put(&small.history, "after").unwrap();
        small.nodes.check(&small.history);
        small.nodes.kill(0);
        small.nodes.start(0);
        small.nodes.check(&small.history);
    }
}

#[test]
fn node_killed_and_restarted_on_a_full_disk_loses_nothing() {
    let Some(mut small) = Small::new(1, 2) else { return };
    let (ballast, _refused) = small.write_until_full(0);
    for _ in 0..3 {
        small.nodes.kill(0);
        small.nodes.start(0);
        small.nodes.leader();
        small.nodes.check(&small.history);
        small.disk.fill_but(0);
        let kept = fs::metadata(small.nodes.dir(0).join("START-SPACE")).unwrap();
        assert_eq!(kept.len(), SEGMENT / 8);
    }
    // Without the space reserved in `START-SPACE`, the node cannot start.
    small.nodes.kill(0);
    fs::remove_file(small.nodes.dir(0).join("START-SPACE")).unwrap();
    small.disk.fill_but(0);
    small.nodes.start(0);
    let server = small.nodes.server(0);
    server.wait_for_line("no space left");
    assert_eq!(server.ended().code(), Some(1));
    ballast.remove();
    small.nodes.start(0);
    small.nodes.leader();
    small.nodes.put(&small.history, "after").unwrap();
    small.nodes.check(&small.history);
}

#[test]
fn full_disk_is_reported_to_the_client_and_nothing_is_written() {
    let Some(mut small) = Small::new(1, 2) else { return };
    let (_ballast, _refused) = small.write_until_full(0);
    let refused = small.nodes.put(&small.history, "while-full").unwrap_err();
    assert!(refused.to_string().contains("no space left"), "{refused}");
    assert_eq!(refused.outcome(), Outcome::NotApplied, "{refused}");
}

/// Preallocated segments reserve nothing here, so the node must refuse writes before one fails.
#[test]
#[ignore = "needs btrfs and mkfs.btrfs"]
fn a_full_copy_on_write_disk_refuses_writes_and_keeps_its_node() {
    let directory = tempfile::tempdir().unwrap();
    let image = directory.path().join("image");
    File::create(&image).unwrap().set_len(300 << 20).unwrap();
    assert!(works(std::process::Command::new("mkfs.btrfs").arg("-q").arg(&image)));
    let Some(disk) = Mounted::image(&image, &directory.path().join("disk")) else { return };
    let ballast = disk.path().join("ballast");
    fs::write(&ballast, vec![1; 100 << 20]).unwrap();
    // btrfs reports the space of unsynced data as free.
    disk.sync();
    let mut nodes = Nodes::new(1);
    nodes.keep_in(0, disk.path().join("data"));
    nodes.start(0);
    nodes.leader();
    let history = History::of_values(VALUE);
    let put = |number| nodes.put(&history, &format!("key-{number}")).err();
    let refused = (0..400).find_map(put).expect("the disk must be full by now");
    assert!(matches!(refused, CommandError::Full { .. }), "{refused}");
    // The first refusal may rest on an estimate. The node reports only a measured shortage.
    let mut number = 400;
    eventually("a measurement of the full disk", || {
        number += 1;
        let _stored_or_refused = nodes.put(&history, &format!("key-{number}"));
        nodes.server(0).lines_so_far().iter().any(|line| line.contains("no space left for the log"))
    });
    assert!(nodes.server(0).runs());
    fs::remove_file(ballast).unwrap();
    disk.sync();
    nodes.server(0).wait_for_line("the log has free space again");
    nodes.put(&history, "after").unwrap();
    nodes.check(&history);
}

/// The node's next segment does not fit. The node may be a follower or the leader, which then steps
/// down.
#[test]
fn cluster_keeps_serving_while_one_nodes_disk_is_full() {
    let Some(small) = Small::new(3, 4) else { return };
    goes_on(small, 5 << 20);
}

/// The follower has less free space than the reserve, but only the leader accepts commands.
#[test]
fn cluster_keeps_serving_while_a_follower_has_no_free_space() {
    let Some(mut small) = Small::new(3, 4) else { return };
    if small.nodes.leader() == 0 {
        small.nodes.kill(0);
        assert_ne!(small.nodes.leader(), 0);
        small.nodes.start(0);
        small.nodes.check(&small.history);
    }
    goes_on(small, 0);
}

fn goes_on(mut small: Small, free_space: u64) {
    let ballast = small.disk.fill_but(free_space);
    // These writes fill more than two segments on the other nodes.
    for number in 0..40 {
        let _as_noted = small.nodes.put(&small.history, &format!("key-{number}"));
    }
    small.assert_logs_remedy();
    let acknowledged = small.history.now().acknowledged();
    assert!(acknowledged >= 35, "{acknowledged} of 40");
    ballast.remove();
    small.nodes.check_that_all_agree(&small.history);
    assert!(fs::exists(small.nodes.dir(0)).unwrap());
}

/// An engine with its own file can run out of space while the log still has space.
#[test]
fn node_whose_engine_ran_out_of_space_continues_when_space_is_freed() {
    let directory = tempfile::tempdir().unwrap();
    let Some(disk) = Mounted::tmpfs(&directory.path().join("disk"), 160 << 20) else { return };
    let data = disk.path().join("data");
    let address = free_address();
    let args = ["--engine", "redb", "--bootstrap", "--data-dir", path(&data), "--listen", &address];
    let mut server = Server::start(&[&args[..], &["--checkpoint-idle-ms", "5000"]].concat());
    server.wait_for_line("leads in term 2");
    let ask = |args: &[&str]| skiff(&[args, &["--nodes", &address, "--timeout", "15s"]].concat());
    let value = "v".repeat(100_000);
    for number in 0..8 {
        let put = ask(&["put", &format!("key-{number}"), &value]);
        assert!(put.status.success(), "{}", output_text(&put));
    }
    // The disk fills up before the engine's idle checkpoint makes the writes durable.
    let ballast = disk.fill_but(0);
    server.wait_for_line("the disk is full, so the database waits");
    ballast.remove();
    eventually("a write", || ask(&["put", "key-8", "v"]).status.success());
    drop(server);

    // A database that is rebuilt needs space before the node runs.
    fs::remove_file(data.join("machine-kv.redb")).unwrap();
    // The kill may have interrupted the snapshot that a full disk causes. The next start would
    // delete its file, and so free enough space for a new database.
    remove_temporary_files(&data);
    let ballast = disk.fill_but(0);
    let mut server = Server::start(&args);
    server.wait_for_line("free some space and the node will restart automatically");
    ballast.remove();
    server.wait_for_line("leads in term 3");
    for number in 0..8 {
        assert_eq!(output_text(&ask(&["get", &format!("key-{number}")])), format!("{value}\n"));
    }
}

fn remove_temporary_files(dir: &Path) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "tmp") {
            fs::remove_file(path).unwrap();
        }
    }
}

/// The engine's final checkpoint does not fit. The program reports the error and exits, without
/// waiting for free space.
#[test]
fn node_whose_engine_is_out_of_space_exits_on_a_signal() {
    let directory = tempfile::tempdir().unwrap();
    let Some(disk) = Mounted::tmpfs(&directory.path().join("disk"), 160 << 20) else { return };
    let data = disk.path().join("data");
    let address = free_address();
    let args = ["--engine", "redb", "--bootstrap", "--data-dir", path(&data), "--listen", &address];
    let mut server = Server::start(&[&args[..], &["--checkpoint-idle-ms", "60000"]].concat());
    server.wait_for_line("leads in term 2");
    let value = "v".repeat(100_000);
    for number in 0..8 {
        let put = skiff(&["put", &format!("key-{number}"), &value, "--nodes", &address]);
        assert!(put.status.success(), "{}", output_text(&put));
    }
    let _ballast = disk.fill_but(0);
    let pid = Pid::from_raw(i32::try_from(server.pid()).unwrap()).unwrap();
    kill_process(pid, Signal::TERM).unwrap();
    assert_eq!(server.ended().code(), Some(1));
    server.wait_for_line("the state machine cannot checkpoint its state");
}

#[tokio::test]
async fn a_volume_full_of_data_serves_reads_backups_and_deletes() {
    fill_with_data("memory", 64 << 20).await;
}

#[tokio::test]
async fn a_volume_full_of_redb_data_serves_reads_backups_and_deletes() {
    fill_with_data("redb", 128 << 20).await;
}

async fn fill_with_data(engine: &str, bytes: u64) {
    let root = tempfile::tempdir().unwrap();
    let address = free_address();
    let Some(disk) = Mounted::tmpfs(&root.path().join("disk"), bytes) else { return };
    let mut server = Server::start(&[
        "--data-dir",
        path(disk.path()),
        "--listen",
        &address,
        "--bootstrap",
        "--engine",
        engine,
    ]);
    let client = Client::<Kv>::new("skiff", [&address]).unwrap().with_timeout(TIMEOUT);
    let put = |key: u32| client.command_once(Command::put(key.to_string(), vec![b'v'; 1_000_000]));
    let mut count = 0;
    let refused = loop {
        match put(count).await {
            Ok(_) => count += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(refused, CommandError::Full { .. }) && count > 20, "{count}: {refused}");
    // An estimate refused that write, and a measurement may find more space.
    let mut refusals = 0;
    while refusals < 25 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        match put(count).await {
            Ok(_) => (count, refusals) = (count + 1, 0),
            Err(CommandError::Full { .. }) => refusals += 1,
            Err(error) => panic!("{error}"),
        }
    }
    let run = |args: &[&str]| {
        let output = skiff(&[args, &["--nodes", &address, "--timeout", "30s"]].concat());
        assert!(output.status.success(), "{args:?}: {}", output_text(&output));
        output_text(&output)
    };
    assert!(run(&["status"]).contains("refuses writes: no space left"));
    assert_eq!(run(&["get", "0"]).len(), 1_000_001);
    let backup = root.path().join("backup");
    run(&["backup", path(&backup)]);
    assert!(fs::metadata(backup).unwrap().len() > u64::from(count) * 1_000_000);
    (2..count).for_each(|key| drop(run(&["delete", &key.to_string()])));
    eventually_async("free space", async || put(0).await).await;
    assert!(!server.lines_so_far().concat().contains("leads in term 3"), "the node restarted");
}

/// Each of these writes takes a page, so together they exceed the volume.
#[tokio::test]
async fn small_writes_do_not_fill_a_volume_with_padding() {
    let root = tempfile::tempdir().unwrap();
    let Some(disk) = Mounted::tmpfs(&root.path().join("disk"), 8 << 20) else { return };
    let store = skiff::disk::DiskPersistence::new(disk.path()).segment_size(1 << 20);
    let node = skiff::Node::builder().persistence(store).command_timeout(TIMEOUT).bootstrap();
    let node = node.start().await.unwrap();
    let mut written = 0;
    // Space that a compaction frees counts from the next measurement.
    let write_all = async || {
        while written < 4_000 {
            match node.command("x").await {
                Ok(_) => written += 1,
                Err(error @ CommandError::Full { .. }) => return Err(error),
                Err(error) => panic!("{error}"),
            }
        }
        Ok(())
    };
    eventually_async("free space", write_all).await;
    node.stop().await.unwrap();
}

#[tokio::test]
async fn sleeping_groups_report_a_full_disk_and_its_recovery() {
    let dir = tempfile::tempdir().unwrap();
    let Some(disk) = Mounted::tmpfs(&dir.path().join("disk"), 160 << 20) else { return };
    let host = skiff::Host::builder().id("a").listen(free_address()).data_dir(disk.path());
    let host = host.start().await.unwrap();
    let node = host.group(7).state_machine(Kv::default()).bootstrap().start().await.unwrap();
    let hosts = || output_text(&skiff(&["hosts", "--nodes", host.address()]));
    let sleeps = async || node.status().await.asleep;
    eventually_async("sleep", sleeps).await;
    let ballast = disk.fill_but(0);
    eventually_async("a full disk", async || hosts().contains("disk full on a: 7")).await;
    assert!(node.status().await.disk_full);
    let refused = node.command(Command::put("key", "value")).await;
    assert!(matches!(refused, Err(CommandError::Full { .. })), "{refused:?}");
    eventually_async("sleep", sleeps).await;
    ballast.remove();
    eventually_async("free space", async || !hosts().contains("disk full")).await;
    node.command(Command::put("key", "value")).await.unwrap();
    host.stop().await.unwrap();
}
