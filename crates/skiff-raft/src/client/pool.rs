//! A client's session pool. Each command borrows a session, which makes retries safe.
//!
//! The cluster remembers the number and the response of a session's latest command, and answers a
//! repeated command from that record. A session therefore runs one command at a time, and the pool
//! grows to the number of concurrent commands.
//!
//! A client can also send a *single-command session*, without the pool. That has a unique key and
//! an expiry in log time, until which the cluster keeps the response.

use std::{
    mem,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use skiff_replica::{CommandError, InstanceId, Outcome, SessionAsk, SessionId, transport::Ask};
use tokio::time::Instant;

use super::{
    cluster::{Cluster, RETRY_DELAY},
    commands::Command,
    retry::{Policy, Route},
};
use crate::{
    clock::nanos,
    response::{decode_u64, merge_outcome},
};

/// The longest lifetime of a single-command session. The cluster caches its response that long.
const SINGLE_LIFETIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// The idle sessions.
#[derive(Debug)]
pub(super) struct Pool {
    free: Mutex<Vec<PooledSession>>,
    /// The idle time after which a session expires.
    pub(super) timeout: Duration,
}

/// An open session.
#[derive(Debug)]
struct PooledSession {
    id: SessionId,
    /// The instance that opened it. In another, the same ID may be another client's session.
    instance: Option<InstanceId>,
    /// The sequence number of its latest command.
    number: u64,
    /// When it was last used.
    used: Instant,
}

impl Pool {
    pub(super) fn new(timeout: Duration) -> Arc<Self> {
        Arc::new(Self { free: Mutex::default(), timeout })
    }

    /// The most recently released session of this cluster's instance. Handles of a group's old and
    /// new instance can share a pool.
    fn take(&self, cluster: &Cluster) -> Option<PooledSession> {
        let instance = cluster.instances.first();
        let mut free = self.free.lock().unwrap_or_else(PoisonError::into_inner);
        let at = free.iter().rposition(|pooled| pooled.instance == instance)?;
        Some(free.remove(at))
    }

    fn release(&self, pooled: PooledSession) {
        self.free.lock().unwrap_or_else(PoisonError::into_inner).push(pooled);
    }

    /// Executes a command once, and retries transient failures until the deadline.
    pub(super) async fn command(
        &self,
        cluster: &Cluster,
        command: &Command,
        deadline: Instant,
    ) -> Result<Bytes, CommandError> {
        loop {
            let mut pooled = match self.take(cluster) {
                Some(pooled) => pooled,
                None => self.begin(cluster, deadline).await?,
            };
            pooled.number += 1;
            let used_before = mem::replace(&mut pooled.used, Instant::now());
            let session = pooled.id.0;
            let number = pooled.number;
            // The session returns to the pool even if this future is dropped. Its next command then
            // supersedes this one.
            let lease = Lease { pool: self, pooled: Some(pooled) };
            let ask = SessionAsk::Command { session, number, command: command.bytes.clone() };
            match cluster
                .retry_in_session(&Ask::Session(ask), command.required_version, deadline)
                .await
            {
                Err(CommandError::SessionExpired { outcome }) => {
                    lease.discard();
                    // Every session that has been idle at least as long has expired too.
                    let mut free = self.free.lock().unwrap_or_else(PoisonError::into_inner);
                    free.retain(|pooled| pooled.used > used_before);
                    drop(free);
                    // If the command was not applied, continue in a new session.
                    if outcome != Outcome::NotApplied {
                        return Err(CommandError::SessionExpired { outcome });
                    }
                }
                done => return done,
            }
        }
    }

    async fn begin(
        &self,
        cluster: &Cluster,
        deadline: Instant,
    ) -> Result<PooledSession, CommandError> {
        let timeout_ms = u64::try_from(self.timeout.as_millis()).unwrap_or(u64::MAX).max(1);
        // If a response is lost, the session that it opened expires unused.
        let begin = Ask::Session(SessionAsk::Begin { timeout_ms });
        let begun = cluster.prepare(begin, deadline).await?;
        Ok(PooledSession {
            id: SessionId(decode_u64(&begun)?),
            instance: cluster.instances.first(),
            number: 0,
            used: Instant::now(),
        })
    }

    /// Closes all idle sessions.
    pub(super) async fn end(&self, cluster: &Cluster, deadline: Instant) {
        while let Some(pooled) = self.take(cluster) {
            let ask = SessionAsk::End { session: pooled.id.0 };
            let (address, attempt) =
                cluster.attempt(Ask::Session(ask), Route::LEADER, deadline).await;
            cluster.fail_over(&address, &attempt, deadline).await;
            if attempt.into_result().is_err() {
                return; // The remaining sessions are left to expire.
            }
        }
    }
}

/// A borrowed session, which returns to the pool when dropped.
struct Lease<'a> {
    pool: &'a Pool,
    pooled: Option<PooledSession>,
}

impl Lease<'_> {
    /// Drops an expired session instead of returning it.
    fn discard(mut self) {
        self.pooled = None;
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        self.pooled.take().into_iter().for_each(|pooled| self.pool.release(pooled));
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
            let now = decode_u64(&self.prepare(Ask::Time, deadline).await?)?;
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

    /// Sends a request that precedes a command. If it fails, the command has not been sent, so the
    /// outcome is always `NotApplied`.
    async fn prepare(&self, ask: Ask, deadline: Instant) -> Result<Bytes, CommandError> {
        let outcome = Outcome::NotApplied;
        self.retry_in_session(&ask, 0, deadline).await.map_err(|error| match error.outcome() {
            Outcome::NotApplied => error,
            _ => CommandError::Timeout { outcome, position: None },
        })
    }

    /// Sends a request that is safe to repeat, until it succeeds, fails permanently, or times out.
    async fn retry_in_session(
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
