//! The generator combines faults, and campaigns report which features and checks they covered.

use skiff_sim::{
    Campaign, Mode, Registers, SimPlan,
    plan::{Action, Damage, Fault, SECOND},
};

const EXTENSIONS: usize = 20;

const fn campaign(mode: Mode, seconds: u64) -> Campaign {
    let mode = Some(mode);
    let nanos = seconds * SECOND;
    Campaign { first: 0, count: Some(12), mode, nodes: Some(4), nanos, canary: false }
}

fn has(plan: &SimPlan, predicate: fn(&Fault) -> bool) -> bool {
    plan.actions.iter().any(|(_, action)| matches!(action, Action::Fault(it) if predicate(it)))
}

#[test]
fn data_loss_is_combined_with_durable_state_machines_and_membership_changes() {
    let durable = |mode| {
        let plans = (0..2_000).map(move |seed| campaign(mode, 5).sim_plan(seed));
        plans.filter(|plan| plan.knobs.marks.is_some() && plan.knobs.snapshots.is_some())
    };
    let corruption = |fault: &Fault| matches!(fault, Fault::Damage { .. });
    assert!(durable(Mode::Recoverable).any(|plan| has(&plan, corruption)));
    let wipe = |fault: &Fault| matches!(fault, Fault::Damage { damage: Damage::Wipe, .. });
    let divergence = |fault: &Fault| matches!(fault, Fault::Slip { .. });
    let removal = |fault: &Fault| matches!(fault, Fault::Remove { .. });
    for loss in [wipe, divergence] {
        assert!(durable(Mode::Crash).any(|plan| has(&plan, loss) && has(&plan, removal)));
    }
}

#[test]
fn runs_with_relaxed_checks_are_counted_separately() {
    let totals = campaign(Mode::Unlimited, 3).run(&Registers, 1, |_| true);
    assert!(totals.failed.is_empty(), "{:?}", totals.failed);
    assert_eq!(totals.strict_seeds + totals.relaxed_seeds, totals.seeds);
    assert!(totals.strict_seeds > 0 && totals.relaxed_seeds > 0, "{totals:?}");
    assert!(totals.repeated_corruptions > 0, "{totals:?}");
}

#[test]
fn a_wiped_node_is_bootstrapped_again() {
    let base = campaign(Mode::Crash, 5);
    let bootstraps =
        |fault: &Fault| matches!(fault, Fault::Damage { damage: Damage::Wipe, place: 1.., .. });
    // An initial state that is too large to keep in memory takes a different code path.
    for genesis_bytes in [None, Some(0)] {
        let plans = (0..2_000).map(|seed| base.sim_plan(seed));
        let plans =
            plans.filter(|plan| has(plan, bootstraps) && plan.knobs.genesis_bytes == genesis_bytes);
        let mut counts = plans.map(|plan| {
            let one = Campaign { first: plan.seed, count: Some(1), ..base };
            let totals = one.run(&Registers, 1, |_| true);
            assert!(totals.failed.is_empty(), "{:?}", totals.failed);
            totals.bootstraps_after_wipe
        });
        assert!(counts.any(|count| count > 0));
    }
}

#[test]
fn pages_are_destroyed_and_the_last_batch_is_corrupted() {
    let all = campaign(Mode::Recoverable, 3);
    let is_covered = |seed| {
        let one = Campaign { first: seed, count: Some(1), ..all };
        let totals = one.run(&Registers, 1, |_| true);
        assert!(totals.failed.is_empty(), "{:?}", totals.failed);
        totals.pages_destroyed > 0 && totals.tails_corrupted > 0
    };
    assert!((0..500).any(is_covered));
}

#[test]
fn every_extension_is_reached() {
    let base = Campaign { mode: None, nodes: None, ..campaign(Mode::Crash, 10) };
    let mut is_reached = [false; EXTENSIONS];
    for seed in 0..60 {
        let counts = extension_counts(&Campaign { first: seed, count: Some(1), ..base });
        for (is_reached, count) in is_reached.iter_mut().zip(counts) {
            *is_reached |= count > 0;
        }
        if !is_reached.contains(&false) {
            return;
        }
    }
    panic!("60 seeds do not reach every extension: {is_reached:?}");
}

/// `SKIFF_FIRST` and `SKIFF_SEEDS` select other seeds.
#[test]
#[ignore = "long form: .ci/run runs it"]
fn every_extension_is_reached_long_form() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let first = number("SKIFF_FIRST", 0);
    let count = Some(number("SKIFF_SEEDS", 60));
    let all = Campaign { first, count, mode: None, nodes: None, nanos: 10 * SECOND, canary: false };
    let counts = extension_counts(&all);
    assert!(!counts.contains(&0), "{counts:?}");
}

/// Runs a campaign that must pass, and returns how often it has used each extension.
fn extension_counts(campaign: &Campaign) -> [u64; EXTENSIONS] {
    let totals = campaign.run(&Registers, 2, |_| true);
    println!("{totals:#?}");
    assert!(totals.failed.is_empty(), "{:#?}", totals.failed);
    [
        totals.ordered_commands,
        totals.ordered_pipelined,
        totals.ordered_forwarded,
        totals.bulk_requests,
        totals.machines_stalled,
        totals.stall_transfers,
        totals.stalls_of_all,
        totals.commits_delayed,
        totals.lease_reads,
        totals.stale_reads,
        totals.reads_at_least,
        totals.indexed_commands,
        totals.indexed_forwarded,
        totals.timers_fired,
        totals.restrictions,
        totals.batches_delayed,
        totals.timer_trials,
        totals.demotions,
        totals.leader_demotions,
        totals.leaders_placed,
    ]
}
