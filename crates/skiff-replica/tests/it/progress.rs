//! A leader's health follows from what its voters store, not from their heartbeats.

use crate::world::{MS, SECOND, World, followers};

#[test]
fn a_voter_that_stores_nothing_is_no_fault_tolerance_and_no_quorum() {
    let mut world = World::of_three();
    let leader = world.elect();
    let [deaf, other] = followers(&world, &leader).try_into().unwrap();
    world.run(SECOND);
    world.spec(&deaf).drops_entries = true;
    world.run(10 * SECOND);
    assert_eq!(world.status(&leader).tolerates, Some(1), "the voter lacks nothing yet");

    world.command(&leader, 1);
    world.run(2 * SECOND);
    assert_eq!(world.status(&leader).tolerates, Some(1), "a short lag is normal");
    world.run(2 * SECOND);
    assert_eq!(world.status(&leader).tolerates, Some(0));
    assert_eq!(world.status(&leader).lagging, [world.status(&deaf).node].into());
    assert_eq!(world.status(&leader).commit_stalled, None);

    world.crash(&other);
    world.command(&leader, 1);
    world.run(4 * SECOND);
    assert!(world.status(&leader).commit_stalled >= Some(3 * SECOND));

    world.spec(&deaf).drops_entries = false;
    world.start(&other);
    world.run(3 * SECOND);
    assert_eq!(world.status(&leader).tolerates, Some(1));
    assert!(world.status(&leader).lagging.is_empty());
    assert_eq!(world.status(&leader).commit_stalled, None);
}

#[test]
fn a_leader_that_always_has_uncommitted_entries_is_healthy() {
    let mut world = World::of_three();
    let leader = world.elect();
    for name in followers(&world, &leader) {
        world.spec(&name).disk = 80 * MS;
    }
    for _ in 0..400 {
        world.command(&leader, 1);
        world.run(20 * MS);
        assert_eq!(world.status(&leader).tolerates, Some(1));
        assert_eq!(world.status(&leader).commit_stalled, None);
    }
}

#[test]
fn a_new_leader_does_not_take_unknown_progress_for_lag() {
    let mut world = World::of_three();
    let old = world.elect();
    world.run(10 * SECOND);
    world.crash(&old);
    let new = world.elect_among(|name| *name != old);
    assert!(world.status(&new).lagging.is_empty());
    assert_eq!(world.status(&new).commit_stalled, None);
}
