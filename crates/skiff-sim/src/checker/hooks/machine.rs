//! Hooks for a node's state machine: the entries that it applies, and its snapshots.

use bytes::Bytes;
use skiff_replica::{
    Answer, Environment, HoldChange, Index, LogTime, Position, RESTART_REJECTIONS, SessionEntry,
    core::{Entry, Membership, Payload, Raft},
};

use crate::{
    checker::{Checked, Checkers, durable_log::entry_hash},
    hash,
};

impl Checkers {
    /// An entry is passed to a state machine.
    pub(crate) fn applies(&mut self, node: usize, entry: &Entry, raft: &Raft) -> Checked {
        if let Payload::Command(bytes) = &entry.payload {
            self.responses.delivered(entry.index, bytes);
        }
        let verdict = self.processes[node].monotonic.applies(entry.index, raft);
        self.strict("monotonic", verdict)
    }

    /// A state machine has applied an entry and returned `response`.
    pub(crate) fn applied(
        &mut self,
        node: usize,
        entry: &Entry,
        response: Option<&Bytes>,
    ) -> Checked {
        let response = response.map(|bytes| hash::of(bytes));
        let at = entry.position();
        let hash = entry_hash(entry);
        let first = self.state_machine_safety.is_first(at.index);
        let verdict = self.state_machine_safety.applied(node, at, hash, response);
        self.strict("state_machine_safety", verdict)?;
        if let Payload::Membership(members) = &entry.payload {
            self.members.applied(at.index, members);
        }
        let verdict = self.log_times.applied(entry);
        self.strict("log_time", verdict)?;
        // Every node applies the entry, and again after a restart, but it was committed only once.
        if first {
            let verdict = self.environments.committed(entry);
            self.strict("environment", verdict)?;
        }
        match &entry.payload {
            Payload::Command(bytes) if first => self.command_committed(bytes, entry),
            _ => Ok(()),
        }
    }

    /// A timer or a client must account for each committed command.
    fn command_committed(&mut self, command: &[u8], entry: &Entry) -> Checked {
        let by_timer = self.timers.committed(hash::of(command), entry);
        // A timer's command has no client, so a valid firing counts as its submission.
        if by_timer == Some(Ok(())) {
            self.responses.submitted(command);
        }
        // A client may have sent an equal command. An invalid firing is therefore a violation only
        // if no client's attempt accounts for the entry either.
        match (self.responses.committed(command, entry.index), by_timer) {
            (Err(_), Some(Err(text))) => self.strict("timers", Err(text)),
            (verdict, _) => self.strict("answers", verdict),
        }
    }

    /// A node has applied a session entry. Changes of feed holds and environment entries use the
    /// same kind of payload, and are not passed to the session model.
    pub(crate) fn session_applied(
        &mut self,
        node: usize,
        entry: &Entry,
        bytes: &Bytes,
        answer: &Answer,
    ) -> Checked {
        // The outcome stands in for the response, so that all nodes must agree on it.
        let outcome = (answer.executed, &answer.result);
        let outcome = Bytes::from(format!("{outcome:?}"));
        self.applied(node, entry, Some(&outcome))?;
        if let Some(change) = HoldChange::decode(bytes) {
            self.holds.applied(entry.index, &change);
            return Ok(());
        }
        if Environment::decode(bytes).is_some() || bytes == RESTART_REJECTIONS {
            return Ok(());
        }
        let verdict = match SessionEntry::decode(bytes) {
            Ok(operation) => self.sessions.applied(entry, &operation, answer),
            Err(error) => Err(error.to_string()),
        };
        self.strict("sessions", verdict)
    }

    /// A state machine was restored to its state at `index`.
    pub(crate) fn restored(&mut self, node: usize, index: Index) {
        self.state_machine_safety.restored(node, index);
    }

    /// A running state machine installed a snapshot that ends at `index`.
    pub(crate) fn installed(&mut self, node: usize, index: Index) -> Checked {
        let verdict = self.state_machine_safety.installed(node, index);
        self.strict("state_machine_safety", verdict)
    }

    /// Checks the state that a state machine exports or installs at `at`.
    pub(crate) fn state(&mut self, at: Position, state: &[u8]) -> Checked {
        let verdict = self.snapshots.state(at, hash::of(state));
        self.strict("snapshots", verdict)
    }

    /// Whether the state at `at` has not been observed yet. Always `false` with relaxed checks.
    pub(crate) fn is_first_state(&self, at: Position) -> bool {
        !self.is_relaxed && self.snapshots.is_first(at.index)
    }

    /// Checks the log time of a snapshot that ends at `at`.
    pub(crate) fn snapshot_time(&self, at: Position, time: LogTime) -> Checked {
        self.strict("snapshots", self.log_matching.check_log_time(at, time))
    }

    /// Checks the membership that a snapshot ending at `end` contains, or that its receiver adopts.
    pub(crate) fn snapshot_members(&self, end: Index, members: &Membership) -> Checked {
        self.strict("members", self.members.snapshot(end, members))
    }
}
