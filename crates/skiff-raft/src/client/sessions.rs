//! Sends a client's commands in sessions, which makes retries safe.
//!
//! Besides those of its [pool](Pool), a client can use a *single-command session*. That has a unique
//! key and an expiry in log time, until which the cluster keeps the response.

use std::time::Duration;

use bytes::Bytes;
use skiff_replica::{CommandError, InstanceId, Outcome, SessionAsk, transport::Ask};
use tokio::time::Instant;

use super::{
    cluster::{Cluster, RETRY_DELAY},
    commands::Command,
    retry::{Policy, Route},
};
use crate::{
    clock::nanos,
    response::{decode_u64, merge_outcome, without_effect},
    session_pool::{Pool, SessionRoute},
};

/// The longest lifetime of a single-command session. The cluster caches its response that long.
const SINGLE_LIFETIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// The route of one command.
pub(super) struct CommandRoute<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) command: &'a Command,
}

impl SessionRoute for CommandRoute<'_> {
    fn instance(&self) -> Option<InstanceId> {
        self.cluster.instances.first()
    }

    async fn send(&self, ask: SessionAsk, deadline: Instant) -> Result<Bytes, CommandError> {
        let version = ask.command().map_or(0, |_| self.command.required_version);
        self.cluster.retry_in_session(&Ask::Session(ask), version, deadline).await
    }
}

impl Cluster {
    /// Executes a command as its own session, and retries transient failures until the deadline.
    pub(super) async fn single(
        &self,
        command: &Command,
        deadline: Instant,
    ) -> Result<Bytes, CommandError> {
        loop {
            // The expiry is in the cluster's log time, so the client must ask for that first. The
            // record then lasts as long as the client may retry.
            let now = self.retry_in_session(&Ask::Time, 0, deadline).await;
            let now = decode_u64(&now.map_err(without_effect)?)?;
            let left =
                nanos(deadline.saturating_duration_since(Instant::now()).min(SINGLE_LIFETIME_MAX));
            let until = now.saturating_add(left).max(1);
            let key = self.next_key();
            let ask = SessionAsk::Single { key, until, command: command.bytes.clone() };
            match self
                .retry_in_session(&Ask::Session(ask), command.required_version, deadline)
                .await
            {
                // A new leader's clock is ahead. This attempt was not applied and never will be.
                Err(CommandError::SessionExpired { outcome: Outcome::NotApplied })
                    if Instant::now() < deadline =>
                {
                    tokio::time::sleep_until(deadline.min(Instant::now() + RETRY_DELAY)).await;
                }
                done => return done,
            }
        }
    }

    /// Closes all idle sessions.
    pub(super) async fn end_sessions(&self, pool: &Pool, deadline: Instant) {
        while let Some(id) = pool.remove_idle(self.instances.first()) {
            let ask = SessionAsk::End { session: id.0 };
            let (address, attempt) = self.attempt(Ask::Session(ask), Route::LEADER, deadline).await;
            self.fail_over(&address, &attempt, deadline).await;
            if attempt.into_result().is_err() {
                return; // The remaining sessions are left to expire.
            }
        }
    }

    /// Sends a request that is safe to repeat, until it succeeds, fails permanently, or times out.
    pub(super) async fn retry_in_session(
        &self,
        ask: &Ask,
        version: u32,
        deadline: Instant,
    ) -> Result<Bytes, CommandError> {
        let mut doubt = None;
        let policy = Policy::InSession { doubt: &mut doubt };
        let (_, attempt) = self.retry(ask, Route::Leader { version }, policy, deadline).await;
        attempt.into_command_result().map_err(|error| merge_outcome(&mut doubt, error))
    }
}
