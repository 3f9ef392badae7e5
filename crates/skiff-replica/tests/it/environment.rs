//! When a leader appends environment entries, which in these tests only the log's growth shows.

use skiff_replica::{FEATURE_LEVEL, Index};

use crate::world::{SECOND, Spec, World, old_cluster};

const NAMES: [&str; 3] = ["a", "b", "c"];

fn world(writes_environment: bool) -> World {
    let mut world = World::new();
    for name in NAMES {
        let mut spec = Spec::peers(&NAMES);
        spec.settings.writes_environment = writes_environment;
        world.add(name, spec);
    }
    world.elect();
    world.run(2 * SECOND);
    world
}

/// A cluster of feature level 5 after a full stop, from which `c` has not returned.
fn upgraded(writes_environment: bool) -> World {
    let mut world = old_cluster(5);
    world.crash("c");
    for name in NAMES {
        world.spec(name).settings.writes_environment = writes_environment;
    }
    world.upgrade("a");
    world.upgrade("b");
    world.elect();
    world.run(2 * SECOND);
    world
}

fn level(world: &World) -> u32 {
    world.status("a").core.unwrap().membership.level
}

fn applied(world: &World) -> Index {
    world.status("a").core.unwrap().applied
}

#[test]
fn an_idle_leader_appends_one_entry() {
    let without = world(false);
    assert_eq!(level(&without), FEATURE_LEVEL);
    let mut with = world(true);
    assert_eq!(level(&with), FEATURE_LEVEL);
    with.run(60 * SECOND);
    assert_eq!(applied(&with), applied(&without).next());
}

#[test]
fn no_entry_is_appended_until_the_last_member_is_upgraded() {
    let mut world = upgraded(true);
    assert_eq!(applied(&world), applied(&upgraded(false)));
    assert_eq!(level(&world), 0);

    world.upgrade("c");
    world.until("the feature level is in use", |world| level(world) == FEATURE_LEVEL);
}
