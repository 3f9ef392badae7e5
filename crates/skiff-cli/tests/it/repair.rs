//! Real processes with corrupt directories, which repair the lost entries from each other.

mod missing_tail;

use std::fs;

use crate::common::{Cluster, Server, free_address, output_text, path, segments, skiff};

const KEYS: usize = 30;

fn key(number: usize) -> String {
    format!("key-{number:02}")
}

fn value(number: usize) -> String {
    format!("value-{}", number * number)
}

/// Flips a bit of each batch that holds one of these values.
fn corrupt(cluster: &Cluster, node: usize, numbers: std::ops::Range<usize>) {
    for file in segments(&cluster.dir(node)) {
        let mut bytes = fs::read(&file).unwrap();
        for number in numbers.clone() {
            let value = value(number);
            let found = bytes.windows(value.len()).position(|window| window == value.as_bytes());
            if let Some(at) = found {
                bytes[at] ^= 1;
            }
        }
        fs::write(&file, bytes).unwrap();
    }
}

/// The identity of the node that owns the directory, from `skiff log dump`.
fn identity(cluster: &Cluster, node: usize) -> serde_json::Value {
    let dump = skiff(&["log", "dump", path(&cluster.dir(node)), "--json"]);
    let text = String::from_utf8(dump.stdout).unwrap();
    let identity = text.lines().next().unwrap();
    serde_json::from_str::<serde_json::Value>(identity).unwrap()["node"].clone()
}

fn written() -> Cluster {
    let mut cluster = Cluster::bootstrapped();
    for number in 0..KEYS {
        let put = cluster.run(&["put", &key(number), &value(number)]);
        assert!(put.status.success(), "{}", output_text(&put));
    }
    (0..3).for_each(|node| cluster.kill(node));
    cluster
}

fn assert_all_is_there(cluster: &Cluster) {
    for number in 0..KEYS {
        let get = cluster.run(&["get", &key(number)]);
        assert!(get.status.success(), "{}", output_text(&get));
        assert_eq!(String::from_utf8(get.stdout).unwrap().trim_end(), value(number));
    }
}

/// Starts all three nodes, waits for the corrupt ones to report a repair, and checks their data.
fn assert_repairs(mut cluster: Cluster, corrupted: &[usize]) {
    let before: Vec<_> = (0..3).map(|node| identity(&cluster, node)).collect();
    for node in corrupted {
        let verify = skiff(&["log", "verify", path(&cluster.dir(*node))]);
        assert_eq!(verify.status.code(), Some(5), "{}", output_text(&verify));
    }
    (0..3).for_each(|node| cluster.start(node));
    for node in corrupted {
        let server = cluster.server(*node);
        server.wait_for_line("are corrupt and will be repaired from other members");
        server.wait_for_line("repaired the log");
    }
    assert_all_is_there(&cluster);
    (0..3).for_each(|node| cluster.kill(node));
    for (node, before) in before.iter().enumerate() {
        assert_eq!(identity(&cluster, node), *before, "the node is another one now");
        let verify = skiff(&["log", "verify", path(&cluster.dir(node))]);
        assert_eq!(verify.status.code(), Some(0), "{}", output_text(&verify));
    }
    // Two repaired nodes serve without the third.
    (0..2).for_each(|node| cluster.start(node));
    assert_all_is_there(&cluster);
}

#[test]
fn two_logs_corrupt_at_different_entries_are_repaired() {
    let cluster = written();
    corrupt(&cluster, 0, 3..6);
    corrupt(&cluster, 1, 20..22);
    assert_repairs(cluster, &[0, 1]);
}

#[test]
fn three_logs_corrupt_at_different_entries_are_all_repaired() {
    let cluster = written();
    corrupt(&cluster, 0, 3..6);
    corrupt(&cluster, 1, 20..22);
    corrupt(&cluster, 2, 10..14);
    assert_repairs(cluster, &[0, 1, 2]);
}

/// An entry that every voter has lost cannot be repaired. All nodes report the loss, and wait until
/// one node's log is restored.
#[test]
fn entries_lost_on_every_voter_are_reported_until_a_copy_is_restored() {
    let mut cluster = written();
    let files = segments(&cluster.dir(0));
    let copies: Vec<_> = files.iter().map(|file| fs::read(file).unwrap()).collect();
    (0..3).for_each(|node| corrupt(&cluster, node, 7..8));
    (0..3).for_each(|node| cluster.start(node));
    for server in cluster.servers.iter_mut().flatten() {
        server.wait_for_line("every other voter has lost them too");
    }
    cluster.kill(0);
    files.iter().zip(copies).for_each(|(file, copy)| fs::write(file, copy).unwrap());
    cluster.start(0);
    for server in cluster.servers.iter_mut().flatten().skip(1) {
        server.wait_for_line("repaired the log");
    }
    assert_all_is_there(&cluster);
}

/// With `--on-lost-data refuse`, the node exits with a dedicated code and modifies nothing. With
/// `repair`, it then repairs its log.
#[test]
fn on_lost_data_refuse_leaves_the_corrupt_directory_unchanged() {
    let mut cluster = written();
    corrupt(&cluster, 0, 3..6);
    let bytes = |cluster: &Cluster| -> Vec<Vec<u8>> {
        segments(&cluster.dir(0)).iter().map(|file| fs::read(file).unwrap()).collect()
    };
    let before = bytes(&cluster);
    let dir = cluster.dir(0);
    let nodes = cluster.nodes();
    let listen = cluster.addresses[0].clone();
    let args = ["serve", "--listen", &listen, "--data-dir", path(&dir), "--peers", &nodes];
    let refused = skiff(&[&args[..], &["--on-lost-data", "refuse"]].concat());
    assert_eq!(refused.status.code(), Some(5), "{}", output_text(&refused));
    assert!(output_text(&refused).contains("corrupt at byte"), "{}", output_text(&refused));
    assert_eq!(bytes(&cluster), before);
    cluster.start(1);
    cluster.start(2);
    let repairing = [&args[1..], &["--on-lost-data", "repair"]].concat();
    let mut server = Server::start(&repairing);
    server.wait_for_line("repaired the log");
    cluster.servers[0] = Some(server);
    assert_all_is_there(&cluster);
}

#[test]
fn sole_voter_with_a_corrupt_log_does_not_start() {
    let directory = tempfile::tempdir().unwrap();
    let listen = free_address();
    let dir = directory.path().join("data");
    let args = ["--listen", &listen, "--data-dir", path(&dir), "--bootstrap"];
    let mut server = Server::start(&args);
    server.wait_for_line("leads in term");
    for number in 0..3 {
        let put = skiff(&["put", &key(number), &value(number), "--nodes", &listen]);
        assert!(put.status.success(), "{}", output_text(&put));
    }
    server.kill();
    let file = segments(&dir).remove(0);
    let mut bytes = fs::read(&file).unwrap();
    let at = bytes.windows(7).position(|window| window == b"value-1").unwrap();
    bytes[at] ^= 1;
    fs::write(&file, bytes).unwrap();
    let mut server = Server::start(&args);
    server.wait_for_line("and this node is the only voter");
    assert!(!server.ended().success());
}
