//! Dispatches the comparisons of the members' digests and results.

use skiff_core::{Index, NodeId};
use skiff_transport::Results;

use super::{Replica, phase::Phase};
use crate::{
    comparison::Comparison,
    error::{Refused, USUAL_CAUSES},
    machine::MigrationOutcome,
};

impl Replica {
    /// The members whose rejections or migrations differ.
    #[must_use]
    pub fn differing_results(&self) -> Option<&Comparison> {
        self.results.report()
    }

    /// The state machine's latest migration.
    #[must_use]
    pub fn last_migration(&self) -> Option<&MigrationOutcome> {
        self.results.last_migration()
    }

    /// The index at which this node's state differs from the leader's, while no majority agrees on
    /// either. The node then refuses reads, so that all reads come from one state. It still votes.
    #[must_use]
    #[inline]
    pub fn differs_from_leader(&self) -> Option<Index> {
        let Phase::Member(member) = &self.phase else { return None };
        let leader = member.raft.leader()?;
        member.digest_differs_from(leader).or_else(|| self.results.differs_from(leader))
    }

    pub(super) fn refusal_for_divergence(&self) -> Option<Refused> {
        let index = self.differs_from_leader()?;
        Some(Refused::diverged(format!(
            "this node refuses reads, because its state differs from the leader's at index \
             {index}, and no majority agrees; {USUAL_CAUSES}. Read from the leader, start any \
             stopped members, and correct the program"
        )))
    }

    /// Runs in each hello interval, and before the replica falls asleep.
    pub(super) fn compare_periodically(&mut self) {
        self.check_digests();
        self.check_results();
        let Some(member) = self.phase.member() else { return };
        self.results.send(member.raft.membership(), &mut self.cx);
        if !self.environment.is_blocked() {
            self.results.restart_if_due(member, &self.cx);
        }
    }

    /// Evaluates the digests, and exits if this node's state machine has diverged.
    pub(super) fn check_digests(&mut self) {
        if let Some(member) = self.phase.member()
            && let Some(difference) = member.check_digests(&mut self.cx)
        {
            self.exit_diverged(difference);
        }
    }

    pub(super) fn results_received(&mut self, peer: NodeId, results: Results) {
        if self.raft().is_some_and(|raft| raft.membership().contains(peer)) {
            self.results.receive(peer, results);
            self.check_results();
        }
    }

    fn check_results(&mut self) {
        if let Some(member) = self.phase.member()
            && let Some(difference) = self.results.check(member.raft.membership(), &mut self.cx)
        {
            self.exit_diverged(difference);
        }
    }
}
