//! Repairs a corrupt log: fetches the lost entries from other members.
//!
//! # The problem
//!
//! A node finds at start-up that entries in the middle of its log are unreadable. It cannot
//! truncate the log there: it may have acknowledged those entries, and their commit may depend on
//! its copy. With a shorter log it could vote for a candidate that lacks them.
//!
//! # The design
//!
//! A *gap* is a range of lost entries. The intact data after it gives the index and term of its
//! last entry. By log matching, any log with that entry also has the right entries before it.
//!
//! While the log has a gap the core does not run, so the node neither votes nor campaigns nor
//! acknowledges. It asks one peer after another for the entries that end with the last one of the
//! newest gap, and so fills the gap backwards. That needs no leader, so members with different gaps
//! repair each other. In one *pass* each connected member is asked once; if none helps, the node
//! pauses and starts another. Once no gap is left, the node starts as after any crash.
//!
//! - If the lost entries were never committed, no peer may have them. A peer then sends a committed
//!   entry that conflicts with the gap's last one. The node ends its log with that entry, and
//!   fetches what precedes it.
//! - If the peers have compacted the entries, a snapshot replaces them. It must cover every gap, or
//!   prove that the rest was never committed: terms only grow along a log, so no committed entry of
//!   an earlier term follows the snapshot. Entries after the snapshot stay only if the log agrees
//!   with the snapshot's last entry.
//! - A node whose snapshot is a stub, which has no content, and whose state machine has lost its
//!   data, first fetches a full snapshot. Its log and vote are intact, so it keeps its identity.
//!
//! This module is the asking side, and `server` answers.
//!
//! # An example
//!
//! Node `a` has lost entries 5 to 8, and knows that entry 8 has term 2:
//!
//! 1. `a` asks `b`, whose answer has space only for entries 7 and 8. It also gives the term of
//!    entry 6. `a` stores both entries, and the gap shrinks to entries 5 and 6.
//! 2. `a` asks `c`, which sends entries 5 and 6, and the term of entry 4.
//! 3. `a`'s own entry 4 has that term, so the gap is closed. With another term, the lost data would
//!    have replaced entry 4 too, and `a` would fetch further back.
//! 4. `a` reads its log again, finds no gap, and starts its core.

mod server;

use std::{collections::BTreeSet, mem};

use skiff_core::{Entry, Index, Instant, Membership, NodeId, Position, Write, WriteId};
use skiff_storage::{Gap, Recovered, SnapshotInfo};
use skiff_transport::{Body, Fetch, Fetched, Found};

pub(crate) use self::server::{RepairServer, Source};
use crate::{
    context::Context,
    error::{NotMended, ReplicaError, StartError},
    event::Event,
    job::Job,
    local::Local,
    log_io::store_failed,
    status::Waiting,
    stored::{Durable, Stored},
    types::GENESIS,
};

/// The most entries before a gap that one request asks for.
const OVERLAP_MAX: u64 = 1024;
/// The wait for an answer doubles at most this often.
const DOUBLINGS_MAX: u32 = 5;
/// The write that compacts the log up to the snapshot. The core's writes are numbered from 1.
const COMPACTION: WriteId = WriteId(0);

/// The next step after an event of the repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Next {
    Wait,
    /// Call [`Repair::request_entries`].
    Request,
    /// The log is usable: start the core.
    Finish,
}

#[derive(Debug)]
pub(crate) struct Repair {
    stored: Stored,
    /// Only a snapshot from a peer can restore the state machine.
    lacks_state: bool,
    /// The newest membership that is still readable.
    members: Membership,
    /// The request in flight.
    pending: Option<Pending>,
    /// The ID of the latest request, and its peer.
    request_id: u64,
    last_asked: NodeId,
    /// How often the wait for an answer has doubled. Without that, a slow link would never deliver the
    /// entries in time.
    doublings: u32,
    /// The last request with a shorter wait.
    doubled_after: u64,
    /// The peers asked in this pass.
    asked: BTreeSet<NodeId>,
    /// The peers that have lost the same entries, by their latest answer.
    also_corrupt: BTreeSet<NodeId>,
    /// When the next pass starts, or a refused write is tried again.
    retry_at: Option<Instant>,
    /// Since when all other voters lack the entries, and whether that was reported.
    unavailable_since: Option<Instant>,
    is_unrepairable: bool,
    /// A job of the store is in flight.
    is_busy: bool,
    /// A snapshot that covers the gaps has arrived, so the log must be read again.
    needs_reload: bool,
    /// The number of entries before the gap to request as well. It doubles each time one of them
    /// turns out to conflict.
    overlap: u64,
}

/// A request that awaits its answer.
#[derive(Clone, Copy, Debug)]
struct Pending {
    /// The peer that was asked.
    peer: NodeId,
    /// Without an answer by then, the peer is skipped for the rest of the pass.
    deadline: Instant,
}

impl Repair {
    /// Fails if there is no other node to repair the log from.
    pub(crate) fn new(stored: Stored, local: &mut Local) -> Result<Self, StartError> {
        let Stored { log, snapshot, .. } = &stored;
        let newest = log.memberships.last().map(|(_, members)| members);
        let members = newest.unwrap_or(&snapshot.meta.membership).clone();
        // The lost entries may have added the peers that the user lists.
        let is_alone =
            members.voters.iter().all(|id| *id == local.id()) && !local.settings.has_peers;
        let lacks_state = stored.lacks_state(local.id());
        if lacks_state {
            let index = snapshot.meta.position.index;
            if is_alone || local.settings.forbid_replacement {
                return Err(StartError::StateLost { index, cause: None });
            }
            local.emit(Event::Remark(Waiting::State { index }.to_string()));
        }
        // A node without peers can still start if its own snapshot covers every gap.
        let is_covered = |gap: &Gap| gap.last.index <= snapshot.meta.position.index;
        if let Some(gap) = log.holes.first().filter(|_| is_alone)
            && !log.holes.last().is_none_or(is_covered)
        {
            return Err(StartError::Lost { hole: gap.clone() });
        }
        log.holes.iter().for_each(|gap| local.emit(Event::Hole(gap.clone())));
        Ok(Self {
            stored,
            lacks_state,
            members,
            pending: None,
            request_id: 0,
            doublings: 0,
            doubled_after: 0,
            last_asked: NodeId::default(),
            asked: BTreeSet::new(),
            also_corrupt: BTreeSet::new(),
            retry_at: None,
            unavailable_since: None,
            is_unrepairable: false,
            is_busy: false,
            needs_reload: false,
            overlap: 0,
        })
    }

    pub(crate) const fn stored(&self) -> &Stored {
        &self.stored
    }

    pub(crate) fn into_stored(self) -> Stored {
        self.stored
    }

    pub(crate) const fn members(&self) -> &Membership {
        &self.members
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.pending.map(|pending| pending.deadline).or(self.retry_at).filter(|_| !self.is_busy)
    }

    pub(crate) const fn durable(&self) -> Durable {
        let log = &self.stored.log;
        Durable { term: log.hard_state.term, last: log.last.index, committed: Index::ZERO }
    }

    pub(crate) fn waits(&self) -> Vec<Waiting> {
        let lost = self.is_unrepairable;
        let waits = |gap: &Gap| Waiting::Entries { first: gap.first, last: gap.last.index, lost };
        let index = self.stored.snapshot.meta.position.index;
        let state = self.lacks_state.then_some(Waiting::State { index });
        self.stored.log.holes.iter().map(waits).chain(state).collect()
    }

    /// Asks the next peer for the newest gap, if it is time to. `snapshot_heard_at` is the time of
    /// the last chunk of an incoming snapshot.
    pub(crate) fn request_entries(&mut self, snapshot_heard_at: Option<Instant>, cx: &mut Context) {
        let now = cx.local.now;
        let timeout = cx.local.timeouts.repair_response;
        if self.is_busy {
            return;
        }
        if self.needs_reload && self.retry_at.is_none_or(|at| at <= now) {
            self.needs_reload = false;
            return self.submit(Job::Reload, &mut cx.local);
        }
        // A peer that has not answered in time, or is gone, is skipped for the rest of the pass.
        let is_overdue =
            |it: &mut Pending| it.deadline <= now || cx.links().path(it.peer).is_none();
        if let Some(overdue) = self.pending.take_if(is_overdue) {
            self.asked.insert(overdue.peer);
        }
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            self.asked.clear();
        }
        if self.pending.is_some() || self.retry_at.is_some() {
            return;
        }
        // The lost entries may have added members, so any peer that claims to be one is asked.
        let peers = cx.links().peers();
        let unasked =
            peers.filter(|(_, peer)| peer.is_member() && !self.asked.contains(&peer.node));
        // Round robin, so that a slow peer does not starve the others.
        let next = unasked.min_by_key(|(_, peer)| (peer.node <= self.last_asked, peer.node));
        // A snapshot that is arriving will cover the gaps. Further requests could make other peers
        // offer theirs too.
        let is_receiving = snapshot_heard_at.is_some_and(|at| now.since(at) <= timeout);
        let Some((link, peer)) = next.filter(|_| !is_receiving) else { return self.end_pass(cx) };
        let Some((from, last)) = self.next_range() else { return };
        self.request_id += 1;
        let deadline = now.after(timeout.saturating_mul(1 << self.doublings));
        self.pending = Some(Pending { peer: peer.node, deadline });
        self.last_asked = peer.node;
        cx.send(link, Body::Fetch(Box::new(Fetch { id: self.request_id, from, last })));
    }

    /// The first index and the last position to request, or `None` if nothing is missing.
    fn next_range(&self) -> Option<(Index, Position)> {
        let Stored { log, snapshot, .. } = &self.stored;
        if self.lacks_state {
            // No log contains the first entry, so every release answers with its snapshot.
            return Some((snapshot.meta.position.index.next(), GENESIS));
        }
        let gap = log.holes.last()?;
        Some((Index(gap.first.0.saturating_sub(self.overlap)).max(log.base.index.next()), gap.last))
    }

    /// Schedules the next pass, and reports a gap that no other voter can fill.
    fn end_pass(&mut self, cx: &mut Context) {
        let now = cx.local.now;
        let me = cx.local.id();
        self.retry_at = Some(now.after(cx.local.timeouts.election));
        // A voter that rejoins under a new ID names its former one. It cannot supply the entries
        // either.
        let wiped: BTreeSet<_> = cx.links().peers().map(|(_, peer)| peer.hello.former).collect();
        let mut others = self.members.voters.iter().filter(|id| **id != me).peekable();
        // If no other voter is known, the lost entries are the ones that name them.
        let is_unavailable = others.peek().is_some()
            && others.all(|id| self.also_corrupt.contains(id) || wiped.contains(id));
        if !is_unavailable {
            self.unavailable_since = None;
            self.is_unrepairable = false;
        // The peers may still be repairing each other, so the report waits.
        } else if now.since(*self.unavailable_since.get_or_insert(now))
            >= cx.local.timeouts.repair_failure
            && !mem::replace(&mut self.is_unrepairable, true)
            && let Some(gap) = self.stored.log.holes.last()
        {
            cx.local.emit(Event::HoleStays(gap.clone()));
        }
    }

    /// Handles a peer's answer.
    pub(crate) fn fetched(&mut self, from: NodeId, fetched: Fetched, cx: &mut Context) -> Next {
        let is_current = fetched.id == self.request_id;
        // Only the answer to the latest request counts, since the gap may have changed after
        // earlier ones.
        let pending = self.pending.take_if(|pending| is_current && pending.peer == from);
        // Only a late answer shows that the wait is too short, since a silent peer may be down.
        if pending.is_none() && fetched.id > self.doubled_after {
            self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
            self.doubled_after = self.request_id;
        }
        if self.lacks_state {
            // The answer has no entries. The peer offers its snapshot once it has one.
            self.asked.extend(pending.map(|pending| pending.peer));
            return Next::Request;
        }
        let Some(gap) = pending.and_then(|_| self.stored.log.holes.last()) else {
            return Next::Wait;
        };
        // An invalid answer counts as one from a peer that lacks the entries.
        let found = validate(&fetched, gap, self.stored.log.base.index).unwrap_or_else(|| {
            cx.peers.count_dropped();
            Found::Differs
        });
        self.asked.insert(from);
        if found == Found::Damaged {
            self.also_corrupt.insert(from);
        } else {
            self.also_corrupt.remove(&from);
        }
        let Fetched { prev, mut entries, .. } = fetched;
        let job = match found {
            Found::Entries => Some(Job::Mend { prev, entries }),
            Found::Committed => entries.pop().map(|entry| Job::EndWith { entry: Box::new(entry) }),
            // A peer that has compacted the entries offers its snapshot.
            Found::Differs | Found::Damaged | Found::Compacted => None,
        };
        let Some(job) = job else { return Next::Request };
        self.submit(job, &mut cx.local);
        Next::Wait
    }

    /// The store has written the entries after `prev`, or, with `None`, truncated the log.
    pub(crate) fn written(
        &mut self,
        prev: Option<Position>,
        result: Result<(), NotMended>,
        local: &mut Local,
    ) -> Result<Next, ReplicaError> {
        self.is_busy = false;
        if let Err(NotMended { recoverable: true, reason, .. }) = result {
            self.retry_write(reason, local);
            return Ok(Next::Wait);
        }
        result?;
        // The gap has changed, so a peer that could not help before may have what is missing now.
        self.asked.clear();
        self.also_corrupt.clear();
        self.unavailable_since = None;
        self.is_unrepairable = false;
        // The local snapshot may cover the rest of the gap.
        let snapshot = self.stored.snapshot.meta.position;
        if prev.is_some_and(|prev| !self.shrink_gap(prev) && !self.is_covered_by(snapshot)) {
            return Ok(Next::Request);
        }
        self.submit(Job::Reload, local);
        Ok(Next::Wait)
    }

    /// Ends the newest gap at `last`. Returns whether that seems to close it; a reload confirms.
    fn shrink_gap(&mut self, last: Position) -> bool {
        let log = &mut self.stored.log;
        let matches = log.term_at(last.index) == Some(last.term);
        let is_base = last.index <= log.base.index;
        let Some(gap) = log.holes.last_mut() else { return true };
        let is_before = last.index < gap.first;
        gap.first = gap.first.min(last.index);
        gap.last = last;
        // Reaching the entries before the gap is not enough. The lost data may have replaced them,
        // so the local entry must have the term that the peer reported.
        let is_closed = is_base || (is_before && matches);
        if is_closed {
            self.overlap = 0;
        } else if is_before {
            self.overlap = (2 * self.overlap).clamp(1, OVERLAP_MAX);
        }
        is_closed
    }

    /// Continues with the log as the store has read it again.
    pub(crate) fn reloaded(&mut self, log: Recovered, local: &mut Local) -> Next {
        self.stored.log = log;
        self.is_busy = false;
        if self.stored.log.holes.is_empty() {
            local.emit(Event::Mended);
            return Next::Finish;
        }
        self.use_snapshot(local).unwrap_or(Next::Request)
    }

    /// Whether every lost entry is in a snapshot that ends at `position`, or was never committed.
    fn is_covered_by(&self, position: Position) -> bool {
        let last = self.stored.log.holes.last();
        last.is_none_or(|gap| gap.last.index <= position.index || gap.last.term < position.term)
    }

    /// Whether a peer's snapshot that ends at `position` advances the repair.
    pub(crate) fn accepts(&self, position: Position) -> bool {
        match self.lacks_state {
            true => position.index >= self.stored.snapshot.meta.position.index,
            false => self.is_covered_by(position),
        }
    }

    pub(crate) fn snapshot_received(&mut self, info: SnapshotInfo) {
        let is_newer = info.meta.position.index > self.stored.snapshot.meta.position.index;
        if mem::take(&mut self.lacks_state) || is_newer {
            self.stored.snapshot = info;
            // Entries may have been repaired since the log was read.
            self.needs_reload = true;
            self.retry_at = None;
        }
    }

    /// Replaces the lost entries with the newest snapshot. `None` if it does not cover them.
    pub(crate) fn use_snapshot(&mut self, local: &mut Local) -> Option<Next> {
        let position = self.stored.snapshot.meta.position;
        if self.lacks_state || !self.is_covered_by(position) {
            return None;
        }
        // The log conflicts with the snapshot or ends before it. The core discards it at its start,
        // gaps included.
        if !self.stored.log_follows_snapshot() {
            local.emit(Event::SnapshotInstalled { position });
            return Some(Next::Finish);
        }
        // The entries after the snapshot may have been acknowledged, so they stay. Compaction
        // removes the gaps before them, and no more, because a feed hold may need the rest.
        let hard_state = self.stored.log.hard_state;
        let gaps_end = self.stored.log.holes.last().map(|gap| gap.last);
        let compact_to =
            Some(gaps_end.filter(|end| end.index < position.index).unwrap_or(position));
        self.pending = None;
        self.submit(
            Job::Write(Write { id: COMPACTION, hard_state, compact_to, ..Write::default() }),
            local,
        );
        Some(Next::Wait)
    }

    /// The compaction up to the snapshot is durable. The store stays busy until the log is
    /// reloaded.
    pub(crate) fn compacted(&self, local: &mut Local) {
        local.push(Job::Reload);
        local.emit(Event::SnapshotInstalled { position: self.stored.snapshot.meta.position });
    }

    /// Schedules a reload, which tries the compaction again. Fails if the store cannot recover.
    pub(crate) fn compaction_failed(
        &mut self,
        is_recoverable: bool,
        reason: String,
        local: &mut Local,
    ) -> Result<(), ReplicaError> {
        if !is_recoverable {
            return Err(store_failed(reason));
        }
        self.is_busy = false;
        self.needs_reload = true;
        self.retry_write(reason, local);
        Ok(())
    }

    /// The store refused a write, for example for lack of space.
    fn retry_write(&mut self, reason: String, local: &mut Local) {
        self.retry_at = Some(local.now.after(local.timeouts.election));
        local.emit(Event::MendRefused { reason });
    }

    fn submit(&mut self, job: Job, local: &mut Local) {
        self.is_busy = true;
        local.push(job);
    }
}

/// Checks that an answer's entries are consecutive and fit the gap. `None` if they do not.
fn validate(fetched: &Fetched, gap: &Gap, base: Index) -> Option<Found> {
    let Fetched { found, prev, entries, .. } = fetched;
    let follows = |first: &Entry| first.index == prev.index.next() && first.term >= prev.term;
    let is_log = entries.first().is_some_and(follows)
        && entries.is_sorted_by_key(|entry| entry.term)
        && entries.windows(2).all(|pair| pair[0].index == pair[1].index.prev())
        && (base..gap.last.index).contains(&prev.index);
    let last = entries.last().filter(|_| is_log).map(Entry::position);
    let is_valid = match found {
        Found::Entries => last == Some(gap.last),
        // A committed entry that conflicts with the gap's last proves that it was never committed.
        Found::Committed => last.filter(|_| entries.len() == 1).is_some_and(|last| {
            (last.index == gap.last.index && last.term != gap.last.term)
                || (last.index < gap.last.index && last.term > gap.last.term)
        }),
        Found::Differs | Found::Damaged | Found::Compacted => true,
    };
    is_valid.then_some(*found)
}

#[cfg(test)]
mod tests {
    use skiff_core::Term;

    use super::*;
    use crate::testing::{connect, context, entry, jobs, sent, stored};

    #[test]
    fn peers_are_asked_in_turn_and_only_the_lost_entry_is_accepted() {
        let mut cx = context();
        let mut stored = stored(9);
        let first = Index(5);
        let last = Position::new(1, 5);
        let (path, reason) = Default::default();
        stored.log.holes.push(Gap { first, last, path, offset: 0, reason });
        let mut repair = Repair::new(stored, &mut cx.local).unwrap();
        let _links = [2, 3].map(|node| connect(&mut cx, node));
        for (id, node, term, next) in [(1, 2, 2, Next::Request), (2, 3, 1, Next::Wait)] {
            repair.request_entries(None, &mut cx);
            assert_eq!(sent(&mut cx), [Body::Fetch(Box::new(Fetch { id, from: first, last }))]);
            let entries = vec![Entry { term: Term(term), ..entry(5) }];
            let answer = Fetched { id, found: Found::Entries, prev: Position::new(1, 4), entries };
            assert_eq!(repair.fetched(NodeId(node), answer, &mut cx), next);
        }
        assert!(matches!(jobs(&mut cx)[..], [Job::Mend { .. }]));
    }

    #[test]
    fn a_peer_that_always_answers_late_repairs_the_log() {
        let mut cx = context();
        let mut stored = stored(9);
        let (path, reason) = Default::default();
        let gap = Gap { first: Index(5), last: Position::new(1, 5), path, offset: 0, reason };
        stored.log.holes.push(gap);
        let mut repair = Repair::new(stored, &mut cx.local).unwrap();
        connect(&mut cx, 2);
        let delay = cx.local.timeouts.repair_response * 3;
        for id in 1..=3 {
            repair.request_entries(None, &mut cx);
            assert!(matches!(sent(&mut cx)[..], [Body::Fetch(_)]));
            cx.local.now = cx.local.now.after(delay);
            repair.request_entries(None, &mut cx);
            let entries = vec![entry(5)];
            let answer = Fetched { id, found: Found::Entries, prev: Position::new(1, 4), entries };
            assert_eq!(repair.fetched(NodeId(2), answer, &mut cx), Next::Wait);
            cx.local.now = cx.local.now.after(cx.local.timeouts.election);
        }
        assert!(matches!(jobs(&mut cx)[..], [Job::Mend { .. }]));
    }
}
