//! Starts that `skiff serve` refuses. Each error must give the cause and the remedy.

use std::fs;

use crate::common::{Cluster, Server, free_address, output_text, path, segments, skiff};

/// The directory of a single node that was killed after a write.
fn written(listen: &str) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("data");
    let args = ["--listen", listen, "--data-dir", path(&dir), "--bootstrap", "--id", "solo"];
    let mut server = Server::start(&args);
    server.wait_for_line("leads in term");
    let put = skiff(&["put", "key", "value", "--nodes", listen]);
    assert!(put.status.success(), "{}", output_text(&put));
    server.kill();
    directory
}

const FAILED: i32 = 1;
const USAGE: i32 = 2;
const CORRUPT: i32 = 5;
const LISTEN: i32 = 6;

/// Starts a node on the directory, asserts that it exits with code `exit`, and returns its output.
fn refused(exit: i32, directory: &tempfile::TempDir, listen: &str, more: &[&str]) -> String {
    let dir = directory.path().join("data");
    let args = ["serve", "--listen", listen, "--data-dir", path(&dir)];
    let output = skiff(&[&args[..], more].concat());
    assert_eq!(output.status.code(), Some(exit), "{}", output_text(&output));
    output_text(&output)
}

fn assert_mentions(text: &str, all: &[&str]) {
    for one in all {
        assert!(text.contains(one), "`{one}` is missing in: {text}");
    }
}

#[test]
fn empty_directory_without_peers_is_refused_and_suggests_bootstrap_or_dev() {
    let directory = tempfile::tempdir().unwrap();
    assert_mentions(&refused(USAGE, &directory, &free_address(), &[]), &["--bootstrap", "--dev"]);
}

#[test]
fn a_file_in_place_of_the_directory_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("data"), "a file").unwrap();
    let text = refused(FAILED, &directory, &free_address(), &["--bootstrap"]);
    assert_mentions(&text, &[path(&directory.path().join("data"))]);
}

#[cfg(target_os = "linux")]
#[test]
fn a_directory_that_cannot_be_written_to_is_refused_by_name() {
    let dir = "/proc/skiff";
    let listen = free_address();
    let output = skiff(&["serve", "--listen", &listen, "--data-dir", dir, "--bootstrap"]);
    assert_eq!(output.status.code(), Some(1), "{}", output_text(&output));
    assert_mentions(&output_text(&output), &[dir]);
}

#[test]
fn a_port_in_use_is_refused_by_name() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let directory = tempfile::tempdir().unwrap();
    assert_mentions(
        &refused(LISTEN, &directory, &address, &["--bootstrap"]),
        &[&address, "in use"],
    );
}

#[test]
fn listening_off_loopback_needs_insecure() {
    let directory = tempfile::tempdir().unwrap();
    assert_mentions(&refused(LISTEN, &directory, "0.0.0.0:0", &["--bootstrap"]), &["--insecure"]);
}

#[test]
fn second_process_on_a_directory_reports_the_lock_holders_pid() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("data");
    let listen = free_address();
    let mut server = Server::start(&["--listen", &listen, "--data-dir", path(&dir), "--bootstrap"]);
    server.wait_for_line("leads in term");
    let text = refused(FAILED, &directory, &free_address(), &["--bootstrap"]);
    assert_mentions(&text, &["in use", &server.pid().to_string()]);
}

#[test]
fn the_directory_of_another_node_or_cluster_is_refused() {
    let listen = free_address();
    let directory = written(&listen);
    assert_mentions(&refused(FAILED, &directory, &listen, &["--id", "other"]), &["solo", "other"]);
    assert_mentions(
        &refused(FAILED, &directory, &listen, &["--cluster", "else"]),
        &["skiff", "else"],
    );
}

#[test]
fn segments_gone_identity_left() {
    let listen = free_address();
    let directory = written(&listen);
    segments(&directory.path().join("data")).iter().for_each(|file| fs::remove_file(file).unwrap());
    assert_mentions(&refused(CORRUPT, &directory, &listen, &["--bootstrap"]), &["lost data"]);
}

#[test]
fn directory_with_segments_but_no_identity_is_refused() {
    let listen = free_address();
    let directory = written(&listen);
    fs::remove_file(directory.path().join("data").join("IDENTITY")).unwrap();
    assert_mentions(
        &refused(CORRUPT, &directory, &listen, &["--bootstrap"]),
        &["lost data", "IDENTITY"],
    );
}

#[test]
fn corrupt_identity_file_is_refused() {
    let listen = free_address();
    let directory = written(&listen);
    let file = directory.path().join("data").join("IDENTITY");
    let mut bytes = fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&file, bytes).unwrap();
    assert_mentions(&refused(CORRUPT, &directory, &listen, &["--bootstrap"]), &["IDENTITY"]);
}

#[test]
fn a_flipped_bit_in_an_acknowledged_record_is_refused_with_file_offset_and_index() {
    let listen = free_address();
    let directory = written(&listen);
    let dir = directory.path().join("data");
    // On a slow machine, a digest entry precedes the put.
    let exported = skiff(&["log", "export", "--json", path(&dir)]);
    let lines = serde_json::Deserializer::from_slice(&exported.stdout).into_iter();
    let mut entries = lines.map(Result::<serde_json::Value, _>::unwrap);
    let put = entries.find(|it| it["holds"].as_str().is_some_and(|it| it.starts_with("put")));
    let index = put.unwrap()["index"].clone();
    // A later batch proves that the one before it was synced.
    let args = ["--listen", &listen, "--data-dir", path(&dir)];
    let mut server = Server::start(&args);
    server.wait_for_line("leads in term");
    assert!(skiff(&["put", "later", "value", "--nodes", &listen]).status.success());
    server.kill();
    let file = segments(&dir).remove(0);
    let mut bytes = fs::read(&file).unwrap();
    let at = bytes.windows(5).position(|window| window == b"value").unwrap();
    bytes[at] ^= 1;
    fs::write(&file, &bytes).unwrap();
    assert_mentions(
        &refused(CORRUPT, &directory, &listen, &[]),
        &[path(&file), "at byte", &format!("entries {index} to {index} are lost")],
    );
    let verify = skiff(&["log", "verify", path(&dir)]);
    assert_eq!(verify.status.code(), Some(5), "{}", output_text(&verify));
    let now = fs::read(&file).unwrap();
    let is_kept = |(was, is): (&u8, &u8)| was == is || *was == 0;
    assert!(bytes.iter().zip(&now).all(is_kept), "nothing that was written is overwritten");
}

#[test]
fn unrelated_file_in_the_data_directory_is_ignored() {
    let listen = free_address();
    let directory = written(&listen);
    let dir = directory.path().join("data");
    fs::write(dir.join("notes.txt"), [0xff; 1000]).unwrap();
    let mut server = Server::start(&["--listen", &listen, "--data-dir", path(&dir)]);
    server.wait_for_line("leads in term");
    assert!(output_text(&skiff(&["get", "key", "--nodes", &listen])).contains("value"));
    assert!(dir.join("notes.txt").exists());
}

#[test]
fn invalid_settings_are_refused_with_their_values() {
    let directory = tempfile::tempdir().unwrap();
    let listen = free_address();
    let more =
        ["--bootstrap", "--min-election-timeout-ms", "200", "--max-election-timeout-ms", "150"];
    assert_mentions(&refused(USAGE, &directory, &listen, &more), &["200ms", "150ms"]);
    let more = ["--bootstrap", "--heartbeat-ms", "150", "--min-election-timeout-ms", "150"];
    assert_mentions(
        &refused(USAGE, &directory, &listen, &more),
        &["min election timeout (150ms)", "heartbeat"],
    );
    assert_mentions(
        &refused(USAGE, &directory, &listen, &["--bootstrap", "--id", ""]),
        &["the id must not be empty"],
    );
    let more = ["--peers", "127.0.0.1:1,127.0.0.1:1"];
    assert_mentions(&refused(USAGE, &directory, &listen, &more), &["127.0.0.1:1", "twice"]);
}

#[test]
fn duplicate_node_name_is_rejected() {
    let cluster = Cluster::new();
    let mut servers: Vec<Server> = (0..3)
        .map(|node| {
            let dir = cluster.dir(node);
            let nodes = cluster.nodes();
            let listen = &cluster.addresses[node];
            let args = ["--listen", listen, "--data-dir", path(&dir), "--peers", &nodes];
            Server::start(&[&args[..], &["--id", "same"]].concat())
        })
        .collect();
    let line = servers[0].wait_for_line("is already named `same`");
    // The message has the addresses of both the rejected node and the node that owns the name.
    let named = cluster.addresses.iter().filter(|address| line.contains(*address)).count();
    assert_eq!(named, 2, "{line}");
    assert!(servers.iter_mut().all(Server::runs), "they wait, to be corrected one at a time");
}
