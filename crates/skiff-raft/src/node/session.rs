//! Sessions on a local node, in which a command executes once however often it is retried.

use std::{fmt, time::Duration};

use bytes::Bytes;
use skiff_replica::{CommandError, Outcome, SessionAsk, SessionId, Snapshots, encode_command};
use tokio::time::Instant;

use super::Node;
use crate::{
    backoff::Backoff,
    clock::deadline_after,
    driver::{mailbox::Request, reply},
    response::{IN_DOUBT, decode_response, decode_u64, merge_outcome},
};

/// The delay before a retry.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// A session, from [`Node::session`]. It runs one command at a time and numbers them. The cluster
/// caches each response until the session's next command. A command whose outcome is unknown can
/// therefore be [retried](Self::retry), through this node or [another](Self::switch_to), and still
/// executes once.
///
/// An idle session expires after its [timeout](crate::Options::session_timeout), measured in log
/// time, which does not advance while there is no leader. Dropping this value does not close the
/// session; [`end`](Self::end) does.
pub struct Session<M: Snapshots> {
    node: Node<M>,
    id: SessionId,
    /// The sequence number of the latest command.
    number: u64,
    /// The latest command, until its outcome is known.
    pending: Option<Pending>,
}

struct Pending {
    command: Bytes,
    /// The error of an earlier attempt that may have been applied.
    doubt: Option<CommandError>,
}

impl<M: Snapshots> fmt::Debug for Session<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, number, .. } = self;
        f.debug_struct("Session").field("id", id).field("number", number).finish_non_exhaustive()
    }
}

impl<M: Snapshots> Session<M> {
    pub(crate) async fn begin(node: Node<M>) -> Result<Self, CommandError> {
        let options = node.options();
        let timeout = options.session_timeout;
        let deadline = options.command_timeout;
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX).max(1);
        let answer =
            node.in_session(SessionAsk::Begin { timeout_ms }, deadline_after(deadline)).await?;
        let id = SessionId(decode_u64(&answer)?);
        Ok(Self { node, id, number: 0, pending: None })
    }

    /// The session's ID, which is unique in its cluster.
    #[must_use]
    pub const fn id(&self) -> SessionId {
        self.id
    }

    /// Continues the session through another node of the same cluster.
    pub fn switch_to(&mut self, node: &Node<M>) {
        self.node = node.clone();
    }

    /// Executes a command once, and returns the state machine's response. Retries transient
    /// failures within the [command timeout](crate::Options::command_timeout).
    ///
    /// This supersedes an earlier command whose outcome is unknown: if that one has not been
    /// applied before this one, it never will be.
    ///
    /// # Errors
    ///
    /// As [`Node::command`]. If the [outcome](CommandError::outcome) is unknown, the command can be
    /// [retried](Self::retry). An [expired](CommandError::SessionExpired) session cannot be used
    /// again.
    pub async fn command(
        &mut self,
        command: impl Into<M::Command>,
    ) -> Result<M::Response, CommandError> {
        let command = encode_command::<M>(command.into())?;
        self.number += 1;
        self.pending = Some(Pending { command, doubt: None });
        self.run().await
    }

    /// Retries the latest command. If it has been applied, returns the cached response.
    ///
    /// # Errors
    ///
    /// As [`command`](Self::command), or [`CommandError::Acknowledged`] if the outcome is already
    /// known.
    pub async fn retry(&mut self) -> Result<M::Response, CommandError> {
        self.run().await
    }

    /// Closes the session, and frees its state in the cluster.
    ///
    /// # Errors
    ///
    /// As [`Node::command`]. The session is then left to expire.
    pub async fn end(self) -> Result<(), CommandError> {
        let deadline = deadline_after(self.node.options().command_timeout);
        self.node.in_session(SessionAsk::End { session: self.id.0 }, deadline).await.map(drop)
    }

    /// Sends the pending command until it succeeds, fails for good, or the command timeout expires.
    /// The command stays pending if its outcome is unknown, so that `retry` can send it again.
    async fn run(&mut self) -> Result<M::Response, CommandError> {
        let deadline = deadline_after(self.node.options().command_timeout);
        let Some(pending) = &mut self.pending else { return Err(CommandError::Acknowledged) };
        let mut backoff = Backoff::new();
        loop {
            let session = self.id.0;
            let number = self.number;
            let ask = SessionAsk::Command { session, number, command: pending.command.clone() };
            // If this future is dropped during the attempt, the outcome is unknown.
            let before = pending.doubt.replace(IN_DOUBT);
            let answer = self.node.in_session(ask, deadline).await;
            pending.doubt = before;
            let error = match answer {
                Ok(response) => {
                    self.pending = None;
                    return decode_response::<M>(&response);
                }
                Err(error) => error,
            };
            let is_busy = matches!(error, CommandError::Busy { .. });
            let mut again =
                should_retry(&error, pending.doubt.is_some()) && Instant::now() < deadline;
            let error = merge_outcome(&mut pending.doubt, error);
            if again && is_busy {
                again = backoff.wait(deadline).await;
            } else if again {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            if !again {
                if error.outcome() != Outcome::Unknown {
                    self.pending = None;
                }
                return Err(error);
            }
        }
    }
}

/// Whether to retry after this error. Only a retry can resolve an attempt that is in doubt, so such
/// a command also waits for an election, unless another node is known to lead.
const fn should_retry(error: &CommandError, is_doubtful: bool) -> bool {
    match error {
        CommandError::LeadershipLost { .. }
        | CommandError::Disconnected
        | CommandError::Busy { .. } => true,
        CommandError::NotLeader { leader } => is_doubtful && leader.is_none(),
        // If the stopped node is the local one, the next attempt reports `NotApplied`.
        CommandError::Stopped { outcome, .. } => !matches!(outcome, Outcome::NotApplied),
        _ => false,
    }
}

/// Helpers for sessions.
impl<M: Snapshots> Node<M> {
    async fn in_session(&self, ask: SessionAsk, deadline: Instant) -> Result<Bytes, CommandError> {
        let (reply, answer) = reply::channel();
        let timeout = deadline.saturating_duration_since(Instant::now());
        self.shared().mailbox.request(Request::Session { ask, timeout, reply })?;
        answer
            .await
            .unwrap_or(Err(CommandError::Stopped { outcome: Outcome::Unknown, position: None }))
    }
}

#[cfg(test)]
mod tests {
    use skiff_replica::Leader;

    use super::*;

    #[test]
    fn command_with_unknown_outcome_is_retried_while_leaderless() {
        let nobody = CommandError::NotLeader { leader: None };
        assert!(should_retry(&nobody, true) && !should_retry(&nobody, false));
        let another = Leader { name: "b".to_owned(), address: "b:1".to_owned() };
        assert!(!should_retry(&CommandError::NotLeader { leader: Some(another) }, true));
    }
}
