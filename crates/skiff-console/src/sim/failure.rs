//! The error of `skiff sim`.

use std::{fmt::Display, io};

use crate::exit::Exit;

/// The reason why the command failed.
#[derive(Debug)]
pub struct Failure {
    /// The exit code.
    pub exit: Exit,
    /// The message for stderr.
    pub message: String,
}

impl Failure {
    pub(super) fn failed(error: impl Display) -> Self {
        Self { exit: Exit::Failed, message: error.to_string() }
    }

    /// The command line is invalid.
    pub fn usage(error: impl Display) -> Self {
        Self { exit: Exit::Usage, message: error.to_string() }
    }

    pub(super) fn corrupt(error: impl Display) -> Self {
        Self { exit: Exit::Corrupt, message: error.to_string() }
    }

    pub(super) fn interrupted() -> Self {
        Self { exit: Exit::Interrupted, message: "interrupted".to_owned() }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::failed(error)
    }
}
