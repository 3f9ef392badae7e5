//! A flipped bit in the database file of one node.

use std::{
    fs,
    io::{Seek, SeekFrom, Write},
    path::Path,
};

use super::{FILE, ask, bootstrapped, holds, options};
use crate::common::{Server, free_address, output_text, path, skiff};

const BALANCE: &str = "1000000";
/// Less than one page.
const NO_CACHE: [&str; 2] = ["--engine-cache", "1KiB"];

/// Turns the balance into 9000000, in place.
fn flip(file: &Path) {
    let content = fs::read(file).unwrap();
    let found =
        (0..).zip(content.windows(BALANCE.len())).filter(|(_, at)| *at == BALANCE.as_bytes());
    let offsets: Vec<u64> = found.map(|(offset, _)| offset).collect();
    assert!(!offsets.is_empty());
    let mut file = fs::OpenOptions::new().write(true).open(file).unwrap();
    for offset in offsets {
        file.seek(SeekFrom::Start(offset)).unwrap();
        file.write_all(b"9").unwrap();
    }
}

/// Returns when the balance is in the node's file: the read waits for the snapshot's checkpoint.
fn checkpoint(node: &str) {
    ask(&["snapshot", "take"], node);
    assert_eq!(ask(&["get", "balance", "--local"], node).trim(), BALANCE);
}

/// Expects the node to stop, and does what its message says.
fn follow_remedy(server: &mut Server, file: &Path) {
    let renamed = format!("{}.corrupt", path(file));
    let message = server.wait_for_line(&format!("rename the file to {renamed}"));
    assert!(message.contains(&format!("corrupt data in {}", path(file))), "{message}");
    assert_eq!(server.ended().code(), Some(5));
    fs::rename(file, renamed).unwrap();
}

#[test]
fn only_the_corrupt_node_stops_and_the_remedy_restores_it() {
    let mut nodes = bootstrapped(["redb"; 3]);
    let file = nodes.dir(0).join(FILE);
    nodes.ok(&["put", "balance", BALANCE]);
    let expected = holds(&nodes, 0);
    for while_running in [false, true] {
        checkpoint(&nodes.addresses[0]);
        if while_running {
            nodes.ok(&["transfer", "--to", "n1"]);
            flip(&file);
            skiff(&["compare", "--nodes", &nodes.addresses[1]]);
        } else {
            nodes.kill(0);
            flip(&file);
            nodes.start_with(0, &options("redb"));
        }
        follow_remedy(nodes.server(0), &file);
        nodes.start_with(0, &options("redb"));
        assert_eq!(nodes.ok(&["get", "balance"]).trim(), BALANCE);
        assert!((0..3).all(|node| holds(&nodes, node) == expected));
    }
    nodes.ok(&["compare"]);
}

#[test]
fn a_single_corrupt_node_serves_nothing_wrong_and_loses_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("a");
    let backup = directory.path().join("backup");
    let at = free_address();
    let serve = ["--data-dir", path(&dir), "--listen", &at, "--engine", "redb", "--bootstrap"];
    let serve = [&serve[..], &super::LITTLE_LOG, &NO_CACHE].concat();
    let mut server = Server::start(&serve);
    ask(&["put", "balance", BALANCE], &at);
    for request in [["get", "balance"], ["backup", path(&backup)]] {
        checkpoint(&at);
        ask(&["put", "last", request[0]], &at);
        flip(&dir.join(FILE));
        let output = skiff(&[&request[..], &["--nodes", &at, "--timeout", "1s"]].concat());
        assert!(!output.status.success() && !backup.exists(), "{}", output_text(&output));
        follow_remedy(&mut server, &dir.join(FILE));
        server = Server::start(&serve);
        assert_eq!(ask(&["get", "balance"], &at).trim(), BALANCE);
        assert_eq!(ask(&["get", "last"], &at).trim(), request[0]);
    }
}
