//! Helpers that many tests share.

use std::collections::BTreeSet;

use bytes::Bytes;
use skiff_replica::CommandError;

use super::{Answer, CallId, SECOND, Spec, World};

/// Returns the cluster instances that the running members belong to.
pub(crate) fn instances(world: &World) -> BTreeSet<u128> {
    let running = world.names().into_iter().filter(|name| world.is_running(name));
    running.filter_map(|name| world.status(&name).instance).map(|instance| instance.0).collect()
}

pub(crate) fn bytes(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

pub(crate) fn refused(world: &mut World, call: &CallId) -> CommandError {
    match world.wait(call) {
        Answer::Refused(refused) => refused.into(),
        other => panic!("{other:?}"),
    }
}

pub(crate) fn followers(world: &World, leader: &str) -> Vec<String> {
    world.names().into_iter().filter(|name| name != leader).collect()
}

pub(crate) fn three_forwarding() -> World {
    let mut world = World::new();
    for name in ["a", "b", "c"] {
        world.add(name, Spec::peers(&["a", "b", "c"]).forwarding());
    }
    world
}

/// Three forwarding members of an earlier release, which the membership records at this level.
pub(crate) fn old_cluster(level: u32) -> World {
    let mut world = World::new();
    for name in ["a", "b", "c"] {
        let spec = Spec { level: Some(level), ..Spec::peers(&["a", "b", "c"]) };
        world.add(name, spec.forwarding());
    }
    world.elect();
    world.run(SECOND);
    world
}

/// Such a cluster after a full stop, from which only `a` and `b` have returned with this release.
pub(crate) fn upgraded_without_c(level: u32) -> World {
    let mut world = old_cluster(level);
    world.crash("c");
    world.upgrade("a");
    world.upgrade("b");
    world.elect();
    world.run(2 * SECOND);
    world
}
