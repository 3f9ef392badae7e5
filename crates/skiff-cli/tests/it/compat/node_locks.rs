//! Writes the locks of the Node.js package. Its `test/compat.test.js` opens them.

use std::process::Command;

use super::write::output;
use crate::common::{finish, said};

#[test]
#[ignore = "run by compat/write-fixtures"]
fn write_fixture() {
    let root = output("node-locks");
    let mut script = Command::new("node");
    script.arg("../../bindings/node/test/support/fixture-locks.js").arg(&root);
    // The script ends by killing itself, so its files show whether it succeeded.
    let printed = said(&finish(script));
    for file in ["json.locks.json", "v8.locks.json"] {
        assert!(root.join(file).exists(), "{printed}");
    }
}
