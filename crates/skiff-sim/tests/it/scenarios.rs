//! The directed scenarios pass with correct code.

use skiff_sim::{Registers, mutants::TABLE, plan::Scenario};

/// `SKIFF_SEEDS` selects more seeds.
#[test]
fn every_scenario_passes() {
    let seeds = std::env::var("SKIFF_SEEDS").map_or(3, |it| it.parse().unwrap());
    for scenario in Scenario::ALL {
        for seed in 0..seeds {
            let report = scenario.sim_plan(seed).run(&Registers);
            assert_eq!(report.failure, None, "{}/{seed}", scenario.name());
            assert_eq!(report.reached.healed, 1, "{}/{seed}", scenario.name());
        }
    }
}

#[test]
fn every_scenario_has_a_mutant() {
    let used: Vec<_> = TABLE.iter().filter_map(|row| Some(row.scenario()?.name())).collect();
    for name in Scenario::ALL.iter().map(Scenario::name) {
        assert!(used.contains(&name), "{name}");
    }
}
