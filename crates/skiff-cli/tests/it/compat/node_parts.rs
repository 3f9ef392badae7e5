//! Writes snapshots in parts with the Node.js package. Its `test/compat.test.js` opens them.

use std::process::Command;

use super::write::output;
use crate::common::{finish, output_text};

#[test]
#[ignore = "run by compat/write-fixtures"]
fn write_fixture() {
    let mut script = Command::new("node");
    script.arg("../../bindings/node/test/support/fixture-parts.js").arg(output("node-parts"));
    let ended = finish(script);
    assert!(ended.status.success(), "{}", output_text(&ended));
}
