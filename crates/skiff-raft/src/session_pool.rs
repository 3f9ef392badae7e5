//! The session pool of a client or a node. Each command borrows a session, which makes retries safe.
//!
//! The cluster remembers the number and the response of a session's latest command, and answers a
//! repeated command from that record. A session therefore runs one command at a time, and the pool
//! grows to the number of concurrent commands.

use std::{
    mem,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use skiff_replica::{CommandError, InstanceId, Outcome, SessionAsk, SessionId};
use tokio::time::Instant;

use crate::response::{decode_u64, without_effect};

/// The way from a caller to the leader.
pub(crate) trait SessionRoute {
    /// The instance of the cluster that it leads to.
    fn instance(&self) -> Option<InstanceId>;

    /// Sends a request that is safe to repeat, until it succeeds, fails permanently, or times out.
    async fn send(&self, ask: SessionAsk, deadline: Instant) -> Result<Bytes, CommandError>;
}

/// The idle sessions.
#[derive(Debug)]
pub(crate) struct Pool {
    free: Mutex<Vec<PooledSession>>,
    /// The idle time after which a session expires.
    pub(crate) timeout: Duration,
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
    pub(crate) fn new(timeout: Duration) -> Arc<Self> {
        Arc::new(Self { free: Mutex::default(), timeout })
    }

    /// Takes the most recently released session of an instance out of the pool, and returns its ID.
    pub(crate) fn remove_idle(&self, instance: Option<InstanceId>) -> Option<SessionId> {
        self.take(instance).map(|pooled| pooled.id)
    }

    /// Handles of a group's old and new instance can share a pool.
    fn take(&self, instance: Option<InstanceId>) -> Option<PooledSession> {
        let mut free = self.free.lock().unwrap_or_else(PoisonError::into_inner);
        let at = free.iter().rposition(|pooled| pooled.instance == instance)?;
        Some(free.remove(at))
    }

    fn release(&self, pooled: PooledSession) {
        self.free.lock().unwrap_or_else(PoisonError::into_inner).push(pooled);
    }

    /// Executes a command once, and retries transient failures until the deadline.
    pub(crate) async fn command(
        &self,
        route: &impl SessionRoute,
        command: &Bytes,
        deadline: Instant,
    ) -> Result<Bytes, CommandError> {
        loop {
            let mut pooled = match self.take(route.instance()) {
                Some(pooled) => pooled,
                None => self.begin(route, deadline).await?,
            };
            pooled.number += 1;
            let used_before = mem::replace(&mut pooled.used, Instant::now());
            let session = pooled.id.0;
            let number = pooled.number;
            // The session returns to the pool even if this future is dropped. Its next command then
            // supersedes this one.
            let lease = Lease { pool: self, pooled: Some(pooled) };
            let ask = SessionAsk::Command { session, number, command: command.clone() };
            match route.send(ask, deadline).await {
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
        route: &impl SessionRoute,
        deadline: Instant,
    ) -> Result<PooledSession, CommandError> {
        let timeout_ms = u64::try_from(self.timeout.as_millis()).unwrap_or(u64::MAX).max(1);
        // If a response is lost, the session that it opened expires unused.
        let begin = SessionAsk::Begin { timeout_ms };
        let begun = route.send(begin, deadline).await.map_err(without_effect)?;
        Ok(PooledSession {
            id: SessionId(decode_u64(&begun)?),
            instance: route.instance(),
            number: 0,
            used: Instant::now(),
        })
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
