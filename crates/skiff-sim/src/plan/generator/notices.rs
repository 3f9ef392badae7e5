//! Gives a sixth of the plans the notices and delays of a real driver on a busy host.

use fastrand::Rng;

use crate::{
    plan::{Action, Feature, MS, Restriction, SECOND, SimPlan, Who},
    random::{one_in, pick, stream},
};

impl SimPlan {
    pub(super) fn add_notices(&mut self) {
        let random = &mut stream(self.seed, 92);
        if !one_in(random, 6) {
            return;
        }
        for feature in [Feature::Accounting, Feature::DelayedInputs] {
            if random.bool() {
                self.features.insert(feature);
            }
        }
        let gap = pick(random, &[100 * MS, 400 * MS, SECOND]);
        let mut at = random.u64(0..2 * SECOND);
        while at < self.nanos {
            let action = self.sample_notice(random);
            self.add(at, action);
            at += random.u64(gap / 4..=gap * 2);
        }
    }

    fn sample_notice(&self, random: &mut Rng) -> Action {
        // Most restrictions matter only on the leader.
        let node = Who::Node(random.usize(0..self.nodes));
        let target = pick(random, &[Who::Leader, node]);
        let restriction = match random.u32(0..7) {
            0 => Restriction::FilesDetached,
            1 => Restriction::QuotaReached,
            // A small limit on uncommitted bytes would go on restricting the other queues afterwards.
            2 if self.knobs.uncommitted_bytes >= 1 << 20 => {
                Restriction::MemoryLimit(pick(random, &[1, 200, 400]))
            }
            3 => Restriction::KeptAwake,
            4 => Restriction::SlowMeasurement,
            5 => Restriction::CrowdedHost,
            _ => return Action::TrimLog { target: node },
        };
        let longest = pick(random, &[50 * MS, 300 * MS, 2 * SECOND]);
        Action::Restrict { target, restriction, nanos: random.u64(MS..longest) }
    }
}
