//! A node whose state machine diverges detects this, stops and rejoins, while the others continue.

use skiff_sim::{
    SimPlan,
    plan::{Fault, SECOND, Who},
};

use crate::common::{run_seeds, with_faults};

/// A cluster whose only fault is that one state machine diverges at 4 s.
fn plan(seed: u64, who: Who, compare_every: Option<u64>) -> SimPlan {
    let mut plan = with_faults(seed, 3, [(4 * SECOND, Fault::Slip { who })]);
    plan.knobs.compare_every = compare_every;
    plan
}

#[test]
fn diverged_follower_stops_and_rejoins() {
    let (runs, reached) = run_seeds(32, |seed| plan(seed, Who::Follower(0), Some(50)));
    assert_eq!(
        (reached.slips, reached.slips_found, reached.back_after_wipe),
        (runs, runs, runs),
        "{reached:?}"
    );
}

#[test]
fn diverged_leader_stops_and_a_new_leader_is_elected() {
    let (runs, reached) = run_seeds(32, |seed| plan(seed, Who::Leader, Some(50)));
    assert_eq!(
        (reached.slips, reached.slips_found, reached.back_after_wipe),
        (runs, runs, runs),
        "{reached:?}"
    );
    assert!(reached.leaders_elected >= 2 * runs, "{reached:?}");
}

/// Without periodic digest comparison, the simulator requests one at the end of the run.
#[test]
fn diverged_node_is_detected_by_an_on_demand_check() {
    let (runs, reached) = run_seeds(32, |seed| plan(seed, Who::Node(1), None));
    assert_eq!((reached.slips, reached.slips_found), (runs, runs), "{reached:?}");
}
