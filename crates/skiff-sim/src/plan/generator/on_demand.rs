//! Gives half of the plans with durable state machines snapshots on demand.

use crate::{
    plan::{Action, Fault, Feature, MS, Mode, PermanentFault, SECOND, SimPlan, Who},
    random::{pick, stream},
};

impl SimPlan {
    pub(super) fn add_snapshots_on_demand(&mut self) {
        let random = &mut stream(self.seed, 70);
        if self.knobs.marks.is_none() || random.bool() {
            return;
        }
        self.features
            .insert(pick(random, &[Feature::SnapshotsOnDemand, Feature::SomeSnapshotsOnDemand]));
        // A node without its state does not vote, so the others must be a healthy majority.
        let can_spare_one = self.nodes > 2
            && self.mode == Mode::Crash
            && self.permanent_fault == PermanentFault::None
            && !self.has_fault(|fault| matches!(fault, Fault::Damage { .. }))
            && !self.actions.iter().any(|(_, action)| action.changes_membership());
        if can_spare_one {
            let target = Who::Node(random.usize(0..self.nodes));
            for _ in 0..random.u32(1..4) {
                let down = random.u64(MS..SECOND);
                self.add(random.u64(0..=self.nanos), Action::LoseMachine { target, down });
            }
        }
    }
}
