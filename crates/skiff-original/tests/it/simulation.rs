//! Seeded simulations of clusters that run the 2014 protocol. `SKIFF_SEEDS=100000` runs more seeds,
//! and `SKIFF_SEED=17` runs a single seed.

use crate::world::{Plan, World};

/// The invariants hold under faults, and the cluster serves requests once the faults end.
fn run(seed: u64) -> World {
    let plan = Plan::of_seed(seed);
    let mut world = World::new(seed, plan);
    world.run_with_faults();
    // A command eventually reaches the leader, and every node applies it. A leader commits the
    // entries of earlier terms together with the first entry of its own term.
    let before = world.checkers.last_acknowledged();
    let served = |world: &World| {
        let last = world.checkers.last_acknowledged();
        last > before && world.members.iter().all(|member| member.applied.len() as u64 >= last)
    };
    for _ in 0..400 {
        world.command();
        if world.run_until(50, served) {
            return world;
        }
    }
    panic!("no new command was applied on all nodes within 20 s after the faults: {world:?}");
}

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn simulated_clusters_agree_under_random_faults() {
    let seeds = match env_number("SKIFF_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..env_number("SKIFF_SEEDS").unwrap_or(1_000),
    };
    let mut events = 0;
    let mut acknowledged = 0;
    for seed in seeds {
        let result = std::panic::catch_unwind(|| run(seed));
        let Ok(world) = result else { panic!("seed {seed} failed: {:?}", Plan::of_seed(seed)) };
        events += world.events;
        acknowledged += world.checkers.last_acknowledged();
    }
    println!("{events} events, {acknowledged} commands acknowledged");
    assert!(acknowledged > 0);
}
