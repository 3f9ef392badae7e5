//! A finer view of a batch, for an engine that reads [`Environment`] entries and may commit a batch
//! in several transactions. Internal; not a stable API.

use bytes::Bytes;
use skiff_core::{Index, Payload, Secret};

use super::Batch;
use crate::{
    machine::{At, Encoded, StateMachine, Stored},
    sessions::Environment,
    types::MachineError,
};

/// An entry that the engine must apply.
#[derive(Clone, Debug)]
pub enum Step {
    /// A command, which needs a response. It is encoded, so that it can be applied again after a
    /// rollback.
    Command {
        /// The command.
        encoded: Bytes,
        /// The entry's position and time.
        at: At,
    },
    /// Needs no response.
    Environment {
        /// The leader's wall clock and the members' lowest version.
        environment: Environment,
        /// Whether the entry has the form of feature level 7.
        is_second_form: bool,
        /// The entry's position and time.
        at: At,
    },
    /// The cluster's first secret, at which the rules of feature level 8 start. Needs no response.
    Secret {
        /// The secret.
        secret: Secret,
        /// The entry's position and time.
        at: At,
    },
}

impl<M: StateMachine> Batch<'_, M> {
    /// Like [`next_command`](Self::next_command), but also returns environment entries and the
    /// first secret.
    #[doc(hidden)]
    pub fn next_step(&mut self) -> Result<Option<Step>, MachineError> {
        if let Some(failure) = &self.progress.failed {
            return Err(failure.error.clone());
        }
        self.take_step().map_err(|error| self.fail(error))
    }

    fn take_step(&mut self) -> Result<Option<Step>, MachineError> {
        self.ensure_answered()?;
        while let Some(entry) = self.entries.next(&mut self.progress.last) {
            if let Payload::Secret(secret) = entry.payload
                && self.sessions.secret().is_none()
            {
                self.sessions.offer_secret(entry.index, secret);
                return Ok(Some(Step::Secret { secret, at: self.context_of(entry) }));
            }
            self.progress.strictness.pass(entry);
            let (Payload::Command(bytes) | Payload::Session(bytes)) = &entry.payload else {
                continue;
            };
            self.progress.current = entry.index;
            let at = self.context_of(entry);
            let command = match entry.payload {
                Payload::Session(_) => self.apply_session_entry(entry, bytes)?,
                _ => Some(bytes.clone()),
            };
            if let Some(encoded) = command {
                // The engine decodes the command itself, and leniently.
                if M::Command::SKIPS_FIELDS && self.progress.strictness.is_strict {
                    M::Command::decode_strict(&encoded)?;
                }
                self.progress.taken.push(entry.index);
                return Ok(Some(Step::Command { encoded, at }));
            }
            if let Some(environment) = Environment::decode(bytes) {
                let is_second_form = Environment::is_second_form(bytes);
                return Ok(Some(Step::Environment { environment, is_second_form, at }));
            }
        }
        Ok(None)
    }

    /// The [record](Self::stored) of the entries after `after` and up to `last`, whose commands
    /// must all have their responses. After a restart, they count as a batch of their own.
    #[doc(hidden)]
    #[must_use]
    pub fn stored_between(&self, after: Index, last: Index) -> Bytes {
        let range = after.next()..last.next();
        let executed = &self.progress.executed;
        let start = executed.partition_point(|(index, _)| *index < range.start);
        let end = executed.partition_point(|(index, _)| *index < range.end);
        let answers = executed[start..end].to_vec();
        let rejected = self.rejected_within(&range);
        let items = self.progress.emitting.range(range);
        let emitted = items.map(|(index, items)| (*index, items.to_emitted())).collect();
        Stored { version: M::VERSION, last, answers, emitted, rejected }.encode()
    }
}
