//! Commands do not depend on the size of the main thread's stack, which is small on Windows.

use std::process::Command;

use crate::common::{SKIFF, Server, finish, free_address, output_text};

#[test]
fn commands_run_with_a_main_stack_of_256_kib() {
    let dir = tempfile::tempdir().unwrap();
    let limited = |line: String| {
        let mut command = Command::new("sh");
        command.current_dir(&dir).args(["-c", "ulimit -s 256 && exec \"$0\" \"$@\"", SKIFF]);
        command.args(line.split(' '));
        command
    };
    let address = free_address();
    let mut server =
        Server::spawn(limited(format!("serve --bootstrap --data-dir data --listen {address}")));
    server.wait_for_line("listens on");
    for line in ["put key value", "backup copy"] {
        let output = finish(limited(format!("{line} --nodes {address} --timeout 30s")));
        assert!(output.status.success(), "{line}: {}", output_text(&output));
    }
}
