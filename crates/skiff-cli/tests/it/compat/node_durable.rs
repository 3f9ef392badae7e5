//! Writes a durable state machine with the Node.js package. Its `test/compat-durable.test.js` opens
//! the directory.

use std::process::Command;

use super::write::output;
use crate::common::{finish, output_text};

#[test]
#[ignore = "run by compat/write-fixtures"]
fn write_fixture() {
    let root = output("node-durable");
    let mut script = Command::new("node");
    script.arg("../../bindings/node/test/support/fixture-durable.js").arg(&root);
    // The script ends by killing itself, so its last file shows whether it succeeded.
    let printed = output_text(&finish(script));
    assert!(root.join("locks.json").exists(), "{printed}");
}
