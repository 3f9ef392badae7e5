//! Tracks local and remote requests from their arrival to their one reply.
//!
//! A *token* identifies a request. The driver numbers local requests, and this module numbers
//! remote ones in a separate range. Each open request has a deadline and a `Stage`, which says what
//! it is waiting for. If the request ends without a response, the stage also decides what its
//! caller is told: not applied, applied, or unknown.
//!
//! For example, a command on the leader goes from `New` to `Appended` to `Committed`. A timeout in
//! `Appended` has an unknown outcome, because the entry may still be committed. On a follower, the
//! command is `Deferred` until a leader is reachable, and then `Forwarded`.
//!
//! Replying closes the request, and a reply to a closed request does nothing. A timeout and a late
//! response can therefore race without the caller getting both.

mod deadlines;
mod forwarding;
mod order;
mod outcome;
mod replay;
mod ring;
mod stage;
pub(crate) mod validation;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    iter, mem,
    ops::Range,
};

use bytes::Bytes;
use skiff_core::{Index, Instant, Position, Token};
use skiff_transport::Answer;

use self::{
    deadlines::Deadlines,
    order::Order,
    ring::{Ring, Slot},
};
pub(crate) use self::{
    order::Path,
    replay::Replay,
    stage::{BackupRead, Operation, REQUEST_OVERHEAD, Stage},
};
use crate::{
    error::{Outcome, Refused},
    input::{CommandMode, LocalCommand},
    job::Job,
    local::{Local, MILLISECOND},
    types::{LinkId, REMOTE, is_remote},
};

/// The longest timeout of a remote request: one hour.
const TIMEOUT_MAX_MS: u64 = 3_600_000;

/// The sender of a remote request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin {
    pub(crate) link: LinkId,
    /// The sender's ID for the request.
    id: u64,
    /// How often the request was forwarded before it arrived here.
    hops: u32,
    /// The client cannot reach the leader, so a redirection would not help it.
    must_forward: bool,
    /// The request's share of `remote_bytes`.
    bytes: usize,
}

/// The reply to a finished request.
#[derive(Debug)]
pub(crate) enum Reply {
    Local(Job),
    Remote(LinkId, Answer),
}

/// Committed local commands with consecutive indexes and tokens.
#[derive(Debug)]
struct CommittedRun {
    /// The index of the first command that is not yet applied.
    first: Index,
    /// The tokens of that command and the later ones.
    tokens: Range<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Requests {
    local: Ring,
    remote: Ring,
    /// The number of remote tokens issued so far.
    remote_count: u64,
    /// The sender of each open remote request.
    origins: BTreeMap<Token, Origin>,
    deadlines: Deadlines,
    /// Local commands in the state machine.
    committed: VecDeque<CommittedRun>,
    /// Requests that wait for a leader, and when to look for one again.
    deferred: VecDeque<Token>,
    retry_at: Option<Instant>,
    order: Order,
    /// The size of deferred and forwarded requests.
    waiting_bytes: usize,
    /// The size of remote requests.
    remote_bytes: usize,
    /// The size of each abandoned request that the driver still serves. They count towards
    /// `remote_bytes`, so that a slow state machine cannot be flooded.
    abandoned: BTreeMap<Token, usize>,
    /// Membership changes that a previous leader may have started.
    in_doubt: BTreeSet<Token>,
    /// When each repeated replacement began to wait for a message from its new member.
    awaiting_member: BTreeMap<Token, Instant>,
    /// Commands whose encoded response starts with their index.
    indexed: BTreeSet<Token>,
    /// After the state machine failed, a committed command may never be applied.
    has_machine_failed: bool,
}

impl Requests {
    pub(crate) const fn len(&self) -> usize {
        self.local.waiting + self.remote.waiting
    }

    pub(crate) const fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    pub(crate) fn open(&mut self, token: Token, deadline: Instant, is_ordered: bool) {
        self.ring_mut(token)
            .open(token, iter::once(Slot { deadline, stage: Stage::New, is_ordered }));
        self.deadlines.add(deadline, token);
    }

    /// Opens local commands that are in the log from `position` on.
    pub(crate) fn open_appended(
        &mut self,
        first: Token,
        position: Position,
        commands: &[LocalCommand],
    ) {
        let slot = |(at, one): (usize, &LocalCommand)| {
            let position = Position { index: Index(position.index.0 + at as u64), ..position };
            let stage = Stage::Appended { position, in_session: false };
            Slot { deadline: one.deadline, stage, is_ordered: one.mode == CommandMode::Ordered }
        };
        self.local.open(first, commands.iter().enumerate().map(slot));
        // Neighbouring commands with the same deadline are recorded as one range.
        let mut tokens = first.0..first.0;
        for alike in commands.chunk_by(|one, next| one.deadline == next.deadline) {
            tokens = tokens.end..tokens.end + alike.len() as u64;
            self.deadlines.add_all(alike[0].deadline, tokens.clone());
        }
    }

    /// Opens a remote request. Returns its deadline, or a refusal if the budget is exceeded.
    ///
    /// The request is opened in both cases, so that the refusal can be sent like any other reply.
    pub(crate) fn open_remote(
        &mut self,
        link: LinkId,
        id: u64,
        hops: u32,
        timeout_ms: u64,
        operation: &Operation,
        local: &Local,
    ) -> (Token, Result<Instant, Refused>) {
        // The size before this request counts, so a request larger than the budget can still be
        // served.
        let bytes = self.remote_bytes;
        let token = self.register_remote(Origin {
            link,
            id,
            hops,
            must_forward: false,
            bytes: operation.size(),
        });
        let deadline = local.now.after(timeout_ms.min(TIMEOUT_MAX_MS) * MILLISECOND);
        let is_command = matches!(operation, Operation::Command(_));
        // A follower marks an ordered command by forwarding it with no hops left.
        self.open(token, deadline, is_command && hops >= local.settings.hops_max);
        // Leases depend on calls to the leader, so a backlog of commands must leave space for those.
        let budget = match operation {
            Operation::LeaderCall(_) => local.settings.remote_bytes.saturating_mul(2),
            _ => local.settings.remote_bytes,
        };
        (token, (bytes <= budget).then_some(deadline).ok_or(Refused::Busy { bytes }))
    }

    /// Opens a request of the replica's own, which ends when the connection does.
    pub(crate) fn open_internal(&mut self, link: LinkId, stage: Stage, deadline: Instant) -> Token {
        let token =
            self.register_remote(Origin { link, id: 0, hops: 0, must_forward: false, bytes: 0 });
        self.open(token, deadline, false);
        self.advance(token, stage);
        token
    }

    fn register_remote(&mut self, mut origin: Origin) -> Token {
        let token = Token(REMOTE + self.remote_count);
        self.remote_count += 1;
        origin.bytes += REQUEST_OVERHEAD;
        self.remote_bytes += origin.bytes;
        self.origins.insert(token, origin);
        token
    }

    /// `None` once the request is finished.
    pub(crate) fn stage(&self, token: Token) -> Option<&Stage> {
        Some(&self.ring(token).get(token)?.stage)
    }

    pub(crate) fn deadline_of(&self, token: Token) -> Option<Instant> {
        Some(self.ring(token).get(token)?.deadline)
    }

    /// The nanoseconds until a request's deadline.
    pub(crate) fn time_left(&self, token: Token, now: Instant) -> u64 {
        self.deadline_of(token).unwrap_or(now).since(now)
    }

    /// Whether the request was not queued before.
    pub(crate) fn is_new(&self, token: Token) -> bool {
        matches!(self.stage(token), Some(Stage::New))
    }

    /// Moves a request to another stage, unless it is finished.
    pub(crate) fn advance(&mut self, token: Token, stage: Stage) {
        let bytes = stage.size();
        if let Some(old) = self.ring_mut(token).stage_mut(token).map(|old| mem::replace(old, stage))
        {
            self.waiting_bytes += bytes;
            self.waiting_bytes -= old.size();
        }
    }

    /// Records that commands are committed, and removes those whose caller no longer waits.
    pub(crate) fn commit(&mut self, commands: &mut Vec<(Index, Token)>) {
        let mut waiting = 0;
        // Commands with consecutive indexes and tokens are handled as one range.
        for run in commands.chunk_by(|one, next| (one.0.0 + 1, one.1.0 + 1) == (next.0.0, next.1.0))
        {
            let (index, first) = run[0];
            let tokens = first.0..first.0 + run.len() as u64;
            waiting += self.ring_mut(first).commit(tokens.clone());
            // The driver answers local commands itself, so `applied` must close them. A remote
            // command is closed when its response is sent.
            if !is_remote(first) {
                self.committed.push_back(CommittedRun { first: index, tokens });
            }
        }
        if waiting < commands.len() {
            commands.retain(|(_, token)| matches!(self.stage(*token), Some(Stage::Committed(_))));
        }
    }

    /// Finishes the local commands up to `index`. The state machine's task has answered them.
    pub(crate) fn applied(&mut self, index: Index) {
        while let Some(CommittedRun { first, tokens }) =
            self.committed.front_mut().filter(|run| run.first <= index)
        {
            // The state machine may have applied only the start of this range.
            let done =
                tokens.start..tokens.end.min(tokens.start.saturating_add(index.next().0 - first.0));
            *first = index.next();
            tokens.start = done.end;
            if tokens.is_empty() {
                self.committed.pop_front();
            }
            // The fast path closes the whole range at once, but does not clean up `indexed`.
            if self.indexed.is_empty() && self.local.close_oldest(done.clone()) {
                continue;
            }
            for token in done.map(Token) {
                if let Some(Stage::Committed(_)) = self.stage(token) {
                    self.close(token);
                }
            }
        }
    }

    pub(crate) const fn machine_failed(&mut self) {
        self.has_machine_failed = true;
    }

    /// Finishes a request without a reply. `None` if it was already finished.
    pub(crate) fn close(&mut self, token: Token) -> Option<(Stage, Option<Origin>)> {
        let stage = self.ring_mut(token).close(token)?;
        self.waiting_bytes -= stage.size();
        self.in_doubt.remove(&token);
        self.awaiting_member.remove(&token);
        self.indexed.remove(&token);
        let origin = if is_remote(token) { self.origins.remove(&token) } else { None };
        self.remote_bytes -= origin.map_or(0, |origin| origin.bytes);
        Some((stage, origin))
    }

    /// Like [`close`](Self::close), but the driver may still be serving the request.
    pub(crate) fn abandon(&mut self, token: Token) -> Option<(Stage, Option<Origin>)> {
        let closed = self.close(token)?;
        if let (Stage::Responding, Some(origin)) = &closed {
            self.remote_bytes += origin.bytes;
            self.abandoned.insert(token, origin.bytes);
        }
        Some(closed)
    }

    /// The driver has finished serving a request, abandoned or not.
    pub(crate) fn served(&mut self, token: Token) {
        self.remote_bytes -= self.abandoned.remove(&token).unwrap_or(0);
    }

    pub(crate) fn set_indexed(&mut self, token: Token) {
        self.indexed.insert(token);
    }

    pub(crate) fn is_indexed(&self, token: Token) -> bool {
        self.indexed.contains(&token)
    }

    /// Finishes a request with its response. `None` if it was already finished.
    pub(crate) fn respond(&mut self, token: Token, mut response: Bytes) -> Option<Reply> {
        // The response to a forwarded command has its index already.
        if self.is_indexed(token)
            && let Some(Stage::Committed(position)) = self.stage(token)
        {
            response = [&position.index.0.to_le_bytes(), &response[..]].concat().into();
        }
        Some(match self.close(token)?.1 {
            Some(Origin { link, id, .. }) => {
                Reply::Remote(link, Answer { id, result: Ok(response) })
            }
            None => Reply::Local(Job::Respond { token, response }),
        })
    }

    /// Finishes a request with an error. `None` if it was already finished, or is the replica's
    /// own.
    pub(crate) fn refuse(&mut self, token: Token, reason: Refused) -> Option<Reply> {
        // The next leader may complete a membership change, so a rejected retry must report an
        // unknown outcome.
        let is_unknown = reason.outcome() == Outcome::NotApplied && self.is_in_doubt(token);
        let reason = if is_unknown { Refused::Disconnected } else { reason };
        match self.abandon(token)? {
            (Stage::RemovalCheck(_), _) => None,
            (_, Some(Origin { link, id, .. })) => {
                Some(Reply::Remote(link, Answer { id, result: Err(reason.into()) }))
            }
            (_, None) => Some(Reply::Local(Job::Refuse { token, reason })),
        }
    }

    /// Finishes a read whose index is applied, and returns the job that serves it.
    pub(crate) fn read_ready(&mut self, token: Token, index: Index) -> Option<Job> {
        let Stage::Reading(query) = self.stage(token)? else { return None };
        let Some(query) = query.clone() else {
            self.close(token);
            return Some(Job::ReadReady { token, index });
        };
        self.advance(token, Stage::Responding);
        Some(Job::Query { token, query, until: self.deadline_of(token)? })
    }

    /// Records that a membership change may have started, with an unknown result.
    pub(crate) fn set_in_doubt(&mut self, token: Token) {
        self.in_doubt.insert(token);
    }

    pub(crate) fn is_in_doubt(&self, token: Token) -> bool {
        self.in_doubt.contains(&token)
    }

    /// Records that a request waits for a message from a member. Returns when it first did.
    pub(crate) fn await_member(&mut self, token: Token, now: Instant) -> Instant {
        *self.awaiting_member.entry(token).or_insert(now)
    }

    /// The unfinished requests whose stage matches.
    pub(crate) fn find(&self, matches: impl Fn(&Stage) -> bool) -> Vec<Token> {
        let all = self.local.iter().chain(self.remote.iter());
        all.filter(|(_, stage)| matches(stage)).map(|(token, _)| token).collect()
    }

    /// The requests that arrived on this connection.
    pub(crate) fn of_link(&self, link: LinkId) -> Vec<Token> {
        let of_link = self.origins.iter().filter(|(_, origin)| origin.link == link);
        of_link.map(|(token, _)| *token).collect()
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadlines.next().into_iter().chain(self.retry_at).min()
    }

    /// Returns an open request whose deadline has passed. The caller must finish it.
    pub(crate) fn take_expired(&mut self, now: Instant) -> Option<Token> {
        loop {
            let token = self.deadlines.take_due(now)?;
            if self.stage(token).is_some() {
                return Some(token);
            }
        }
    }

    /// Drops the deadlines of finished requests.
    pub(crate) fn trim(&mut self) {
        let local = &self.local;
        let remote = &self.remote;
        self.deadlines.trim(local.waiting + remote.waiting, |token| {
            let ring = if is_remote(token) { remote } else { local };
            ring.get(token).is_some()
        });
    }

    const fn ring(&self, token: Token) -> &Ring {
        if is_remote(token) { &self.remote } else { &self.local }
    }

    const fn ring_mut(&mut self, token: Token) -> &mut Ring {
        if is_remote(token) { &mut self.remote } else { &mut self.local }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sessions::Proposal;

    const POSITION: Position = Position::new(1, 1);

    #[test]
    fn each_request_is_closed_once() {
        let mut requests = Requests::default();
        for token in 1..=3 {
            requests.open(Token(token), Instant(10), false);
        }
        assert!(requests.close(Token(2)).is_some());
        assert!(requests.close(Token(2)).is_none());
        assert!(requests.close(Token(1)).is_some());
        assert!(requests.close(Token(1)).is_none());
        assert_eq!(requests.len(), 1);
        assert_eq!(requests.take_expired(Instant(10)), Some(Token(3)));
        assert!(requests.take_expired(Instant(10)).is_none());
    }

    #[test]
    fn long_pending_request_does_not_retain_closed_slots() {
        let mut requests = Requests::default();
        for token in 1..=100_000 {
            requests.open(Token(token), Instant(token), false);
            if token > 2 {
                requests.close(Token(token));
            }
            requests.trim();
        }
        assert!(requests.local.slots.len() < 2 * ring::IDLE);
        let waiting = requests.find(|_| true);
        assert_eq!(waiting, [Token(1), Token(2)]);
        assert_eq!(requests.deadline(), Some(Instant(1)));
        requests.advance(Token(1), Stage::Responding);
        assert!(matches!(requests.close(Token(1)), Some((Stage::Responding, None))));
        assert!(requests.close(Token(1)).is_none());
        assert_eq!(requests.len(), 1);
        assert_eq!(requests.take_expired(Instant(2)), Some(Token(2)));
    }

    #[test]
    fn bytes_are_counted_while_a_command_is_kept() {
        let mut requests = Requests::default();
        let command = Bytes::from_static(&[0; 100]);
        let command = Proposal::Command(command);
        let deferred = Stage::Deferred(Operation::Command(command.clone()));
        requests.open(Token(1), Instant(10), false);
        requests.advance(Token(1), deferred.clone());
        assert_eq!(requests.waiting_bytes(), 100 + REQUEST_OVERHEAD);
        requests
            .advance(Token(1), Stage::Forwarded { link: LinkId::Dialled(1), command, left: 10 });
        assert_eq!(requests.waiting_bytes(), 100 + REQUEST_OVERHEAD);
        requests.advance(Token(1), Stage::Appended { position: POSITION, in_session: false });
        assert_eq!(requests.waiting_bytes(), 0);
        requests.advance(Token(1), deferred);
        requests.close(Token(1));
        assert_eq!(requests.waiting_bytes(), 0);
    }

    #[test]
    fn apply_completes_local_requests_but_not_remote_ones() {
        let mut requests = Requests::default();
        let origin =
            Origin { link: LinkId::Accepted(1), id: 7, hops: 0, must_forward: false, bytes: 5 };
        let remote = requests.register_remote(origin);
        for token in [Token(1), remote] {
            requests.open(token, Instant(10), false);
            requests.advance(token, Stage::Appended { position: POSITION, in_session: false });
            requests.commit(&mut vec![(Index(2), token)]);
        }
        requests.applied(Index(1));
        assert_eq!(requests.len(), 2);
        requests.applied(Index(2));
        assert_eq!(requests.len(), 1);
        assert_eq!(requests.remote_bytes, 5 + REQUEST_OVERHEAD);
        let (_, origin) = requests.close(remote).expect("it waits for its response");
        assert_eq!(origin.map(|origin| origin.id), Some(7));
        assert_eq!(requests.remote_bytes, 0);
    }
}
