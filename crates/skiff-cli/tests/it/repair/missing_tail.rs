//! The end of the log is destroyed after `kill -9`.

use std::{fs, path::Path};

use super::{key, value};
use crate::common::{
    Cluster, Server, eventually, free_address, output_text, path, segments, skiff,
};

const PAGE: usize = 4_096;
const KEYS: usize = 8;

fn put_keys(nodes: &str) {
    for number in 0..KEYS {
        let put = skiff(&["put", &key(number), &value(number), "--nodes", nodes, "--timeout=15s"]);
        assert!(put.status.success(), "{}", output_text(&put));
    }
}

/// The offset of the page with the last value.
fn last_page(segment: &[u8]) -> usize {
    let value = value(KEYS - 1);
    segment.windows(value.len()).position(|bytes| bytes == value.as_bytes()).unwrap() / PAGE * PAGE
}

/// Waits until the idle node has recorded that the last value is synced.
fn wait_until_recorded(dir: &Path) {
    let number = |bytes: &[u8], at: usize| u64::from_le_bytes(*bytes[at..].first_chunk().unwrap());
    let segment = fs::read(&segments(dir)[0]).unwrap();
    let batch = number(&segment, last_page(&segment) + 64);
    eventually(&format!("batch {batch} to be recorded"), || {
        let slots = fs::read(dir.join("SYNCED")).unwrap();
        slots.chunks(PAGE).any(|slot| number(slot, 32) >= batch)
    });
}

#[test]
fn a_single_node_refuses_a_log_whose_tail_is_missing() {
    let directory = tempfile::tempdir().unwrap();
    let listen = free_address();
    let dir = directory.path().join("data");
    let args = ["serve", "--listen", &listen, "--data-dir", path(&dir), "--bootstrap"];
    let mut server = Server::start(&args[1..]);
    server.wait_for_line("leads in term");
    put_keys(&listen);
    wait_until_recorded(&dir);
    server.kill();
    let file = segments(&dir).remove(0);
    let intact = fs::read(&file).unwrap();
    let last = last_page(&intact);
    for (from, byte) in [(last, 0), (last, 0xa5), (last - 5 * PAGE, 0), (2 * PAGE, 0)] {
        let mut bytes = intact.clone();
        bytes[from..last + PAGE].fill(byte);
        fs::write(&file, &bytes).unwrap();
        for output in [skiff(&["log", "verify", path(&dir)]), skiff(&args)] {
            assert_eq!(output.status.code(), Some(5), "{}", output_text(&output));
            assert!(
                output_text(&output).contains("the tail of the log"),
                "{}",
                output_text(&output)
            );
        }
        let plan = output_text(&skiff(&["recover", path(&dir), "--dry-run"]));
        assert!(plan.contains("every write after entry"), "{plan}");
        assert!(fs::read(&file).unwrap() == bytes, "the segment was changed");
    }
}

#[test]
fn a_node_whose_tail_is_missing_does_not_outvote_the_intact_copy() {
    let mut cluster = Cluster::bootstrapped();
    cluster.kill(2);
    put_keys(&cluster.addresses[..2].join(","));
    wait_until_recorded(&cluster.dir(1));
    (0..2).for_each(|node| cluster.kill(node));
    let file = segments(&cluster.dir(1)).remove(0);
    let mut bytes = fs::read(&file).unwrap();
    let last = last_page(&bytes);
    bytes[last..][..64 * PAGE].fill(0);
    fs::write(&file, bytes).unwrap();

    (1..3).for_each(|node| cluster.start(node));
    cluster.server(1).wait_for_line("the tail of the log");
    let put = skiff(&["put", "late", "value", "--nodes", &cluster.nodes(), "--timeout=1s"]);
    assert!(!put.status.success(), "{}", output_text(&put));
    cluster.start(0);
    for number in 0..KEYS {
        let get = cluster.run(&["get", &key(number)]);
        assert_eq!(
            String::from_utf8_lossy(&get.stdout).trim_end(),
            value(number),
            "{}",
            output_text(&get)
        );
    }
}
