//! Where leaders write their environment into the log, each does so before its first command.

use skiff_replica::{
    Environment, Term,
    core::{Entry, Payload},
};

use crate::failure::{Verdict, must};

#[derive(Debug, Default)]
pub(crate) struct Environments {
    /// Whether the plan makes leaders write such entries.
    pub(crate) are_expected: bool,
    /// The term of the last one.
    term: Term,
}

impl Environments {
    /// An entry is applied for the first time.
    pub(crate) fn committed(&mut self, entry: &Entry) -> Verdict {
        match &entry.payload {
            Payload::Session(bytes) if Environment::decode(bytes).is_some() => {
                self.term = entry.term;
                Ok(())
            }
            Payload::Command(_) | Payload::Session(_) if self.are_expected => {
                must(self.term == entry.term, || {
                    format!("entry {} precedes the environment entry of its term", entry.position())
                })
            }
            _ => Ok(()),
        }
    }
}
