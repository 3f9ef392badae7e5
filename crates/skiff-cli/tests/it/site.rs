//! A temporary directory in which commands run, and the address of its one node.

use std::{
    path::PathBuf,
    process::{Command, Output},
};

use tempfile::TempDir;

use crate::common::{command, finish, free_address, output_text};

pub(crate) struct Site {
    pub(crate) dir: TempDir,
    pub(crate) address: String,
}

impl Site {
    pub(crate) fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap(), address: free_address() }
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = command(&line.split(' ').collect::<Vec<_>>());
        command.current_dir(&self.dir).env("SKIFF_NODES", &self.address);
        command
    }

    pub(crate) fn run(&self, line: &str) -> Output {
        finish(self.command(line))
    }

    #[track_caller]
    pub(crate) fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {}", output_text(&output));
        output_text(&output)
    }

    #[track_caller]
    pub(crate) fn fails(&self, line: &str, code: i32, text: &str) {
        let output = self.run(line);
        let is_expected = output.status.code() == Some(code) && output_text(&output).contains(text);
        assert!(is_expected, "{line}: {}: {}", output.status, output_text(&output));
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }
}
