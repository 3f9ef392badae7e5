//! Where leaders write their environment into the log, each does so before its first command,
//! and with a date that is not before the start of the run.

use skiff_replica::{
    Environment, HoldChange, Term,
    core::{Entry, Payload},
};

use crate::failure::{Verdict, must};

/// The wall clock at the start of a run, in nanoseconds since the Unix epoch.
pub(crate) const START_DATE: u64 = 1_700_000_000_000_000_000;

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
        if let Payload::Session(bytes) = &entry.payload
            && let Some(environment) = Environment::decode(bytes)
        {
            self.term = entry.term;
            return must(environment.unix_time >= START_DATE, || {
                format!("entry {} has a date before the start of the run", entry.position())
            });
        }
        match &entry.payload {
            // It runs no command, and may use space that the environment entry may not.
            Payload::Session(bytes) if HoldChange::decode(bytes).is_some() => Ok(()),
            Payload::Command(_) | Payload::Session(_) if self.are_expected => {
                must(self.term == entry.term, || {
                    format!("entry {} precedes the environment entry of its term", entry.position())
                })
            }
            _ => Ok(()),
        }
    }
}
