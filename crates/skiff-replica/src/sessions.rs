//! Sessions (dissertation 6.3): what was executed for whom, so that a command that is tried again is
//! executed once. Part of the replicated state, beside the machine's: every node comes to the same
//! tables at the same entry.

mod codec;
mod proposal;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use skiff_core::{
    Entry, LogTime,
    mutants::{Mutant, planted},
};

use self::proposal::LONGEST;
pub use self::proposal::{Limits, Proposal, SessionEntry};

/// Names a session for good within its cluster's instance: the entry that began it, or what the client has
/// drawn for a command that is a session by itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

impl SessionId {
    const DRAWN: u64 = 1 << 63;

    /// That of a command that is a session by itself. No entry will ever have such an index.
    #[must_use]
    pub const fn drawn(key: u64) -> Self {
        Self(key | Self::DRAWN)
    }

    /// Whether it is of a command that is a session by itself.
    #[must_use]
    pub const fn is_drawn(self) -> bool {
        self.0 & Self::DRAWN != 0
    }
}

/// A longer response is not kept: whoever asks again is told that it is lost.
const RESPONSE_MAX: usize = 1 << 20;
/// The same for a command that is a session by itself: no next one acknowledges its response, so that it is kept
/// for all of its time, beside those of many others.
const SINGLE_RESPONSE_MAX: usize = 64 << 10;
/// A command that is a session by itself is refused if its time ends so far ahead, a year: only by mistake.
const FAR: u64 = 366 * LONGEST;

/// All sessions there are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sessions {
    sessions: BTreeMap<SessionId, Session>,
    /// By when they were last used, for those that expire.
    by_age: BTreeSet<(LogTime, SessionId)>,
    /// How many bytes all kept responses have.
    bytes: u64,
    limits: Limits,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Session {
    /// How long it lives without being used, in the log's time.
    timeout: u64,
    used: LogTime,
    /// The number of the command executed last; those below it are acknowledged.
    number: u64,
    /// What that answered.
    response: Kept,
}

/// What is left of a response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Kept {
    /// There is none: no command was executed yet, or its response is not kept.
    #[default]
    Lost,
    Response(Bytes),
}

/// What is to be done with a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It is new: to be executed.
    Execute,
    /// It was executed before, and answered this.
    Answered(Bytes),
    /// It was executed before, and its response is not there any more.
    ResponseLost,
    /// A later one was executed, so the caller has its answer or does not want it.
    Acknowledged,
    /// There is no such session: it has expired, was ended, or never was.
    Expired,
    /// There are as many sessions as may be.
    TooMany { sessions: u64 },
}

impl Sessions {
    /// How many there are, also expired ones that nobody has noticed yet.
    #[must_use]
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// How many bytes all kept responses have.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Begins a session. Not if there are as many as may be.
    pub(crate) fn begin(
        &mut self,
        id: SessionId,
        time: LogTime,
        timeout: u64,
        limits: Limits,
    ) -> Result<(), Verdict> {
        self.limits = limits;
        self.expire(time);
        if self.sessions.len() as u64 >= limits.sessions {
            if planted(Mutant::EvictsASession) {
                let oldest = self.by_age.first().map(|(_, id)| *id);
                oldest.into_iter().for_each(|id| self.end(id));
            } else {
                return Err(Verdict::TooMany { sessions: limits.sessions });
            }
        }
        let session = Session { timeout, used: time, number: 0, response: Kept::Lost };
        self.by_age.insert((session.ends(), id));
        self.sessions.insert(id, session);
        Ok(())
    }

    /// Judges a command that is a session by itself. Once its time is over it is executed no more, so that it
    /// need not be remembered for longer.
    pub(crate) fn judge_single(
        &mut self,
        id: SessionId,
        until: LogTime,
        time: LogTime,
        limits: Limits,
    ) -> Verdict {
        let left = until.0.checked_sub(time.0).filter(|left| *left < FAR);
        let late = planted(Mutant::SingleRunsLate);
        let Some(left) = left.or_else(|| late.then_some(0)) else {
            self.end(id);
            return Verdict::Expired;
        };
        if !self.sessions.contains_key(&id)
            && let Err(refused) = self.begin(id, time, left, limits)
        {
            return refused;
        }
        self.judge(id, 1, time)
    }

    /// Judges a command; one that is to be executed counts as executed from now on, and its response
    /// comes by [`executed`](Self::executed).
    pub(crate) fn judge(&mut self, id: SessionId, number: u64, time: LogTime) -> Verdict {
        let is_over = |session: &Session| session.ends() < time;
        if self.sessions.get(&id).is_none_or(is_over) && !planted(Mutant::ExpiredExecutes) {
            self.end(id);
            return Verdict::Expired;
        }
        let Some(session) = self.sessions.get_mut(&id) else { return Verdict::Execute };
        self.by_age.remove(&(session.ends(), id));
        session.used = session.used.max(time);
        self.by_age.insert((session.ends(), id));
        if number < session.number && !planted(Mutant::ExecutesTheAcknowledged) {
            return Verdict::Acknowledged;
        }
        if number == session.number && !planted(Mutant::ExecutesARetry) {
            return match &session.response {
                Kept::Response(response) => Verdict::Answered(response.clone()),
                Kept::Lost => Verdict::ResponseLost,
            };
        }
        self.bytes -= session.response.size();
        session.number = number;
        session.response = Kept::Lost;
        Verdict::Execute
    }

    /// A command that was to be executed was, and answered this. That is kept if there is room for it; what is
    /// executed does not depend on that, since two versions of a machine may have more or fewer words for the same.
    pub(crate) fn executed(&mut self, id: SessionId, number: u64, response: &Bytes) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        let most = if id.is_drawn() { SINGLE_RESPONSE_MAX } else { RESPONSE_MAX };
        let has_room = response.len() <= most && self.bytes < self.limits.bytes;
        if session.number == number && has_room {
            // Copied, since it may be a small part of a large piece of memory.
            session.response = Kept::Response(Bytes::copy_from_slice(response));
            self.bytes += session.response.size();
        }
    }

    /// An entry was applied before; this is what it answered, if that was kept.
    pub(crate) fn remember(&mut self, entry: &Entry, what: SessionEntry, answer: Option<&Bytes>) {
        match what {
            SessionEntry::Begin { timeout, limits } => {
                let _refused = self.begin(SessionId(entry.index.0), entry.time, timeout, limits);
            }
            SessionEntry::Command { session, number, .. } => {
                let verdict = self.judge(session, number, entry.time);
                self.remember_answer(session, number, verdict, answer);
            }
            SessionEntry::End { session } => self.give_up(session),
            SessionEntry::Single { session, until, limits, .. } => {
                let verdict = self.judge_single(session, until, entry.time, limits);
                self.remember_answer(session, 1, verdict, answer);
            }
        }
    }

    fn remember_answer(
        &mut self,
        id: SessionId,
        number: u64,
        verdict: Verdict,
        answer: Option<&Bytes>,
    ) {
        if let (Verdict::Execute, Some(answer)) = (verdict, answer) {
            self.executed(id, number, answer);
        }
    }

    /// A client does not need its session any more. Of a command that is one by itself copies may yet come:
    /// that is remembered for its time.
    pub(crate) fn give_up(&mut self, id: SessionId) {
        if !id.is_drawn() {
            self.end(id);
        }
    }

    fn end(&mut self, id: SessionId) {
        if let Some(session) = self.sessions.remove(&id) {
            self.by_age.remove(&(session.ends(), id));
            self.bytes -= session.response.size();
        }
    }

    /// Forgets all that have not been used for as long as they live.
    fn expire(&mut self, time: LogTime) {
        while let Some((_, id)) = self.by_age.first().copied().filter(|(ends, _)| *ends < time) {
            self.end(id);
        }
    }
}

impl Session {
    const fn ends(&self) -> LogTime {
        LogTime(self.used.0.saturating_add(self.timeout))
    }
}

impl Kept {
    /// So many bytes it is counted with.
    fn size(&self) -> u64 {
        match self {
            Self::Lost => 0,
            Self::Response(bytes) => bytes.len() as u64,
        }
    }
}

#[cfg(test)]
mod tests;
