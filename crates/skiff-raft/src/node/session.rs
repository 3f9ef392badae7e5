//! Sessions on a local node, in which a command executes once however often it is retried.

use std::fmt;

use bytes::Bytes;
use skiff_replica::{CommandError, Outcome, SessionAsk, SessionId, Snapshots, encode_command};

use super::Node;
use crate::{
    IntoCommand,
    clock::deadline_after,
    response::{decode_response, decode_u64, without_effect},
    session_pool::SessionRoute,
};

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
        let answer = node.shared.send(SessionAsk::Begin { timeout_ms }, deadline_after(deadline));
        let answer = answer.await.map_err(without_effect)?;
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
    ///
    /// An attempt that finds its session expired has no effect, but the outcome of earlier attempts
    /// is then no longer known.
    pub async fn command<By>(
        &mut self,
        command: impl IntoCommand<M::Command, By>,
    ) -> Result<M::Response, CommandError> {
        let command = encode_command::<M>(command.into_command()?)?;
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
        self.node.shared.send(SessionAsk::End { session: self.id.0 }, deadline).await.map(drop)
    }

    /// Sends the pending command until it succeeds, fails for good, or the command timeout expires.
    /// The command stays pending if its outcome is unknown, so that `retry` can send it again.
    async fn run(&mut self) -> Result<M::Response, CommandError> {
        let deadline = deadline_after(self.node.options().command_timeout);
        let Some(pending) = &mut self.pending else { return Err(CommandError::Acknowledged) };
        let command = pending.command.clone();
        let ask = SessionAsk::Command { session: self.id.0, number: self.number, command };
        let result = self.node.shared.retry_in_session(&ask, &mut pending.doubt, deadline).await;
        if !result.as_ref().is_err_and(|error| error.outcome() == Outcome::Unknown) {
            self.pending = None;
        }
        decode_response::<M>(&result?)
    }
}
