//! Leader priorities on slow disks.

use skiff_sim::{
    Registers,
    plan::{Fault, Feature, MS, SECOND},
};

use crate::common::fault_free;

/// Runs clusters whose disks all become slow before the first transfer is due. Returns the number
/// of transfers that start during the fault phase, and the number of runs that place their leader
/// after it. The liveness check requires that placement.
fn transfers(each: u64) -> (usize, usize) {
    let mut during = 0;
    let mut after = 0;
    for seed in 0..3 {
        let mut plan = fault_free(seed, 3);
        plan.features.insert(Feature::Priorities);
        plan.add(500 * MS, Fault::SlowDisks { each, nanos: 10 * SECOND });
        let mut is_slow = true;
        let mut is_requested = false;
        let mut is_placed_late = false;
        let report = plan.run_with_trace(&Registers, &mut |line| {
            is_slow &= !line.contains("fault phase ends");
            // Every run ends with a manual transfer.
            is_requested |= line.contains("receives request") && line.contains("Transfer(");
            if line.contains("emits TransferStarted") && !is_requested {
                during += usize::from(is_slow);
                is_placed_late |= !is_slow;
            }
        });
        assert_eq!(report.failure, None, "seed {seed}");
        after += usize::from(is_placed_late);
    }
    (during, after)
}

/// `max_election_timeout` is 300 ms, and three consecutive writes of a target must fit into it.
#[test]
fn slow_disks_postpone_priority_transfers_until_they_recover() {
    for each in [120 * MS, 170 * MS, 400 * MS] {
        let (during, after) = transfers(each);
        assert_eq!(during, 0, "with writes of {each} ns");
        assert!(after > 0, "with writes of {each} ns");
    }
}

#[test]
fn disks_within_a_third_of_the_timeout_do_not_postpone_priority_transfers() {
    let (during, _) = transfers(90 * MS);
    assert!(during > 0);
}
