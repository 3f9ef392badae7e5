//! A client's sessions: each command takes one, so that it can be tried again.

use std::{
    mem,
    sync::{Arc, Mutex, PoisonError, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use skiff_replica::{CommandError, Outcome, Refused, SessionAsk, SessionId, transport::Ask};
use tokio::time::Instant;

use super::{Cluster, PAUSE, commands::Command, link::Asked};
use crate::{
    clock::nanos,
    session::{note, number_in},
};

/// A command that is a session by itself may be executed for a day at most: the cluster keeps what it answered for
/// as long.
const LONGEST: Duration = Duration::from_secs(24 * 3600);

/// The sessions that no command has at the moment.
#[derive(Debug)]
pub(super) struct Pool {
    free: Mutex<Vec<Seat>>,
    /// How long a session lives without being used.
    timeout: Duration,
}

/// One session.
#[derive(Debug)]
struct Seat {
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

    fn take(&self) -> Option<Seat> {
        self.free.lock().unwrap_or_else(PoisonError::into_inner).pop()
    }

    fn give_back(&self, seat: Seat) {
        self.free.lock().unwrap_or_else(PoisonError::into_inner).push(seat);
    }

    /// Has a command executed once; tries it until the deadline, whatever goes wrong.
    pub(super) async fn command(
        &self,
        cluster: &Cluster,
        command: &Command,
        deadline: Instant,
    ) -> Result<Bytes, CommandError> {
        loop {
            let mut seat = match self.take() {
                Some(seat) => seat,
                None => self.begin(cluster, deadline).await?,
            };
            seat.number += 1;
            let used_before = mem::replace(&mut seat.used, Instant::now());
            let (session, number) = (seat.id.0, seat.number);
            // Its next command gives this one up if it is not known to have been executed, also if nobody waits for
            // it any more.
            let lent = Lent { pool: self, seat: Some(seat) };
            let ask = SessionAsk::Command { session, number, command: command.bytes.clone() };
            match cluster.try_on(&Ask::Session(ask), command.required_version, deadline).await {
                Err(CommandError::SessionExpired { outcome }) => {
                    lent.discard();
                    // So have all that were not used since.
                    let mut free = self.free.lock().unwrap_or_else(PoisonError::into_inner);
                    free.retain(|seat| seat.used > used_before);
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

    async fn begin(&self, cluster: &Cluster, deadline: Instant) -> Result<Seat, CommandError> {
        let timeout_ms = u64::try_from(self.timeout.as_millis()).unwrap_or(u64::MAX).max(1);
        // One that was begun and whose answer was lost expires unused.
        let begin = Ask::Session(SessionAsk::Begin { timeout_ms });
        let begun = cluster.before_the_command(begin, deadline).await?;
        Ok(Seat { id: SessionId(number_in(&begun)?), number: 0, used: Instant::now() })
    }

    /// Ends all sessions that no command has.
    pub(super) async fn end(&self, cluster: &Cluster, deadline: Instant) {
        while let Some(seat) = self.take() {
            let ask = SessionAsk::End { session: seat.id.0 };
            if cluster.try_once(Ask::Session(ask), 0, deadline).await.is_err() {
                return; // They expire.
            }
        }
    }
}

/// A session that a command has; given back when that ends, however it does.
struct Lent<'a> {
    pool: &'a Pool,
    seat: Option<Seat>,
}

impl Lent<'_> {
    /// It is of no more use.
    fn discard(mut self) {
        self.seat = None;
    }
}

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        self.seat.take().into_iter().for_each(|seat| self.pool.give_back(seat));
    }
}

/// Whether what failed so may be tried again: whenever that could help, since it is done only once.
const fn may_again(error: &CommandError) -> bool {
    matches!(
        error,
        CommandError::NotLeader { .. }
            | CommandError::LeadershipLost { .. }
            | CommandError::Disconnected
            | CommandError::Stopped { .. }
            | CommandError::Timeout { .. }
            | CommandError::Busy { .. }
            | CommandError::SessionsFull { .. }
    )
}

impl Cluster {
    /// Has a command executed that is a session by itself; tries it until the deadline, whatever goes wrong.
    pub(super) async fn single(
        &self,
        command: &Command,
        deadline: Instant,
    ) -> Result<Bytes, CommandError> {
        loop {
            let now = number_in(&self.before_the_command(Ask::Time, deadline).await?)?;
            let left = nanos(deadline.saturating_duration_since(Instant::now()).min(LONGEST));
            let until = now.saturating_add(left).max(1);
            let key = self.keys.fetch_add(1, Ordering::Relaxed).max(1);
            let ask = SessionAsk::Single { key, until, command: command.bytes.clone() };
            match self.try_on(&Ask::Session(ask), command.required_version, deadline).await {
                // Another leads, whose time is ahead. It was not executed, and never will be.
                Err(CommandError::SessionExpired { outcome: Outcome::NotApplied })
                    if Instant::now() < deadline =>
                {
                    tokio::time::sleep_until(deadline.min(Instant::now() + PAUSE)).await;
                }
                done => return done,
            }
        }
    }

    /// Asks for what a command needs before it is given, until the deadline: if that fails the command
    /// itself was not even sent.
    async fn before_the_command(&self, ask: Ask, deadline: Instant) -> Result<Bytes, CommandError> {
        let outcome = Outcome::NotApplied;
        self.try_on(&ask, 0, deadline).await.map_err(|error| match error.outcome() {
            Outcome::NotApplied => error,
            _ => CommandError::Timeout { outcome, position: None },
        })
    }

    /// Asks until there is an answer, or the deadline: for what does no harm if it is asked twice.
    async fn try_on(
        &self,
        ask: &Ask,
        version: u32,
        deadline: Instant,
    ) -> Result<Bytes, CommandError> {
        let mut doubt = None;
        loop {
            let error = match self.try_once(ask.clone(), version, deadline).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let again = may_again(&error) && Instant::now() < deadline;
            let error = note(&mut doubt, error);
            if !again {
                return Err(error);
            }
            tokio::time::sleep_until(deadline.min(Instant::now() + PAUSE)).await;
        }
    }

    /// Asks whoever is believed to lead, once.
    async fn try_once(
        &self,
        ask: Ask,
        version: u32,
        deadline: Instant,
    ) -> Result<Bytes, CommandError> {
        let (address, link) = self.pick(deadline).await?;
        match link.submit(ask, version, deadline).await {
            Asked::Answered(Ok(answer)) => Ok(answer),
            Asked::Answered(Err(refused)) => {
                self.try_elsewhere(&address, &refused, deadline).await;
                Err(refused.into())
            }
            Asked::NotSent => {
                let refused = Refused::NotLeader { leader: None };
                self.try_elsewhere(&address, &refused, deadline).await;
                Err(CommandError::NotLeader { leader: None })
            }
            Asked::Lost => {
                self.turn(&address);
                Err(CommandError::Disconnected)
            }
            Asked::Late => {
                self.turn(&address);
                Err(CommandError::Timeout { outcome: Outcome::Unknown, position: None })
            }
        }
    }
}
