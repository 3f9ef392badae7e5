//! When a leader appends environment entries, which in these tests only the log's growth shows.

use skiff_replica::{FEATURE_LEVEL, Index};

use crate::world::{SECOND, Spec, World};

const NAMES: [&str; 3] = ["a", "b", "c"];

/// Three nodes, of which `c` has this feature level.
fn world(level_of_c: Option<u32>, writes_environment: bool) -> World {
    let mut world = World::new();
    for name in NAMES {
        let mut spec = Spec::peers(&NAMES);
        spec.level = level_of_c.filter(|_| name == "c");
        spec.policy.writes_environment = writes_environment && spec.level.is_none();
        world.add(name, spec);
    }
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
    let without = world(None, false);
    assert_eq!(level(&without), 0);
    let mut with = world(None, true);
    assert_eq!(level(&with), FEATURE_LEVEL);
    with.run(60 * SECOND);
    assert_eq!(applied(&with), applied(&without).next());
}

#[test]
fn no_entry_is_appended_until_the_last_member_is_upgraded() {
    let mut mixed = world(Some(5), true);
    assert_eq!(applied(&mixed), applied(&world(Some(5), false)));
    assert_eq!(level(&mixed), 0);

    mixed.crash("c");
    mixed.spec("c").level = None;
    mixed.spec("c").policy.writes_environment = true;
    mixed.start("c");
    mixed.until("the feature level is in use", |world| level(world) == 6);
}
