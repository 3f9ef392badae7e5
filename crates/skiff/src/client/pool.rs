//! A client's sessions: each command takes one, so that it can be tried again.

use std::{
    mem,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use skiff_replica::{CommandError, Outcome, SessionAsk, SessionId, transport::Ask};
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

/// A command that is a session by itself may be executed for a day at most: the cluster keeps what it answered for
/// as long.
const SINGLE_LIFETIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// The sessions that no command has at the moment.
#[derive(Debug)]
pub(super) struct Pool {
    free: Mutex<Vec<PooledSession>>,
    /// How long a session lives without being used.
    timeout: Duration,
}

/// One session.
#[derive(Debug)]
struct PooledSession {
    id: SessionId,
    /// That of its newest command.
    number: u64,
    /// When that was.
    used: Instant,
}

impl Pool {
    pub(super) fn new(timeout: Duration) -> Arc<Self> {
        Arc::new(Self { free: Mutex::default(), timeout })
    }

    fn take(&self) -> Option<PooledSession> {
        self.free.lock().unwrap_or_else(PoisonError::into_inner).pop()
    }

    fn release(&self, pooled: PooledSession) {
        self.free.lock().unwrap_or_else(PoisonError::into_inner).push(pooled);
    }

    /// Has a command executed once; tries it until the deadline, whatever goes wrong.
    pub(super) async fn command(
        &self,
        cluster: &Cluster,
        command: &Command,
        deadline: Instant,
    ) -> Result<Bytes, CommandError> {
        loop {
            let mut pooled = match self.take() {
                Some(pooled) => pooled,
                None => self.begin(cluster, deadline).await?,
            };
            pooled.number += 1;
            let used_before = mem::replace(&mut pooled.used, Instant::now());
            let (session, number) = (pooled.id.0, pooled.number);
            // Its next command gives this one up if it is not known to have been executed, also if nobody waits for
            // it any more.
            let lease = Lease { pool: self, pooled: Some(pooled) };
            let ask = SessionAsk::Command { session, number, command: command.bytes.clone() };
            match cluster
                .retry_in_session(&Ask::Session(ask), command.required_version, deadline)
                .await
            {
                Err(CommandError::SessionExpired { outcome }) => {
                    lease.discard();
                    // So have all that were not used since.
                    let mut free = self.free.lock().unwrap_or_else(PoisonError::into_inner);
                    free.retain(|pooled| pooled.used > used_before);
                    drop(free);
                    // If it has expired while nobody used it, another one is begun.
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
        // One that was begun and whose answer was lost expires unused.
        let begin = Ask::Session(SessionAsk::Begin { timeout_ms });
        let begun = cluster.prepare(begin, deadline).await?;
        Ok(PooledSession { id: SessionId(decode_u64(&begun)?), number: 0, used: Instant::now() })
    }

    /// Ends all sessions that no command has.
    pub(super) async fn end(&self, cluster: &Cluster, deadline: Instant) {
        while let Some(pooled) = self.take() {
            let ask = SessionAsk::End { session: pooled.id.0 };
            let (address, attempt) =
                cluster.attempt(Ask::Session(ask), Route::LEADER, deadline).await;
            cluster.fail_over(&address, &attempt, deadline).await;
            if attempt.into_result().is_err() {
                return; // They expire.
            }
        }
    }
}

/// A session that a command has; given back when that ends, however it does.
struct Lease<'a> {
    pool: &'a Pool,
    pooled: Option<PooledSession>,
}

impl Lease<'_> {
    /// It is of no more use.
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
    /// Has a command executed that is a session by itself; tries it until the deadline, whatever goes wrong.
    pub(super) async fn single(
        &self,
        command: &Command,
        deadline: Instant,
    ) -> Result<Bytes, CommandError> {
        loop {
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
                // Another leads, whose time is ahead. It was not executed, and never will be.
                Err(CommandError::SessionExpired { outcome: Outcome::NotApplied })
                    if Instant::now() < deadline =>
                {
                    tokio::time::sleep_until(deadline.min(Instant::now() + RETRY_DELAY)).await;
                }
                done => return done,
            }
        }
    }

    /// Asks for what a command needs before it is given, until the deadline: if that fails the command
    /// itself was not even sent.
    async fn prepare(&self, ask: Ask, deadline: Instant) -> Result<Bytes, CommandError> {
        let outcome = Outcome::NotApplied;
        self.retry_in_session(&ask, 0, deadline).await.map_err(|error| match error.outcome() {
            Outcome::NotApplied => error,
            _ => CommandError::Timeout { outcome, position: None },
        })
    }

    /// Asks until there is an answer, or the deadline: for what does no harm if it is asked twice.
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
