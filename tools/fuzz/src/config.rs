//! Fuzzes the TOML configuration file of `skiff serve`.

use std::fs;

use crate::trace::trace;

/// The exit code of an invalid configuration.
const USAGE: u8 = 2;

/// Loads a file. Either it is rejected with a usage error, or its `--check-config` output loads
/// with the same values. The text encoding must not affect the result.
pub fn target(data: &[u8]) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("skiff.toml");
    let load = |bytes: &[u8]| {
        fs::write(&path, bytes).expect("a temporary file");
        skiff_cli::check_file(&path)
    };
    let loaded = load(data);
    trace(&loaded);
    let lines = match &loaded {
        Ok(lines) => lines,
        Err((exit, message)) => return assert!(*exit == USAGE && !message.is_empty(), "{message}"),
    };
    let printed = lines.join("\n");
    let again =
        load(printed.as_bytes()).unwrap_or_else(|(_, error)| panic!("{error}, in:\n{printed}"));
    assert_eq!(values(&again), values(lines));
    if let Ok(text) = str::from_utf8(data) {
        let units = [0xfeff].into_iter().chain(text.encode_utf16());
        assert_eq!(load(&units.flat_map(u16::to_le_bytes).collect::<Vec<_>>()), loaded);
    }
}

/// The lines without the comment that names their source.
fn values(lines: &[String]) -> Vec<Option<&str>> {
    lines.iter().map(|line| Some(line.rsplit_once(" # ")?.0)).collect()
}
