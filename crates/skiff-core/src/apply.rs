//! The machine lane: committed entries on their way to the state machine, the requests they
//! answer, and the reads that wait for them.

use alloc::{collections::VecDeque, vec::Vec};

use crate::{
    entry::{Entry, Payload},
    error::Fatal,
    loads::{Loads, Purpose},
    log::Log,
    mutants::{Mutant, planted},
    output::{Apply, Output},
    types::{Index, Position, Token},
};

/// At most this many bytes go to the state machine at once, so that readers get their turn.
const BATCH_BYTES: usize = 1 << 20;

#[derive(Clone, Debug, Default)]
pub(crate) struct ApplyQueue {
    /// The state machine has applied everything up to here.
    pub(crate) applied: Index,
    /// It was handed everything up to here.
    pub(crate) dispatched: Index,
    /// It has everything up to here after a crash, if it is durable by itself.
    pub(crate) checkpoint: Option<Index>,
    /// What it was handed and has not finished: last index and bytes of each batch.
    pub(crate) batches: VecDeque<(Index, usize)>,
    batch_bytes: usize,
    /// Requests accepted here, by the index of their entry, ascending, with its size.
    pub(crate) proposals: VecDeque<(Index, Token, usize)>,
    /// Bytes of these.
    pub(crate) proposal_bytes: usize,
    /// A snapshot that the state machine is to be given next, or is being given.
    pub(crate) restore: Option<Restore>,
    /// Confirmed reads and the index they wait for, ascending.
    pub(crate) reads: VecDeque<(Index, Token)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Restore {
    /// It waits until the log begins after it, durably.
    Pending(Position),
    /// The state machine is being given it.
    InProgress(Position),
}

impl ApplyQueue {
    pub(crate) fn new(applied: Index, checkpoint: Option<Index>) -> Self {
        Self { applied, dispatched: applied, checkpoint, ..Self::default() }
    }

    /// It has everything up to here after a crash.
    pub(crate) fn set_checkpoint(&mut self, index: Index) {
        self.checkpoint = self.checkpoint.map(|checkpoint| checkpoint.max(index.min(self.applied)));
    }

    /// A request was appended at `index`.
    pub(crate) fn track_proposal(&mut self, index: Index, token: Token, size: usize) {
        self.proposals.push_back((index, token, size));
        self.proposal_bytes += size;
    }

    /// A read was confirmed: it may be served once `index` is applied.
    pub(crate) fn read_at(&mut self, index: Index, token: Token) {
        let place = self.reads.partition_point(|(earlier, _)| *earlier <= index);
        self.reads.insert(place, (index, token));
    }

    /// The caller is gone. Whether it was here.
    pub(crate) fn cancel(&mut self, token: Token) -> bool {
        if remove_first(&mut self.reads, |(_, one)| *one == token).is_some() {
            return true;
        }
        let proposal = remove_first(&mut self.proposals, |(_, one, _)| *one == token);
        self.proposal_bytes -= proposal.map_or(0, |(.., size)| size);
        proposal.is_some()
    }

    /// Takes out the requests whose entries stand behind `after`, up to `last`.
    pub(crate) fn take_proposals(&mut self, after: Index, last: Index) -> Vec<(Index, Token)> {
        let place = |index| self.proposals.partition_point(|(one, ..)| *one <= index);
        let (from, to) = (place(after), place(last));
        let taken = self.proposals.drain(from..to).map(|(index, token, size)| {
            self.proposal_bytes -= size;
            (index, token)
        });
        taken.collect()
    }

    /// The state machine has applied everything up to `index`.
    pub(crate) fn applied_to(&mut self, index: Index) {
        self.applied = self.applied.max(index.min(self.dispatched));
        while let Some((_, bytes)) = self.batches.front().filter(|(last, _)| *last <= self.applied)
        {
            self.batch_bytes -= bytes;
            self.batches.pop_front();
        }
    }

    /// The log begins after a snapshot, whose state comes next.
    pub(crate) const fn begin_after(&mut self, position: Position) {
        self.restore = Some(Restore::Pending(position));
        self.dispatched = position.index;
    }

    /// The state machine's state is that of a snapshot.
    pub(crate) fn restored(&mut self, position: Position) {
        if self.restore == Some(Restore::InProgress(position)) {
            self.restore = None;
            self.applied_to(position.index);
            self.set_checkpoint(position.index);
        }
    }

    /// The next thing to do, in the order of the lane. Nothing passes what is durable here.
    pub(crate) fn next_work(
        &mut self,
        log: &Log,
        loads: &mut Loads,
        window: usize,
    ) -> Result<Option<Output>, Fatal> {
        if let Some((index, token)) = self.reads.front().copied().filter(|r| r.0 <= self.applied) {
            self.reads.pop_front();
            return Ok(Some(Output::ReadReady { token, index }));
        }
        match self.restore {
            Some(Restore::Pending(position)) if log.is_reset_durable() => {
                self.restore = Some(Restore::InProgress(position));
                return Ok(Some(Output::RestoreSnapshot { position }));
            }
            // What follows is applied to that state, and to no other.
            Some(_) => return Ok(None),
            None => {}
        }
        let durable = if planted(Mutant::AppliesUndurable) { log.last.index } else { log.durable };
        let end = log.committed.min(durable);
        if self.dispatched >= end || self.batch_bytes >= window {
            return Ok(None);
        }
        let from = self.dispatched.next();
        if from < log.cached_from() {
            let to = log.cached_from().min(end.next());
            return Ok(loads.begin(Purpose::Apply, from, to, window));
        }
        self.dispatch(log.cached(from, end.next(), BATCH_BYTES)).map(Some)
    }

    /// Hands these entries to the state machine, up to the first of an unknown kind, or to a digest: the state
    /// is looked at as it is right after that.
    pub(crate) fn dispatch(&mut self, mut entries: Vec<Entry>) -> Result<Output, Fatal> {
        let ends = |e: &Entry| matches!(e.payload, Payload::Unknown { .. } | Payload::Digest);
        let end = entries.iter().position(ends).unwrap_or(entries.len());
        match entries.get(end) {
            Some(Entry { index, payload: Payload::Unknown { kind, .. }, .. }) if end == 0 => {
                return Err(Fatal::UnknownEntry { index: *index, kind: *kind });
            }
            Some(Entry { payload: Payload::Digest, .. }) => entries.truncate(end + 1),
            _ => entries.truncate(end),
        }
        let last = entries.last().map_or(self.dispatched, |entry| entry.index);
        let bytes = entries.iter().map(Entry::size).sum();
        let tokens = self.take_proposals(self.dispatched, last);
        self.dispatched = last;
        self.batches.push_back((last, bytes));
        self.batch_bytes += bytes;
        Ok(Output::Apply(Apply { entries, tokens }))
    }
}

/// Takes one out of a queue. Callers mostly give up in the order they came, from the front.
pub(crate) fn remove_first<T>(queue: &mut VecDeque<T>, matches: impl Fn(&T) -> bool) -> Option<T> {
    queue.iter().position(matches).and_then(|at| queue.remove(at))
}
