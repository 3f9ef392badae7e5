//! Names the inputs that a busy leader need not wake up for.
//!
//! # The problem
//!
//! With three voters, a command brings its leader three inputs: the end of its own write, and two
//! replies. Only one of them commits the entry. On a host with many groups, each wake-up loads the
//! group's state into the CPU's cache again, and that costs more than the step itself.
//!
//! # The design
//!
//! An input is *unawaited* if it cannot commit an entry, let one be applied, written or sent, or
//! confirm a round. A driver may keep such inputs until its next wake-up, which a further input or
//! the next heartbeat brings. It then passes them on first, in order, and with the times at which
//! they arrived. So the leader measures the same latencies, and a fault here can only cost time.
//!
//! # An example
//!
//! 1. The leader appends entry 7. No follower has it, so its own write is unawaited.
//! 2. The first reply wakes the driver. The leader learns of both, and commits the entry.
//! 3. The second reply is now unawaited, and reaches the leader with the next command.

use super::Leader;
use crate::{
    local::Local,
    message::{AppendOutcome, Message},
    progress::Progress,
    types::{Index, Round, Term},
};

/// The inputs on which no progress depends, until the node takes another step. By default there are
/// none.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unawaited {
    has_write: bool,
    replies: Option<OldReplies>,
}

/// The replies that acknowledge at most this entry and this round.
#[derive(Clone, Copy, Debug)]
struct OldReplies {
    term: Term,
    index: Index,
    round: Round,
}

impl Unawaited {
    /// Whether [`Input::Persisted`](crate::Input::Persisted) is unawaited.
    #[must_use]
    pub const fn has_write(&self) -> bool {
        self.has_write
    }

    /// Whether this message, sent in `term`, is unawaited.
    #[must_use]
    pub fn has_message(&self, term: Term, message: &Message) -> bool {
        let Some(old) = self.replies else { return false };
        let Message::AppendReply(reply) = message else { return false };
        let AppendOutcome::Matched(index) = reply.outcome else { return false };
        term == old.term && index <= old.index && reply.round <= old.round
    }
}

impl Leader {
    pub(crate) fn unawaited(&self, local: &Local) -> Unawaited {
        // A reply makes room in its peer's window, for which entries or a commit index may wait.
        let has_all = |peer: &Progress| {
            peer.can_replicate(local) && !peer.reverted && peer.next > local.log.last.index
        };
        if !local.piggybacks || !self.is_steady(local) || !self.peers.values().all(has_all) {
            return Unawaited::default();
        }
        let round = self.peers.values().map(|peer| peer.round_acked).min();
        let term = local.hard.term;
        let index = local.log.committed;
        Unawaited {
            has_write: self.is_write_unawaited(local),
            replies: round.map(|round| OldReplies { term, index, round }),
        }
    }

    /// Whether the outstanding write needs a further reply before it has any effect.
    fn is_write_unawaited(&self, local: &Local) -> bool {
        let log = &local.log;
        // Committed entries are applied once they are durable, and writes are made one at a time.
        let blocks_work = log.durable < log.committed || log.has_unwritten();
        if blocks_work || log.committed == log.last.index || local.disk.refusals > 0 {
            return false;
        }
        let reached = self.reached(local, log.last.index, |peer| peer.matched);
        reached.is_some_and(|index| index <= log.committed)
    }
}
