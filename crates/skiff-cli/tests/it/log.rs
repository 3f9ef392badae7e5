//! The output and findings of `skiff log` on the directory of a killed node.

use std::{fs, path::PathBuf};

use crate::common::{Server, free_address, output_text, path, segments, skiff};

/// The directory of a node that was killed after two writes.
struct Written {
    directory: tempfile::TempDir,
    listen: String,
    /// The contents of `SYNCED` before the last write.
    synced_before: Vec<u8>,
}

impl Written {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut written = Self { directory, listen: free_address(), synced_before: Vec::new() };
        let mut server = written.serve();
        for (key, value) in [("first", "one"), ("second", "two-of-two")] {
            written.synced_before = fs::read(written.dir().join("SYNCED")).unwrap();
            let put = skiff(&["put", key, value, "--nodes", &written.listen]);
            assert!(put.status.success(), "{}", output_text(&put));
        }
        server.kill();
        written
    }

    fn serve(&self) -> Server {
        let dir = self.dir();
        let args = ["--listen", &self.listen, "--data-dir", path(&dir), "--bootstrap"];
        let mut server = Server::start(&args);
        server.wait_for_line("leads in term");
        server
    }

    fn dir(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn verify(&self) -> (Option<i32>, String) {
        let output = skiff(&["log", "verify", path(&self.dir())]);
        (output.status.code(), output_text(&output))
    }
}

#[test]
fn log_dump_shows_each_entry_as_text_and_json() {
    let written = Written::new();
    let dir = written.dir();
    let words = output_text(&skiff(&["log", "dump", path(&dir)]));
    assert!(words.contains("put \"first\", 3 bytes"), "{words}");
    assert!(words.contains("put \"second\", 10 bytes"), "{words}");
    let output = skiff(&["log", "dump", path(&dir), "--json"]);
    assert!(output.status.success(), "{}", output_text(&output));
    let text = String::from_utf8(output.stdout).unwrap();
    let lines: Vec<serde_json::Value> =
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let entries: Vec<u64> = lines
        .iter()
        .filter(|line| line["what"] == "entry")
        .map(|line| line["index"].as_u64().unwrap())
        .collect();
    // The genesis is entry 1; the leader's first entry is 2.
    // Each command costs one entry, and one more if the log was idle for an election timeout.
    assert!(entries.len() >= 3 && [2, 3, 4, 5, 6].starts_with(&entries), "{entries:?}");
    assert_eq!(lines[0]["what"], "identity");
    assert_eq!(lines.last().unwrap()["what"], "end");
}

#[test]
fn torn_last_record_is_dropped_and_reported() {
    let written = Written::new();
    assert_eq!(written.verify().0, Some(0));
    let file = segments(&written.dir()).remove(0);
    let mut bytes = fs::read(&file).unwrap();
    let last = bytes.windows(10).position(|window| window == b"two-of-two").unwrap();
    // A power cut cannot shorten a preallocated file, so a short file means lost data.
    fs::write(&file, &bytes[..last + 3]).unwrap();
    let (code, text) = written.verify();
    assert!(code == Some(5) && text.contains("has lost data"), "{text}");
    // A torn write was never recorded as synced.
    fs::write(written.dir().join("SYNCED"), &written.synced_before).unwrap();
    bytes[last + 3..].fill(0);
    fs::write(&file, &bytes).unwrap();
    let (code, text) = written.verify();
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("looks torn"), "{text}");

    // The node discards the torn write, reports that, and keeps running.
    let mut server = written.serve();
    server.wait_for_line("looks torn");
    let get = |key| output_text(&skiff(&["get", key, "--nodes", &written.listen]));
    assert_eq!(get("first"), "one\n");
    assert!(get("second").contains("key `second` not found"));
    server.kill();
    let (code, text) = written.verify();
    assert!(code == Some(0) && !text.contains("torn"), "{text}");
}

#[test]
fn flipped_bit_in_the_last_acknowledged_write_stops_the_start() {
    let written = Written::new();
    // The node was killed before it could record the write as synced.
    fs::write(written.dir().join("SYNCED"), &written.synced_before).unwrap();
    let file = segments(&written.dir()).remove(0);
    let mut bytes = fs::read(&file).unwrap();
    let last = bytes.windows(10).position(|window| window == b"two-of-two").unwrap();
    bytes[last] ^= 1;
    fs::write(&file, &bytes).unwrap();
    let (code, text) = written.verify();
    assert!(code == Some(5) && text.contains("may have been acknowledged"), "{text}");

    let dir = written.dir();
    let args = ["serve", "--listen", &written.listen, "--data-dir", path(&dir), "--bootstrap"];
    let start = skiff(&args);
    let text = output_text(&start);
    assert!(
        start.status.code() == Some(5) && text.contains("may have been acknowledged"),
        "{text}"
    );
    assert!(fs::read(&file).unwrap() == bytes, "the refused log has changed");
}

#[test]
fn log_dump_shows_corruption_and_the_entries_after_it() {
    let written = Written::new();
    let file = segments(&written.dir()).remove(0);
    let mut bytes = fs::read(&file).unwrap();
    let first = bytes.windows(5).position(|window| window == b"first").unwrap();
    bytes[first] ^= 1;
    fs::write(&file, bytes).unwrap();
    let (code, text) = written.verify();
    assert_eq!(code, Some(5), "{text}");
    assert!(text.contains(path(&file)) && text.contains("at byte"), "{text}");
    let dump = skiff(&["log", "dump", path(&written.dir())]);
    assert_eq!(dump.status.code(), Some(5), "{}", output_text(&dump));
    let text = output_text(&dump);
    let corruption = text.find("CORRUPT");
    let behind = text.find("put \"second\"");
    assert!(corruption.is_some() && corruption < behind, "{text}");
}

#[test]
fn newer_directory_format_is_rejected_but_not_reported_as_corrupt() {
    let written = Written::new();
    let file = written.dir().join("IDENTITY");
    let mut bytes = fs::read(&file).unwrap();
    bytes[12..16].copy_from_slice(&7_u32.to_le_bytes());
    let checksum = crc32c::crc32c(&bytes[12..]);
    bytes[8..12].copy_from_slice(&checksum.to_le_bytes());
    fs::write(&file, bytes).unwrap();
    let (code, text) = written.verify();
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("format 7") && text.contains("upgrade"), "{text}");
    let dir = written.dir();
    let serve = skiff(&["serve", "--listen", &written.listen, "--data-dir", path(&dir)]);
    assert_eq!(serve.status.code(), Some(1), "{}", output_text(&serve));
    assert!(output_text(&serve).contains("format 7"), "{}", output_text(&serve));
}

#[test]
fn invalid_data_directory_is_reported_by_path() {
    for action in ["dump", "verify"] {
        let output = skiff(&["log", action, "/no/such/directory"]);
        assert_eq!(output.status.code(), Some(1), "{}", output_text(&output));
        assert!(output_text(&output).contains("/no/such/directory is not a directory"));
    }
    let empty = tempfile::tempdir().unwrap();
    let output = skiff(&["log", "verify", path(empty.path())]);
    assert!(output.status.success() && output_text(&output).contains("contains no data yet"));
}
