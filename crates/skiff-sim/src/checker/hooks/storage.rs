//! Hooks for a node's log and data directory.

use skiff_replica::{
    Position, Term,
    core::{Entry, NodeId, Payload, Write, WriteId},
    storage::Recovered,
};

use crate::{
    checker::{
        Checked, Checkers,
        durable_log::{DurableLog, Survival},
        members,
        monotonic::Monotonic,
    },
    failure::must,
};

impl Checkers {
    /// A node issues a log write. Checks its entries, and records it as in flight.
    pub(crate) fn writes(&mut self, node: usize, write: &Write) -> Checked {
        let log = &mut self.logs[node];
        let verdict = match write.entries.first() {
            Some(first) => {
                let index = first.index.prev();
                let before = match write.begin_after {
                    Some(base) if base.index == index => Some(base.term),
                    _ => log.term_at(index),
                };
                let prev = before.unwrap_or_default();
                // Every log starts with the genesis at index 1 of term 1, which is a snapshot and
                // may be missing from the model. Index 0 has term 0.
                let prev = if index.0 <= 1 { Term(index.0) } else { prev };
                self.log_matching.observe(Position { term: prev, index }, &write.entries)
            }
            None => Ok(()),
        };
        log.in_flight = Some(write.clone());
        self.strict("log_matching", verdict)?;
        let verdict = self.processes[node].full_disk.writes(write);
        self.named("full_disk", verdict)?;
        // Only the leader that creates a membership entry decides on a promotion. Followers merely
        // store the entry.
        let observed = self.observed[node];
        for entry in
            write.entries.iter().filter(|entry| observed.leads && entry.term == observed.term)
        {
            if let Payload::Membership(members) = &entry.payload {
                let verdict = members::promotes(&self.logs, members, observed.elected);
                self.strict("members", verdict)?;
            }
        }
        Ok(())
    }

    /// A write is reported durable while `unsynced` file operations are still unsynced.
    pub(crate) fn written(&mut self, node: usize, write: &Write, unsynced: usize) -> Checked {
        self.logs[node].written(write);
        self.no_storm.record_durable(write.entries.len());
        let verdict = must(unsynced == 0 || self.is_relaxed, || {
            format!("a write was reported durable with {unsynced} unsynced operations")
        });
        self.named("durable_before_told", verdict)
    }

    /// The log has refused a write as a whole, so a later recovery must find no part of it.
    pub(crate) fn write_refused(&mut self, node: usize, write: WriteId) {
        self.logs[node].in_flight = None;
        self.processes[node].full_disk.refused(write);
    }

    /// A data directory was wiped. The node restarts with a new ID.
    pub(crate) fn wiped(&mut self, node: usize) {
        self.wiped.insert(self.logs[node].node);
        self.logs[node] = DurableLog::default();
        self.processes[node].monotonic = Monotonic::new(Term::ZERO);
    }

    /// A data directory was rolled back. Acknowledgements for the lost writes were valid when sent.
    pub(crate) fn rolled_back(&mut self, node: usize) {
        self.wiped.insert(self.logs[node].node);
        self.rolled_back.insert(node);
        self.processes[node].monotonic = Monotonic::new(Term::ZERO);
    }

    /// Checks the state that a process recovered from its data directory. Returns how much of the
    /// write that was in flight has survived.
    pub(crate) fn recovered(
        &mut self,
        node: usize,
        id: NodeId,
        state: &Recovered,
    ) -> Checked<Survival> {
        let log = &mut self.logs[node];
        log.node = id;
        let survival = log.recovered(state, |at| self.state_machine_safety.is_committed(at));
        let is_old = self.rolled_back.remove(&node);
        match survival {
            // The simulator itself has destroyed durable data, so the model restarts from the
            // result.
            Err(_) if self.is_relaxed || is_old => {
                log.adopt(state);
                Ok(Survival::NoWrite)
            }
            survival => self.named("recovery", survival),
        }
    }

    /// Checks an entry that was read back from disk.
    pub(crate) fn read_back(&self, node: usize, entry: &Entry) -> Checked {
        self.strict("recovery", self.logs[node].check_read(entry))
    }
}
