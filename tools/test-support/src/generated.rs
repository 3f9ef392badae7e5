//! Keeps the generated parts of the manual current.

use std::{env, fs, path::Path};

/// Checks that `page`, a path in the repository, ends with `text`. With `UPDATE_GOLDENFILES=1`,
/// rewrites the page instead.
///
/// The page's hand-written part ends with the line `<!-- The rest is generated from SOURCE. -->`,
/// which tells an editor to change `source` instead of the page.
///
/// # Panics
///
/// If the page lacks that line, or is stale.
#[track_caller]
pub fn assert_generated(page: &str, source: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(page);
    // Git may convert the line ends on Windows.
    let stored = fs::read_to_string(&path).unwrap().replace("\r\n", "\n");
    let marker = format!("<!-- The rest is generated from {source}. -->");
    let Some((prose, _)) = stored.split_once(&marker) else {
        panic!("{page} lacks the line {marker}");
    };
    let current = format!("{prose}{marker}\n\n{}\n", text.trim());
    if env::var_os("UPDATE_GOLDENFILES").is_some() {
        fs::write(&path, current).unwrap();
    } else {
        assert!(stored == current, "{page} is stale; run this test with UPDATE_GOLDENFILES=1");
    }
}
