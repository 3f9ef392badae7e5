//! The commit rule (dissertation 3.6.2): an entry is committed once a quorum holds it durably and
//! it is of the leader's own term. What comes before it is committed with it.

use super::Leader;
use crate::{
    local::Local,
    mutants::{Mutant, planted},
    progress::Progress,
    types::{Index, Instant},
};

impl Leader {
    /// Commits what a quorum holds. The own log counts as far as it is durable, and only if this
    /// node is a voter.
    pub(super) fn advance_commit(&mut self, local: &mut Local) {
        let counts_all = planted(Mutant::LeaderCountsUndurable);
        let own = if counts_all { local.log.last.index } else { local.log.durable };
        // What a member has lost that it had acknowledged, it does not hold.
        let matched = |peer: &Progress| if peer.reverted { Index::ZERO } else { peer.matched };
        let reached = self.reached(local, own, matched);
        if let Some(index) = reached
            && index > local.log.committed
            && (local.log.term_at(index) == Some(local.hard.term)
                || planted(Mutant::CommitsOldTerms))
        {
            let change_pending = local.members.latest().0 > local.log.committed;
            local.log.commit(index);
            if change_pending {
                self.sync_peers(local);
            }
        }
        self.watch_own_disk(local);
    }

    /// Remembers since when the others have been ahead of the own disk: all of them together, and the
    /// best of them alone.
    fn watch_own_disk(&mut self, local: &Local) {
        let voters = self.peers.iter().filter(|(id, _)| local.membership().is_voter(**id));
        let best = voters.map(|(_, progress)| progress.matched).max().unwrap_or_default();
        // Since when something that others have has not been durable here, and what.
        let behind = |before: Option<(Index, Instant)>, reached: Index| {
            let still = before.filter(|(index, _)| local.log.durable < *index);
            still.or_else(|| (local.log.durable < reached).then_some((reached, local.now)))
        };
        self.behind_commit = behind(self.behind_commit, local.log.committed);
        self.behind_voter = behind(self.behind_voter, best);
    }
}
