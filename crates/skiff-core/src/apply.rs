//! Dispatches committed entries to the state machine, and releases the reads that wait for them.

use alloc::{collections::VecDeque, vec::Vec};

use crate::{
    entry::{Entry, Payload},
    error::Fatal,
    loads::{Loads, Purpose},
    log::Log,
    output::{Apply, Output},
    run::Run,
    types::{Index, Position, Token},
};

/// Maximum size of one batch, so that reads can run between batches.
const BATCH_BYTES: usize = 1 << 20;

#[derive(Clone, Debug, Default)]
pub(crate) struct ApplyQueue {
    pub(crate) applied: Index,
    /// The last index sent to the state machine.
    pub(crate) dispatched: Index,
    /// The last index that a durable state machine keeps across a crash.
    pub(crate) checkpoint: Option<Index>,
    /// The batches that are dispatched but not yet applied.
    pub(crate) batches: VecDeque<Batch>,
    batch_bytes: usize,
    /// The unanswered local proposals, by ascending index.
    pub(crate) proposals: VecDeque<Proposal>,
    pub(crate) proposal_bytes: usize,
    /// No later proposal belongs to a session. It spares a search through all proposals.
    pub(crate) last_session: Index,
    pub(crate) restore: Option<Restore>,
    /// The confirmed reads, by ascending read index.
    pub(crate) reads: VecDeque<ConfirmedRead>,
}

/// Entries that were sent to the state machine together.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Batch {
    /// The index of the last entry.
    last: Index,
    /// The total size of the entries.
    bytes: usize,
}

/// A local proposal that is in the log.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Proposal {
    /// The index of its entry.
    pub(crate) index: Index,
    /// Identifies the request.
    token: Token,
    /// The size of its entry, including [`Entry::OVERHEAD`].
    bytes: usize,
    /// Whether the entry belongs to a client session, so that its caller can safely repeat it.
    pub(crate) is_session: bool,
}

/// A read that waits only for the state machine.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct ConfirmedRead {
    /// The read is ready once this index is applied.
    pub(crate) index: Index,
    /// Identifies the request.
    pub(crate) token: Token,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Restore {
    /// The snapshot is restored once the log reset is durable.
    Pending(Position),
    InProgress(Position),
}

impl ApplyQueue {
    pub(crate) fn new(applied: Index, checkpoint: Option<Index>) -> Self {
        Self { applied, dispatched: applied, checkpoint, ..Self::default() }
    }

    pub(crate) fn set_checkpoint(&mut self, index: Index) {
        self.checkpoint = self.checkpoint.map(|checkpoint| checkpoint.max(index.min(self.applied)));
    }

    pub(crate) fn track_proposal(
        &mut self,
        index: Index,
        token: Token,
        size: usize,
        is_session: bool,
    ) {
        self.proposals.push_back(Proposal { index, token, bytes: size, is_session });
        if is_session {
            self.last_session = index;
        }
        self.proposal_bytes += size;
    }

    /// Tracks a proposal for each entry, with the tokens from `first` on.
    pub(crate) fn track_run(&mut self, run: &Run, first: Token) {
        let proposal = |(at, entry): (usize, &Entry)| Proposal {
            index: entry.index,
            token: Token(first.0 + at as u64),
            bytes: entry.size(),
            is_session: false,
        };
        self.proposals.extend(run.iter().enumerate().map(proposal));
        self.proposal_bytes += run.size();
    }

    /// Queues a confirmed read until `index` is applied.
    pub(crate) fn read_at(&mut self, index: Index, token: Token) {
        let place = self.reads.partition_point(|read| read.index <= index);
        self.reads.insert(place, ConfirmedRead { index, token });
    }

    /// Drops a read or proposal. Returns whether the token was found.
    pub(crate) fn cancel(&mut self, token: Token) -> bool {
        if remove_first(&mut self.reads, |read| read.token == token).is_some() {
            return true;
        }
        let proposal = remove_first(&mut self.proposals, |proposal| proposal.token == token);
        self.proposal_bytes -= proposal.map_or(0, |proposal| proposal.bytes);
        proposal.is_some()
    }

    /// Removes and returns the proposals with an index in `after + 1..=last`.
    pub(crate) fn take_proposals(&mut self, after: Index, last: Index) -> Vec<(Index, Token)> {
        let place = |index| self.proposals.partition_point(|proposal| proposal.index <= index);
        let from = place(after);
        let to = place(last);
        let taken = self.proposals.range(from..to);
        self.proposal_bytes -= taken.clone().map(|proposal| proposal.bytes).sum::<usize>();
        let taken = taken.map(|proposal| (proposal.index, proposal.token)).collect();
        self.proposals.drain(from..to);
        taken
    }

    /// Removes and returns the proposals of sessions with an index above `after`.
    pub(crate) fn take_session_proposals(&mut self, after: Index) -> Vec<(Index, Token)> {
        let mut taken = Vec::new();
        if self.last_session <= after {
            return taken;
        }
        self.last_session = after;
        self.proposals.retain(|proposal| {
            let is_taken = proposal.is_session && proposal.index > after;
            if is_taken {
                self.proposal_bytes -= proposal.bytes;
                taken.push((proposal.index, proposal.token));
            }
            !is_taken
        });
        taken
    }

    pub(crate) fn applied_to(&mut self, index: Index) {
        self.applied = self.applied.max(index.min(self.dispatched));
        while let Some(batch) = self.batches.front().filter(|batch| batch.last <= self.applied) {
            self.batch_bytes -= batch.bytes;
            self.batches.pop_front();
        }
    }

    /// Whether a read or the next batch waits for the batches in flight.
    pub(crate) fn is_blocked(&self, window: usize) -> bool {
        !self.reads.is_empty() || self.batch_bytes >= window
    }

    /// Schedules a restore from the snapshot at `position`.
    pub(crate) const fn begin_after(&mut self, position: Position) {
        self.restore = Some(Restore::Pending(position));
        self.dispatched = position.index;
    }

    pub(crate) fn restored(&mut self, position: Position) {
        if self.restore == Some(Restore::InProgress(position)) {
            self.restore = None;
            self.applied_to(position.index);
            self.set_checkpoint(position.index);
        }
    }

    /// Returns the next read, restore or batch. A batch's entries go into `entries`.
    ///
    /// If the next entries are no longer cached, it returns a request to load them instead.
    /// `window` limits the bytes that are dispatched but not yet applied.
    pub(crate) fn next_work(
        &mut self,
        log: &mut Log,
        loads: &mut Loads,
        window: usize,
        entries: &mut Run,
    ) -> Result<Option<Output>, Fatal> {
        if let Some(&ConfirmedRead { index, token }) = self.reads.front()
            && index <= self.applied
        {
            self.reads.pop_front();
            return Ok(Some(Output::ReadReady { token, index }));
        }
        match self.restore {
            // A crash must not leave a restored state machine beside the old log, which may end
            // before it.
            Some(Restore::Pending(position)) if log.is_reset_durable() => {
                self.restore = Some(Restore::InProgress(position));
                return Ok(Some(Output::RestoreSnapshot { position }));
            }
            // Later entries must be applied on top of the snapshot.
            Some(_) => return Ok(None),
            None => {}
        }
        // Apply only locally durable entries, or a crash could leave the state machine ahead of the
        // log.
        let end = log.committed.min(log.durable);
        if self.dispatched >= end || self.batch_bytes >= window {
            return Ok(None);
        }
        let from = self.dispatched.next();
        if from < log.cached_from() {
            let to = log.cached_from().min(end.next());
            return Ok(loads.begin(Purpose::Apply, from, to, window));
        }
        let tokens;
        (*entries, tokens) = self.dispatch(log.cached(from, end.next(), BATCH_BYTES))?;
        Ok(Some(Output::Apply(Apply { entries: Vec::new(), tokens })))
    }

    /// Builds a batch from `entries`. The batch ends before an entry of an unknown kind, and after
    /// a digest entry, because the digest covers the state at exactly that index.
    pub(crate) fn dispatch(
        &mut self,
        mut entries: Run,
    ) -> Result<(Run, Vec<(Index, Token)>), Fatal> {
        let ends = |e: &Entry| matches!(e.payload, Payload::Unknown { .. } | Payload::Digest);
        let end = if entries.is_uniform() { None } else { entries.iter().position(ends) };
        let end = end.unwrap_or(entries.len());
        match entries.get(end) {
            Some(Entry { index, payload: Payload::Unknown { kind, .. }, .. }) if end == 0 => {
                return Err(Fatal::UnknownEntry { index: *index, kind: *kind });
            }
            Some(Entry { payload: Payload::Digest, .. }) => entries = entries.slice(0..end + 1),
            Some(_) => entries = entries.slice(0..end),
            None => {}
        }
        let last = entries.last().map_or(self.dispatched, |entry| entry.index);
        let bytes = entries.size();
        let tokens = self.take_proposals(self.dispatched, last);
        self.dispatched = last;
        self.batches.push_back(Batch { last, bytes });
        self.batch_bytes += bytes;
        Ok((entries, tokens))
    }
}

/// Removes the first match. Requests mostly time out in arrival order, so the search is short.
pub(crate) fn remove_first<T>(queue: &mut VecDeque<T>, matches: impl Fn(&T) -> bool) -> Option<T> {
    queue.iter().position(matches).and_then(|at| queue.remove(at))
}
