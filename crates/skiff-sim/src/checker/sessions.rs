//! Each session command is executed once, never after a higher-numbered one, and never in an
//! expired session. Sessions expire on time, responses match the execution, and all nodes have the
//! same tables. A key executes one command while it is remembered, and refuses any other.
//!
//! The checker is an independent model that tracks the entries in log order, with their outcomes.

use std::collections::BTreeMap;

use skiff_replica::{
    Answer, Index, KeyUse, LogTime, Refused, SessionEntry, SessionId, Term, core::Entry,
};

use crate::{
    failure::{Verdict, must},
    hash,
};

/// Exceeds the total size in bytes of all responses in a run.
const RESPONSE_BYTES_BOUND: u64 = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct Sessions {
    alive: BTreeMap<SessionId, Alive>,
    /// The executed commands, by session and sequence number.
    executed: BTreeMap<(SessionId, u64), Execution>,
    /// The last entry that the model knows.
    newest: Index,
    /// Whether the response cache is small enough that a response may be evicted.
    loses_responses: bool,
    /// The hash of the tables after each entry, from the first node that reached it.
    tables: BTreeMap<Index, u64>,
    /// The bound that follows from the log times that clients have received.
    known: KnownTime,
    /// The latest term in which a leader was elected.
    term: Term,
    /// How often a retry was answered without being executed, and a session hit the limit.
    pub(crate) retries_answered: u64,
    pub(crate) full: u64,
}

#[derive(Debug)]
struct Alive {
    timeout: u64,
    /// The log time of the session's last use.
    used: LogTime,
    /// The highest number that was executed.
    number: u64,
}

/// The execution of a session's command.
#[derive(Debug)]
struct Execution {
    /// The index of the entry that executed the command.
    index: Index,
    /// The hash of the response; `None` if the result was an error.
    response: Option<u64>,
}

/// A lower bound on the log time of future leaders.
#[derive(Clone, Copy, Debug, Default)]
struct KnownTime {
    /// The latest term with a leader when a client last received a log time.
    term: Term,
    /// A leader of any later term must resume from at least this log time.
    time: LogTime,
}

impl Sessions {
    /// A node has applied a session entry. Only the first node to apply an entry updates the model;
    /// the other nodes are checked by comparing their responses.
    pub(crate) fn applied(
        &mut self,
        entry: &Entry,
        operation: &SessionEntry,
        answer: &Answer,
    ) -> Verdict {
        if entry.index <= self.newest {
            return Ok(());
        }
        self.newest = entry.index;
        if let SessionEntry::Begin { limits, .. }
        | SessionEntry::Single { limits, .. }
        | SessionEntry::Keyed { limits, .. } = operation
        {
            self.loses_responses |= limits.bytes < RESPONSE_BYTES_BOUND;
        }
        match operation {
            SessionEntry::Begin { timeout, limits } => {
                self.opened(entry, *timeout, limits.sessions, answer)
            }
            SessionEntry::Command { session, number, .. } => {
                self.command(entry, *session, *number, answer)
            }
            // A single-command session stays alive, because duplicates may still arrive.
            SessionEntry::End { session } => {
                self.alive.retain(|id, _| id != session || id.is_drawn());
                Ok(())
            }
            SessionEntry::Single { session, until, limits, .. } => {
                // The first attempt opens the session, which lasts until the command's deadline. An
                // attempt after the deadline finds no session, so `command` requires a rejection.
                let remaining = until.0.checked_sub(entry.time.0);
                if let (Some(timeout), false) = (remaining, self.alive.contains_key(session)) {
                    if let Some(verdict) = self.check_limit(entry, limits.sessions, answer) {
                        return verdict;
                    }
                    self.alive.insert(*session, Alive { timeout, used: entry.time, number: 0 });
                }
                if remaining.is_none() {
                    self.alive.remove(session);
                }
                self.command(entry, *session, 1, answer)
            }
            SessionEntry::Keyed { key, limits, .. } => {
                self.keyed(entry, *key, limits.sessions, answer)
            }
        }
    }

    /// At the session limit, checks that a command which needs a new session is refused.
    fn check_limit(&mut self, entry: &Entry, limit: u64, answer: &Answer) -> Option<Verdict> {
        self.alive.retain(|_, one| one.is_live_at(entry.time));
        if (self.alive.len() as u64) < limit {
            return None;
        }
        self.full += 1;
        let is_refused = matches!(answer.result, Err(Refused::SessionsFull { .. }));
        Some(must(is_refused, || format!("a session over the limit of {limit} got {answer:?}")))
    }

    /// Checks a command with a key. Keys outlast every run.
    fn keyed(&mut self, entry: &Entry, key: KeyUse, limit: u64, answer: &Answer) -> Verdict {
        let KeyUse { session, fingerprint, lifetime } = key;
        match self.alive.get(&session) {
            Some(first) if first.number != fingerprint => {
                return must(answer.result == Err(Refused::KeyReused), || {
                    format!("another command with the key {session:?} got {answer:?}")
                });
            }
            Some(_) => {}
            None => {
                if let Some(verdict) = self.check_limit(entry, limit, answer) {
                    return verdict;
                }
                self.alive
                    .insert(session, Alive { timeout: lifetime, used: entry.time, number: 0 });
            }
        }
        self.command(entry, session, fingerprint, answer)
    }

    /// Checks that a new session is accepted if and only if fewer than `limit` sessions are live.
    fn opened(&mut self, entry: &Entry, timeout: u64, limit: u64, answer: &Answer) -> Verdict {
        self.alive.retain(|_, one| one.is_live_at(entry.time));
        let has_capacity = (self.alive.len() as u64) < limit;
        must(answer.result.is_ok() == has_capacity, || {
            let count = self.alive.len();
            format!(
                "with {count} live sessions and a limit of {limit}, a new session got {answer:?}"
            )
        })?;
        if has_capacity {
            let id = SessionId(entry.index.0);
            self.alive.insert(id, Alive { timeout, used: entry.time, number: 0 });
        } else {
            self.full += 1;
        }
        Ok(())
    }

    /// Checks the outcome of a session's command. A new number is executed, the latest number gets
    /// its first response again, and an older number is rejected as acknowledged.
    fn command(&mut self, entry: &Entry, id: SessionId, number: u64, answer: &Answer) -> Verdict {
        let Some(alive) = self.alive.get_mut(&id).filter(|one| one.is_live_at(entry.time)) else {
            self.alive.remove(&id);
            return must(answer.result == Err(Refused::SessionExpired), || {
                format!("{id:?} has expired, but its command {number} got {answer:?}")
            });
        };
        alive.used = alive.used.max(entry.time);
        must(answer.result != Err(Refused::SessionExpired), || {
            format!("{id:?} is live, but its command {number} was rejected as expired")
        })?;
        let response = answer.result.as_ref().ok().map(|bytes| hash::of(bytes));
        if answer.executed {
            let is_new = number > alive.number && !self.executed.contains_key(&(id, number));
            must(is_new, || {
                format!("command {number} of {id:?} was executed after command {}", alive.number)
            })?;
            alive.number = number;
            self.executed.insert((id, number), Execution { index: entry.index, response });
            return Ok(());
        }
        self.retries_answered += 1;
        // Only a small response cache excuses a retry that gets no response.
        let is_lost = self.loses_responses && answer.result == Err(Refused::ResponseLost);
        match self.executed.get(&(id, number)) {
            Some(before) if number == alive.number => {
                must(is_lost || before.response == response, || {
                    format!("a retry of command {number} of {id:?} got a different response")
                })
            }
            _ => must(number < alive.number && answer.result == Err(Refused::Acknowledged), || {
                format!("command {number} of {id:?} was not executed, but got {answer:?}")
            }),
        }
    }

    /// The index at which a command was executed.
    pub(crate) fn index_of(&self, id: SessionId, number: u64) -> Option<Index> {
        self.executed.get(&(id, number)).map(|it| it.index)
    }

    /// A client receives a log time. Later leaders may resume from up to `slack` before it.
    pub(crate) fn time_received(&mut self, time: u64, slack: u64) {
        let time = self.known.time.max(LogTime(time.saturating_sub(slack)));
        self.known = KnownTime { term: self.term, time };
    }

    /// Checks a new leader of `term` whose last entry has log time `last`.
    pub(crate) fn elected(&mut self, term: Term, last: LogTime) -> Verdict {
        self.term = self.term.max(term);
        let KnownTime { term: reported_in, time: known } = self.known;
        // Delayed votes can still elect a leader of an earlier term, which the report does not
        // bind.
        must(last >= known || term <= reported_in, || {
            format!(
                "a new leader resumed from log time {}, but a client was already given {}",
                last.0, known.0
            )
        })
    }

    /// Checks the response that a client receives for its command.
    pub(crate) fn responded(&self, id: SessionId, number: u64, response: &[u8]) -> Verdict {
        let executed = self.executed.get(&(id, number));
        must(executed.is_some_and(|it| it.response == Some(hash::of(response))), || {
            format!("the client got a response that command {number} of {id:?} never produced")
        })
    }

    /// Checks a command whose first attempt is reported as having had no effect.
    pub(crate) fn refused(&self, id: SessionId, number: u64) -> Verdict {
        must(!self.executed.contains_key(&(id, number)), || {
            format!("command {number} of {id:?} was reported as not applied, but was executed")
        })
    }

    /// Checks a node's session tables after the entry at `index`.
    pub(crate) fn tables(&mut self, index: Index, encoded: &[u8]) -> Verdict {
        let tables = hash::of(encoded);
        let first = *self.tables.entry(index).or_insert(tables);
        must(first == tables, || format!("two nodes have different sessions after entry {index}"))
    }
}

impl Alive {
    const fn is_live_at(&self, time: LogTime) -> bool {
        time.0 <= self.used.0.saturating_add(self.timeout)
    }
}
