//! Reads that wait for proof that this node still leads (ReadIndex, dissertation 6.4): a quorum must answer a
//! round of signs of life that was begun after they came. One round serves all that came before it.

use alloc::collections::BTreeMap;

use super::Leader;
use crate::{
    local::Local,
    message::Message,
    mutants::{Mutant, planted},
    types::{Index, NodeId, Round, Token},
};

/// So many batches of a follower wait on from heartbeat to heartbeat.
const BATCHES_MAX: usize = 128;

/// Who wants to read.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) enum Reader {
    /// A caller here.
    Local(Token),
    /// A batch of callers at a follower.
    Follower { from: NodeId, batch: u64 },
}

#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Read {
    pub(crate) reader: Reader,
    /// The round that must be answered.
    round: Round,
    /// What must be applied then.
    index: Index,
}

impl Leader {
    /// A caller, here or at a follower, wants to read.
    pub(crate) fn read(&mut self, local: &Local, reader: Reader) {
        let start = if planted(Mutant::ReadsBeforeNoop) { Index::ZERO } else { self.term_start };
        let old = planted(Mutant::ReadJoinsOldRound);
        let round = if old { self.round } else { self.round.next() };
        self.reads.push_back(Read { reader, round, index: local.log.committed.max(start) });
    }

    /// Whether reads wait for a round that has not begun.
    pub(super) fn needs_round(&self) -> bool {
        self.reads.back().is_some_and(|read| read.round > self.round)
    }

    pub(super) fn begin_round(&mut self, local: &mut Local) {
        self.round = self.round.next();
        // A leader without others is followed by everybody there is.
        self.confirm_reads(local);
    }

    /// Serves the reads whose rounds a quorum has answered. Not before something of this term is
    /// committed: until then the index they wait for may yet be cut off.
    pub(super) fn confirm_reads(&mut self, local: &mut Local) {
        if self.reads.is_empty() || local.log.committed < self.term_start {
            return;
        }
        let answered = self.reached(local, self.round, |peer| peer.round_acked).unwrap_or_default();
        let counts = |read: &Read| read.round <= answered || planted(Mutant::ReadsWithoutRound);
        let confirmed = self.reads.partition_point(counts);
        for Read { reader, index, .. } in self.reads.drain(..confirmed) {
            match reader {
                Reader::Local(token) => local.apply.read_at(index, token),
                Reader::Follower { from, batch } => {
                    let reply = Message::ReadIndexReply { batch, index: Some(index) };
                    local.send(from, reply);
                }
            }
        }
    }

    /// Forgets all but the newest batches of each follower. What a follower did not get for two heartbeats
    /// it asks again under another name, so that the answer to the old one finds nobody.
    pub(super) fn forget_old_batches(&mut self) {
        let mut counts = BTreeMap::new();
        for read in core::mem::take(&mut self.reads).into_iter().rev() {
            if let Reader::Follower { from, .. } = read.reader {
                let count = counts.entry(from).or_insert(0);
                *count += 1;
                if *count > BATCHES_MAX {
                    continue;
                }
            }
            self.reads.push_front(read);
        }
    }
}
