//! Every request gets exactly one timely and correct response: a successful command is committed,
//! and a command that was rejected as having no effect has none.
//!
//! Commands are identified by their content, and equal commands may be sent several times. The
//! checker therefore counts: a command must not be committed more often than it was submitted
//! without being rejected. `world::clients::attempts` checks that responses are unique and timely.
//!
//! An indexed command must be at the index that it returns.

use std::collections::BTreeMap;

use skiff_replica::Index;

use crate::{
    failure::{Verdict, must},
    hash,
};

/// The possible outcomes of the attempts to run one command.
#[derive(Clone, Copy, Debug, Default)]
struct Attempts {
    /// The number of attempts that may have taken effect.
    open: u32,
    committed: u32,
    /// The index at which the command was first committed.
    index: Option<Index>,
    /// Whether the command was passed to a state machine.
    delivered: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Responses {
    by_command: BTreeMap<u64, Attempts>,
    /// The index of the newest command passed to a state machine.
    newest: Index,
}

impl Responses {
    /// A client submits a command.
    pub(crate) fn submitted(&mut self, command: &[u8]) {
        self.by_command.entry(hash::of(command)).or_default().open += 1;
    }

    /// An attempt is rejected: it had no effect and will have none.
    pub(crate) fn refused(&mut self, command: &[u8]) -> Verdict {
        let attempts = self.by_command.entry(hash::of(command)).or_default();
        attempts.open = attempts.open.saturating_sub(1);
        attempts.check()
    }

    /// The command is reported as successful.
    pub(crate) fn succeeded(&self, command: &[u8]) -> Verdict {
        let committed =
            self.by_command.get(&hash::of(command)).map_or(0, |attempts| attempts.committed);
        must(committed > 0, || "a command succeeded without being committed".to_owned())
    }

    /// The command at `index` is passed to a state machine.
    pub(crate) fn delivered(&mut self, index: Index, command: &[u8]) {
        if index > self.newest {
            self.newest = index;
            self.by_command.entry(hash::of(command)).or_default().delivered = true;
        }
    }

    /// The command is reported as applied, with the response lost.
    pub(crate) fn response_lost(&self, command: &[u8]) -> Verdict {
        let delivered =
            self.by_command.get(&hash::of(command)).is_some_and(|attempts| attempts.delivered);
        must(delivered, || {
            "a command was reported as applied, but no state machine received it".to_owned()
        })
    }

    /// The index at which the command was first committed, if any.
    pub(crate) fn index_of(&self, command: &[u8]) -> Option<Index> {
        self.by_command.get(&hash::of(command))?.index
    }

    /// The command's index, if it was committed exactly once.
    pub(crate) fn only_index_of(&self, command: &[u8]) -> Option<Index> {
        let attempts = self.by_command.get(&hash::of(command))?;
        attempts.index.filter(|_| attempts.committed == 1)
    }

    /// Records a commit of the command at `index`.
    pub(crate) fn committed(&mut self, command: &[u8], index: Index) -> Verdict {
        let attempts = self.by_command.entry(hash::of(command)).or_default();
        attempts.index.get_or_insert(index);
        attempts.committed += 1;
        attempts.check()
    }
}

impl Attempts {
    fn check(self) -> Verdict {
        must(self.committed <= self.open, || {
            format!(
                "a command was committed {} times, but only {} attempts could have taken effect",
                self.committed, self.open
            )
        })
    }
}
