//! Nodes without join addresses, which become members only when an operator invites them.

use skiff_sim::{
    Limits, Mode, SimPlan,
    plan::{Action, Fault, MS, SECOND, Who},
};

use crate::common::{fault_free, run_seeds};

/// A node is removed and reset, then invited as a voter, as a learner, or not at all.
fn remove_then_invite(seed: u64, voter: Option<bool>) -> SimPlan {
    let mut plan = fault_free(seed, 3);
    let asked = Who::Node(0);
    let who = Who::Node(1);
    plan.knobs.invited = true;
    plan.add(2 * SECOND, Fault::Remove { asked, who, stays: SECOND });
    if let Some(voter) = voter {
        plan.add(5 * SECOND, Fault::Invite { asked, who, voter });
    }
    plan
}

#[test]
fn waiting_node_joins_only_when_invited_and_in_the_invited_role() {
    for voter in [None, Some(false), Some(true)] {
        let (runs, reached) = run_seeds(32, |seed| remove_then_invite(seed, voter));
        assert_eq!(reached.rejoins, runs, "{reached:?}");
        assert_eq!(reached.admissions > 0, voter.is_some(), "{voter:?}: {reached:?}");
        assert_eq!(reached.promotions > 0, voter == Some(true), "{voter:?}: {reached:?}");
    }
}

/// Adds removals to a random plan, each followed by invitations regardless of the node's state.
fn with_random_faults(seed: u64) -> SimPlan {
    let limits = Limits { mode: Mode::Crash, nodes: Some(5), nanos: 10 * SECOND };
    let mut plan = SimPlan::of_seed(seed, limits);
    let mut random = fastrand::Rng::with_seed(seed);
    plan.knobs.invited = true;
    plan.actions.retain(|(_, action)| match action {
        // These faults can make a node need join addresses: to rejoin, or because all of its known
        // peers have moved too.
        Action::Fault(Fault::Damage { .. } | Fault::Slip { .. } | Fault::Move { .. }) => false,
        Action::Fault(_) | Action::StallMachine { .. } | Action::Demote { .. } => true,
        // The generator has chosen the other actions for a plan without the removals below.
        _ => false,
    });
    for since in [2 * SECOND, 4 * SECOND, 6 * SECOND] {
        let who = Who::Node(random.usize(..5));
        plan.add(since, Fault::Remove { asked: Who::Leader, who, stays: 500 * MS });
        for _ in 0..4 {
            let asked = Who::Node(random.usize(..5));
            let voter = random.bool();
            plan.add(since + random.u64(..3 * SECOND), Fault::Invite { asked, who, voter });
        }
    }
    plan
}

#[test]
fn invitations_are_safe_under_random_faults() {
    let seeds = std::env::var("SKIFF_SEEDS").map_or(320, |seeds| seeds.parse().unwrap());
    let (_, reached) = run_seeds(seeds, with_random_faults);
    assert!(reached.admissions > 0 && reached.promotions > 0, "{reached:?}");
}
