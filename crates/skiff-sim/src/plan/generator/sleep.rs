//! Lets the groups of a quarter of the plans sleep.

use crate::{
    plan::{Feature, MS, SimPlan},
    random::{one_in, pick, stream},
};

impl SimPlan {
    pub(super) fn add_sleep(&mut self) {
        let random = &mut stream(self.seed, 91);
        if one_in(random, 4) {
            self.features.insert(Feature::Sleep);
            // As on a host: periodic reads would keep the group awake.
            self.features.remove(&Feature::Staleness);
            // Requests pause in every other period, so that faults meet a sleeping group.
            let period = pick(random, &[200 * MS, 700 * MS, 3000 * MS]);
            self.calls.retain(|call| (call.at / period).is_multiple_of(2));
        }
    }
}
