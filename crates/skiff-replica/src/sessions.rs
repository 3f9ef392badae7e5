//! Client sessions (dissertation, 6.3), which ensure that a retried command executes only once. The
//! session table is replicated state: it is the same on every node at the same index.
//!
//! A client that gets no response cannot know whether its command took effect. In a session it
//! numbers its commands and sends one at a time, so the table needs only the last number and its
//! response. For example, command 5 is committed and the leader crashes. The client's retry is
//! appended as a second entry. Every node finds that 5 was executed, and the cached response is
//! returned instead.
//!
//! A caller that has a *key* for its command, such as an HTTP idempotency key, needs no session of its
//! own. The key's hash names a session that lasts for a fixed time, and the command's *fingerprint*
//! takes the place of the number.
//!
//! All decisions are made when an entry is applied, and use only the entry's log time and limits. A
//! local clock or setting would let nodes disagree on whether a command executes.

mod codec;
mod environment;
mod holds;
mod items;
mod proposal;
mod rejections;
mod secret;

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use skiff_core::{Entry, Index, LogTime, Position, Secret, Term};

pub use self::{
    environment::Environment,
    holds::{FeedHold, HoldChange},
    items::ItemBoundary,
    proposal::{KeyUse, Limits, SessionEntry},
    rejections::RESTART_REJECTIONS,
    secret::ClusterSecret,
};
use self::{holds::Holds, items::ItemRecord, proposal::IDLE_TIMEOUT_MAX};
pub(crate) use self::{proposal::Proposal, rejections::Rejections};
use crate::error::Refused;

/// A session ID, unique within a cluster instance: the index of the entry that opened the session,
/// or a client's random key for a single-command session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

impl SessionId {
    const DRAWN: u64 = 1 << 63;

    /// The ID of a single-command session. It cannot collide with a log index.
    #[must_use]
    pub const fn drawn(key: u64) -> Self {
        Self(key | Self::DRAWN)
    }

    /// Whether this is the ID of a single-command session.
    #[must_use]
    pub const fn is_drawn(self) -> bool {
        self.0 & Self::DRAWN != 0
    }
}

/// A larger response is not cached, so a retry reports it as lost.
const RESPONSE_MAX: usize = 1 << 20;
/// The limit for single-command sessions. It is lower because no later command acknowledges the
/// response, so many of them stay cached until they expire.
const SINGLE_RESPONSE_MAX: usize = 64 << 10;
/// A single-command session that expires a year or more ahead is rejected as a mistake.
const SINGLE_LIFETIME_MAX: u64 = 366 * IDLE_TIMEOUT_MAX;

/// The table of client sessions and feed holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sessions {
    /// Keys are random, so a tree would miss the CPU's cache at most levels. The order of this map differs
    /// between nodes: iterate only through [`in_order`](Self::in_order).
    sessions: HashMap<SessionId, Session>,
    /// The sessions in order of expiry.
    by_expiry: BTreeSet<(LogTime, SessionId)>,
    /// The total size of the cached responses.
    bytes: u64,
    limits: Limits,
    holds: Holds,
    /// `None` until a record starts, and for a state machine that recognises no rejections.
    rejections: Option<Rejections>,
    secret: Option<ClusterSecret>,
    /// `None` until a command after the secret has emitted an item.
    items: Option<ItemRecord>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Session {
    /// The idle timeout, in nanoseconds of log time.
    timeout: u64,
    last_used: LogTime,
    /// The sequence number of the last executed command. Lower numbers are acknowledged.
    number: u64,
    /// The response to that command.
    response: CachedResponse,
}

/// A session's cached response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum CachedResponse {
    /// No command was executed yet, or its response was not cached.
    #[default]
    Lost,
    Response(Bytes),
}

/// How to handle a session command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The command is new and must be executed.
    Execute,
    /// The command was already executed, with this response.
    Answered(Bytes),
    /// The command was already executed, and its response is not cached.
    ResponseLost,
    /// A later command was executed, so the client no longer needs this response.
    Acknowledged,
    /// The session expired, was closed or never existed.
    Expired,
    /// The key was used for another command.
    KeyReused,
    /// The session limit is reached.
    TooMany { sessions: u64 },
}

impl Sessions {
    /// The number of sessions, including expired ones that have not been removed yet.
    #[must_use]
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Whether there are no sessions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// The total size of the cached responses, in bytes.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The cluster's secret. The rules of feature level 8 apply to the entries that follow a table
    /// with a secret, and to no others.
    #[inline]
    #[must_use]
    pub const fn secret(&self) -> Option<&ClusterSecret> {
        self.secret.as_ref()
    }

    /// Applies the secret entry at `index`, which has no effect unless it is the first.
    pub fn offer_secret(&mut self, index: Index, secret: Secret) {
        self.secret.get_or_insert(ClusterSecret { since: index, secret });
    }

    pub(crate) const fn rejections(&self) -> Option<&Rejections> {
        self.rejections.as_ref()
    }

    pub(crate) fn set_rejections(&mut self, record: Option<Rejections>) {
        self.rejections = record;
    }

    /// The state machine has rejected this entry's command.
    pub(crate) fn add_rejection(&mut self, entry: &Entry) {
        if let Some(record) = &mut self.rejections {
            record.add(entry.index, entry.time);
        }
    }

    /// The feed holds, in order of name.
    #[must_use]
    pub fn feed_holds(&self) -> &[FeedHold] {
        self.holds.list()
    }

    /// Whether the hold of that name is at `hold` or later, or only a few changes of holds lie
    /// between. Skipping such a change keeps a consumer from reacting to its own entries for ever.
    #[must_use]
    pub fn covers_hold(&self, hold: &FeedHold) -> bool {
        self.holds.covers(hold)
    }

    /// The command at `position` has emitted items.
    pub(crate) fn add_items(&mut self, position: Position) {
        // An older program could not read the record, and the secret shows that none is a member.
        let Some(secret) = self.secret.filter(|secret| secret.since < position.index) else {
            return;
        };
        match &mut self.items {
            Some(record) => record.add(position),
            None => self.items = Some(ItemRecord::new(secret.since, position)),
        }
    }

    /// Where the items of earlier instances end, and those of this one begin. `None` without a record.
    ///
    /// `term` is a term of this instance, and the table must be that after the entry at `applied`.
    #[must_use]
    pub fn item_boundary(&self, term: Term, applied: Index) -> Option<ItemBoundary> {
        match &self.items {
            Some(record) => Some(record.boundary(term, applied)),
            None => Some(ItemBoundary { earlier_through: self.secret?.since, own_after: applied }),
        }
    }

    /// Applies the entry at `index`.
    pub(crate) fn change_hold(&mut self, index: Index, change: HoldChange) -> Result<(), Refused> {
        self.holds.apply(index, change)
    }

    /// Opens a session, unless the session limit is reached.
    pub(crate) fn begin(
        &mut self,
        id: SessionId,
        time: LogTime,
        timeout: u64,
        limits: Limits,
    ) -> Result<(), Verdict> {
        self.open(id, time, timeout, 0, limits)
    }

    /// Opens a session whose last command has this number.
    fn open(
        &mut self,
        id: SessionId,
        time: LogTime,
        timeout: u64,
        number: u64,
        limits: Limits,
    ) -> Result<(), Verdict> {
        self.limits = limits;
        self.expire(time);
        if self.sessions.len() as u64 >= limits.sessions {
            // Evicting a live session would lose the record that deduplicates its retries.
            return Err(Verdict::TooMany { sessions: limits.sessions });
        }
        let session = Session { timeout, last_used: time, number, response: CachedResponse::Lost };
        self.by_expiry.insert((session.expires_at(), id));
        self.sessions.insert(id, session);
        Ok(())
    }

    /// Admits the command of a single-command session. It never executes after `until`, so the
    /// session need not be kept any longer.
    pub(crate) fn admit_single(
        &mut self,
        id: SessionId,
        until: LogTime,
        time: LogTime,
        limits: Limits,
    ) -> Verdict {
        let left = until.0.checked_sub(time.0).filter(|left| *left < SINGLE_LIFETIME_MAX);
        let Some(left) = left else {
            self.end(id);
            return Verdict::Expired;
        };
        if !self.sessions.contains_key(&id)
            && let Err(refused) = self.begin(id, time, left, limits)
        {
            return refused;
        }
        self.admit(id, 1, time)
    }

    /// Admits a command unless its key is remembered. A repetition does not extend the key's lifetime.
    pub(crate) fn admit_keyed(&mut self, key: KeyUse, time: LogTime, limits: Limits) -> Verdict {
        if let Some(session) = self.sessions.get(&key.session)
            && session.expires_at() >= time
        {
            if session.number != key.fingerprint {
                return Verdict::KeyReused;
            }
            return session.response.verdict();
        }
        // This first removes the key's expired session, if there is one.
        match self.open(key.session, time, key.lifetime, key.fingerprint, limits) {
            Ok(()) => Verdict::Execute,
            Err(refused) => refused,
        }
    }

    /// Whether [`admit`](Self::admit) would execute this command.
    pub(crate) fn is_new_command(&self, id: SessionId, number: u64, time: LogTime) -> bool {
        let session = self.sessions.get(&id);
        session.is_some_and(|session| session.expires_at() >= time && number > session.number)
    }

    /// Whether this session is unknown, and fits within the limits after `earlier` others have opened.
    pub(crate) fn can_open(&self, id: SessionId, earlier: usize, limits: Limits) -> bool {
        let count = (self.sessions.len() + earlier) as u64;
        count < limits.sessions && !self.sessions.contains_key(&id)
    }

    /// Decides whether a command executes. If so, it counts as executed from now on, and the caller
    /// passes its response to [`cache_response`](Self::cache_response).
    pub(crate) fn admit(&mut self, id: SessionId, number: u64, time: LogTime) -> Verdict {
        // Without its session, a retry cannot be told from a new command, so neither executes.
        let live = self.sessions.get_mut(&id).filter(|session| session.expires_at() >= time);
        let Some(session) = live else {
            self.end(id);
            return Verdict::Expired;
        };
        self.by_expiry.remove(&(session.expires_at(), id));
        session.last_used = session.last_used.max(time);
        self.by_expiry.insert((session.expires_at(), id));
        if number < session.number {
            return Verdict::Acknowledged;
        }
        if number == session.number {
            return session.response.verdict();
        }
        // A higher number acknowledges the previous command, so its response is dropped.
        self.bytes -= session.response.size();
        session.number = number;
        session.response = CachedResponse::Lost;
        Verdict::Execute
    }

    /// Caches a response if the limits allow. Execution must never depend on whether it was cached,
    /// because response sizes may differ between state machine versions.
    pub(crate) fn cache_response(&mut self, id: SessionId, number: u64, response: &Bytes) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        let limit = if id.is_drawn() { SINGLE_RESPONSE_MAX } else { RESPONSE_MAX };
        let fits = response.len() <= limit && self.bytes < self.limits.bytes;
        if session.number == number && fits {
            // Copied so that a small slice does not keep a large buffer alive.
            session.response = CachedResponse::Response(Bytes::copy_from_slice(response));
            self.bytes += session.response.size();
        }
    }

    /// Replays an entry that the state machine has already applied, with its stored response.
    /// Returns whether the entry executed a command.
    pub(crate) fn replay(
        &mut self,
        entry: &Entry,
        op: SessionEntry,
        response: Option<&Bytes>,
    ) -> bool {
        let (id, number, verdict) = match op {
            SessionEntry::Begin { timeout, limits } => {
                let _refused = self.begin(SessionId(entry.index.0), entry.time, timeout, limits);
                return false;
            }
            SessionEntry::End { session } => {
                self.close(session);
                return false;
            }
            SessionEntry::Command { session, number, .. } => {
                (session, number, self.admit(session, number, entry.time))
            }
            SessionEntry::Single { session, until, limits, .. } => {
                (session, 1, self.admit_single(session, until, entry.time, limits))
            }
            SessionEntry::Keyed { key, limits, .. } => {
                (key.session, key.fingerprint, self.admit_keyed(key, entry.time, limits))
            }
        };
        if let (Verdict::Execute, Some(response)) = (&verdict, response) {
            self.cache_response(id, number, response);
        }
        verdict == Verdict::Execute
    }

    /// Closes a session at the client's request. A single-command session stays until it expires,
    /// because duplicates of its command may still arrive.
    pub(crate) fn close(&mut self, id: SessionId) {
        if !id.is_drawn() {
            self.end(id);
        }
    }

    /// The sessions in order of ID.
    fn in_order(&self) -> Vec<(SessionId, &Session)> {
        let mut all: Vec<_> = self.sessions.iter().map(|(id, session)| (*id, session)).collect();
        all.sort_unstable_by_key(|(id, _)| *id);
        all
    }

    fn end(&mut self, id: SessionId) {
        if let Some(session) = self.sessions.remove(&id) {
            self.by_expiry.remove(&(session.expires_at(), id));
            self.bytes -= session.response.size();
        }
    }

    /// Removes the sessions whose idle timeout has passed.
    fn expire(&mut self, time: LogTime) {
        while let Some((_, id)) =
            self.by_expiry.first().copied().filter(|(expires_at, _)| *expires_at < time)
        {
            self.end(id);
        }
    }
}

impl Session {
    const fn expires_at(&self) -> LogTime {
        LogTime(self.last_used.0.saturating_add(self.timeout))
    }
}

impl CachedResponse {
    /// The verdict on a repetition of the command.
    fn verdict(&self) -> Verdict {
        match self {
            Self::Response(response) => Verdict::Answered(response.clone()),
            Self::Lost => Verdict::ResponseLost,
        }
    }

    /// The bytes counted against [`Limits::bytes`].
    fn size(&self) -> u64 {
        match self {
            Self::Lost => 0,
            Self::Response(bytes) => bytes.len() as u64,
        }
    }
}

#[cfg(test)]
mod tests;
