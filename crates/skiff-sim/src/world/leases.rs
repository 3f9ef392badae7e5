//! Passes the nodes' leases to the lease checker.

use super::{Step, World};
use crate::checker::leases;

impl World<'_, '_> {
    /// Checks every node, because one node's step can invalidate another's lease.
    pub(super) fn check_leases(&self) -> Step {
        if !self.plan.has(crate::plan::Feature::Leases)
            && !self.plan.has(crate::plan::Feature::SomeLeases)
        {
            return Ok(());
        }
        for (node, state) in self.nodes.iter().enumerate() {
            if let Some(raft) = self.raft_of(node)
                && let Some(lease) = raft.lease()
                && state.clock.shows(self.now) < lease.until
            {
                let (elected, committed) = (self.judges.elected, self.judges.newest().index);
                let found = leases::held((node, raft.term()), lease, elected, committed);
                self.judges.if_disks_reliable("leases", found)?;
            }
        }
        Ok(())
    }
}
