//! Passes several commands at once, to a state machine whose calls are expensive.
//!
//! # The problem
//!
//! A call into JavaScript costs far more than a command. But a session command changes the session
//! table when it is admitted, and the state machine may [end the batch](Batch::end_after) before it
//! has applied all the commands that it took. The table would then call a command executed that was
//! not, and the next batch would skip it.
//!
//! # The design
//!
//! A session command joins the others only if the table shows, without any change, that the command
//! will execute. Its admission is *deferred* until its response. The table thus goes through the same
//! states as if the commands were taken one by one. For example, the keys A, B, A and C yield the
//! commands A and B. The repetition of A needs a response, so it waits for the next call, which
//! answers it from the table and yields C.

use std::collections::BTreeSet;

use bytes::Bytes;
use skiff_core::{Entry, Index, Payload};

use super::Batch;
use crate::{
    machine::{At, StateMachine},
    sessions::{SessionEntry, SessionId},
    types::MachineError,
};

impl<M: StateMachine> Batch<'_, M> {
    /// Takes as many commands as can be applied before any needs a response; none at the end. Use
    /// it when calls into the state machine are expensive, and [respond](Self::respond_to) in
    /// order.
    pub fn next_commands(&mut self) -> Result<Vec<(M::Command, At)>, MachineError> {
        let Some(first) = self.next_command()? else { return Ok(Vec::new()) };
        let first_index = self.progress.current;
        let mut commands = vec![first];
        let mut sessions = BTreeSet::new();
        while let Some(entry) = self.entries.peek()
            && let Some(bytes) = self.take_ahead(entry, &mut sessions)
        {
            self.entries.skip();
            self.progress.current = entry.index;
            let command = self.progress.strictness.decode(&bytes);
            let command = command.map_err(|error| self.fail(error.into()))?;
            if M::EMITS {
                self.progress.taken.push(entry.index);
            }
            commands.push((command, self.context_of(entry)));
        }
        self.progress.unanswered = first_index..self.progress.current.next();
        Ok(commands)
    }

    /// The entry's command, if it is certain to execute. `sessions` are those of the deferred commands.
    fn take_ahead(&mut self, entry: &Entry, sessions: &mut BTreeSet<SessionId>) -> Option<Bytes> {
        let bytes = match &entry.payload {
            Payload::Command(command) => return Some(command.clone()),
            Payload::Session(bytes) => bytes,
            _ => return None,
        };
        let (session, command) = match SessionEntry::decode(bytes).ok()? {
            SessionEntry::Command { session, number, command }
                if self.sessions.is_new_command(session, number, entry.time) =>
            {
                (session, command)
            }
            SessionEntry::Keyed { key, limits, command }
                if self.sessions.can_open(key.session, sessions.len(), limits) =>
            {
                (key.session, command)
            }
            _ => return None,
        };
        // The table does not show the deferred commands yet, and this may be a retry of one.
        if !sessions.insert(session) {
            return None;
        }
        self.progress.deferred.push_back(entry.clone());
        Some(command)
    }

    /// Responds to the command at `index`.
    pub fn respond_to(&mut self, index: Index, response: M::Response) {
        self.progress.current = index;
        self.progress.unanswered.start = index.next();
        match self.admit_deferred(index) {
            Ok(()) => self.respond(response),
            Err(error) => drop(self.fail(error)),
        }
    }

    /// Admits the command at `index` to the table, if that was deferred.
    fn admit_deferred(&mut self, index: Index) -> Result<(), MachineError> {
        // The response would be cached for another command.
        let is_pending_skipped = self.progress.pending.is_some_and(|one| one.index != index);
        let next = self.progress.deferred.front().filter(|entry| entry.index <= index).cloned();
        if is_pending_skipped || next.as_ref().is_some_and(|entry| entry.index < index) {
            return Err(MachineError::new("the state machine responded to commands out of order"));
        }
        let Some(entry @ Entry { payload: Payload::Session(bytes), .. }) = &next else {
            return Ok(());
        };
        self.progress.deferred.pop_front();
        match self.apply_session_entry(entry, bytes)? {
            Some(_command) => Ok(()),
            None => Err(MachineError::new("the session table has refused an applied command")),
        }
    }
}
