//! Commands that a node retries, and that still execute once.

use std::{pin::pin, time::Duration};

use bytes::Bytes;
use skiff_replica::{
    CommandError, CommandMode, Encoded, InstanceId, Outcome, SessionAsk, Snapshots, encode_command,
};
use tokio::time::{Instant, sleep, timeout};

use super::Node;
use crate::{
    IntoCommand,
    backoff::Backoff,
    clock::deadline_after,
    driver::{mailbox::Request, reply},
    key::keyed,
    response::{IN_DOUBT, decode_response, merge_outcome},
    session_pool::SessionRoute,
    startup::RunningNode,
};

/// The delay before a retry.
const RETRY_DELAY: Duration = Duration::from_millis(20);

impl<M: Snapshots> Node<M> {
    /// Like [`command`](Self::command), but retries until the
    /// [command timeout](crate::Options::command_timeout), and still executes once. It works on any
    /// member, for any number of concurrent calls, and across a change of leader.
    ///
    /// Each call borrows a [session](Self::session) from a pool that the node keeps.
    ///
    /// # Errors
    ///
    /// As [`command`](Self::command). The outcome is unknown only after a timeout or a stop, or if a
    /// command that [frees space](crate::StateMachine::frees_space) had to be sent without a session
    /// because the leader's disk is full. A follower then needs
    /// [`forward_commands`](crate::Builder::forward_commands).
    #[doc(alias = "exactly once")]
    pub async fn command_once<By>(
        &self,
        command: impl IntoCommand<M::Command, By>,
    ) -> Result<M::Response, CommandError> {
        self.command_once_within(command.into_command()?, None, self.options().command_timeout)
            .await
    }

    /// Like [`command_once`](Self::command_once), with the caller's key for the command, such as an
    /// HTTP `Idempotency-Key`. A repetition with that key gets the recorded response and has no effect,
    /// through any member and also after restarts.
    ///
    /// The cluster remembers a key for the leader's [session timeout](crate::Builder::session_timeout),
    /// one hour by default, and counts it as a [session](crate::Builder::max_sessions). All callers
    /// share one space of keys, so prefix a key with its user if users do not trust each other.
    ///
    /// The time counts from the key's first use, and a restore keeps the keys. A key costs no
    /// further log entry. The order of a map's or a set's elements does not make two commands
    /// differ.
    ///
    /// # Errors
    ///
    /// - [`CommandError::KeyReused`] if the key was used for another command.
    /// - [`CommandError::ResponseLost`] for a repetition whose response was not recorded, because it
    ///   has over 64 KiB or the [cache](crate::Builder::max_session_bytes) was full.
    /// - [`CommandError::SessionsFull`] for a new key while the cluster remembers too many.
    /// - Otherwise as [`command`](Self::command). After any error, it is safe to repeat the call.
    #[doc(alias("idempotency key", "deduplication"))]
    pub async fn command_with_key<By>(
        &self,
        command: impl IntoCommand<M::Command, By>,
        key: impl AsRef<[u8]>,
    ) -> Result<M::Response, CommandError> {
        let timeout = self.options().command_timeout;
        self.command_once_within(command.into_command()?, Some(key.as_ref()), timeout).await
    }

    /// Either of those two calls, with another timeout. Internal; not a stable API.
    #[doc(hidden)]
    pub async fn command_once_within(
        &self,
        command: M::Command,
        key: Option<&[u8]>,
        timeout: Duration,
    ) -> Result<M::Response, CommandError> {
        let deadline = deadline_after(timeout);
        let node = &*self.shared;
        if let Some(key) = key {
            let ask = keyed(key, command.fingerprint(), encode_command::<M>(command)?)?;
            // A retry after the key's expiry would execute the command again.
            let deadline = deadline.min(deadline_after(node.options.session_timeout / 2));
            return decode_response::<M>(&node.send(ask, deadline).await?);
        }
        let frees_space = M::frees_space(&command);
        let command = encode_command::<M>(command)?;
        match node.sessions.command(node, &command, deadline).await {
            // A leader with a full disk refuses all sessions, which would use up its reserve.
            Err(CommandError::Full { .. }) if frees_space => {
                let left = deadline.saturating_duration_since(Instant::now());
                self.enqueue_encoded(command, CommandMode::Plain, left)?.await
            }
            result => decode_response::<M>(&result?),
        }
    }
}

impl SessionRoute for RunningNode {
    fn instance(&self) -> Option<InstanceId> {
        self.status.borrow().instance()
    }

    async fn send(&self, ask: SessionAsk, deadline: Instant) -> Result<Bytes, CommandError> {
        self.retry_in_session(&ask, &mut None, deadline).await
    }
}

impl RunningNode {
    /// Sends a request until it succeeds, fails for good, or the deadline has passed. `doubt` holds
    /// the error of an attempt that may have been applied, also if this future is dropped.
    pub(super) async fn retry_in_session(
        &self,
        ask: &SessionAsk,
        doubt: &mut Option<CommandError>,
        deadline: Instant,
    ) -> Result<Bytes, CommandError> {
        let mut backoff = Backoff::new();
        loop {
            let before = doubt.replace(IN_DOUBT);
            let answer = self.attempt(ask.clone(), deadline).await;
            *doubt = before;
            let Err(error) = answer else { return answer };
            let is_busy = matches!(error, CommandError::Busy { .. });
            let may_retry = is_transient(&error, doubt.is_some()) && !self.mailbox.is_closed();
            let error = merge_outcome(doubt, error);
            if !may_retry || Instant::now() + RETRY_DELAY >= deadline {
                return Err(error);
            }
            if !is_busy {
                sleep(RETRY_DELAY).await;
            } else if !backoff.wait(deadline).await {
                return Err(error);
            }
        }
    }

    async fn attempt(&self, ask: SessionAsk, deadline: Instant) -> Result<Bytes, CommandError> {
        let term = self.status.borrow().term;
        let (reply, answer) = reply::channel();
        let left = deadline.saturating_duration_since(Instant::now());
        self.mailbox.request(Request::Session { ask, timeout: left, reply })?;
        let mut answer = pin!(answer);
        loop {
            if let Ok(answer) = timeout(self.options.min_election_timeout, &mut answer).await {
                let stopped = CommandError::Stopped { outcome: Outcome::Unknown, position: None };
                return answer.unwrap_or(Err(stopped));
            }
            // A leader that has lost its power or its network neither answers nor closes the connection.
            if self.status.borrow().term != term {
                return Err(CommandError::Disconnected);
            }
        }
    }
}

/// Whether a later attempt could succeed. Only a retry can resolve an attempt that is in doubt, so such
/// a command also waits while the node cannot forward it.
const fn is_transient(error: &CommandError, is_doubtful: bool) -> bool {
    match error {
        CommandError::LeadershipLost { .. }
        | CommandError::Disconnected
        | CommandError::Stopped { .. }
        | CommandError::Timeout { .. }
        | CommandError::Busy { .. } => true,
        CommandError::NotLeader { leader } => is_doubtful && leader.is_none(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use skiff_replica::Leader;

    use super::*;

    #[test]
    fn command_with_unknown_outcome_is_retried_while_leaderless() {
        let nobody = CommandError::NotLeader { leader: None };
        assert!(is_transient(&nobody, true) && !is_transient(&nobody, false));
        let another = Leader { name: "b".to_owned(), address: "b:1".to_owned() };
        assert!(!is_transient(&CommandError::NotLeader { leader: Some(another) }, true));
    }
}
