//! Encodes a command, and sends it outside a session.

use bytes::Bytes;
use skiff_replica::{CommandError, Encoded, Outcome, StateMachine, transport::Ask};
use tokio::time::Instant;

use super::{
    cluster::Cluster,
    link::Attempt,
    retry::{Policy, Route},
};

/// An encoded command, with the state machine's description of it.
pub(super) struct Command {
    pub(super) bytes: Bytes,
    pub(super) required_version: u32,
    frees_space: bool,
}

impl Command {
    pub(super) fn of<M: StateMachine>(command: &M::Command) -> Result<Self, CommandError> {
        let bytes = command.encode().map_err(|error| CommandError::Undecodable {
            reason: error.reason,
            outcome: Outcome::NotApplied,
        })?;
        Ok(Self {
            bytes,
            required_version: M::required_version(command),
            frees_space: M::frees_space(command),
        })
    }
}

impl Cluster {
    /// Sends the command again only after an explicit refusal.
    pub(super) async fn command(
        &self,
        command: &Command,
        deadline: Instant,
    ) -> Result<Bytes, CommandError> {
        let ask = Ask::Command(command.bytes.clone());
        let route = Route::Leader { version: command.required_version };
        let (address, attempt) = self.retry(&ask, route, Policy::IfNotApplied, deadline).await;
        if matches!(attempt, Attempt::Lost | Attempt::TimedOut) {
            self.rotate(&address);
        }
        match attempt {
            Attempt::NotSent => {
                Err(CommandError::Timeout { outcome: Outcome::NotApplied, position: None })
            }
            attempt => attempt.into_command_result(),
        }
    }

    /// Names the cause of a timeout during which no node could be reached.
    pub(super) fn explain(&self, error: CommandError) -> CommandError {
        if let CommandError::Timeout { outcome: Outcome::NotApplied, .. } = error
            && let Some(reason) = self.why_unreachable()
        {
            return CommandError::Unreachable { reason };
        }
        error
    }

    /// The failure of each address, if all of them fail.
    pub(super) fn why_unreachable(&self) -> Option<String> {
        let errors = self.connection_errors();
        let failure = |address: &String| {
            let error = errors.iter().find(|error| error.address == *address)?;
            Some(format!("{address}: {}", error.reason))
        };
        let failures: Vec<String> = self.addresses.iter().map(failure).collect::<Option<_>>()?;
        Some(failures.join("; "))
    }

    /// A leader with a full disk opens no session, or clients that retry writes would use up its
    /// reserve. A command that frees space is then sent without one.
    pub(super) async fn or_without_session(
        &self,
        result: Result<Bytes, CommandError>,
        command: &Command,
        deadline: Instant,
    ) -> Result<Bytes, CommandError> {
        match result {
            Err(CommandError::Full { .. }) if command.frees_space => {
                self.command(command, deadline).await
            }
            result => result,
        }
    }
}
