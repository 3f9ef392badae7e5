//! The warning about a peer list that differs from the stored membership.

use bytes::Bytes;
use skiff_replica::{Event, LocalRequest, MemberChange};

use crate::world::{Answer, SECOND, Spec, World};

fn warnings(world: &World, name: &str) -> Vec<String> {
    let remarks = world.events(name).iter().filter_map(|event| match event {
        Event::Remark(text) if text.contains("--peers") => Some(text.clone()),
        _ => None,
    });
    remarks.collect()
}

fn change(world: &mut World, change: MemberChange) {
    let call = world.call("a", LocalRequest::Change(change), 30 * SECOND);
    assert_eq!(world.wait(&call), Answer::Encoded(Bytes::new()));
}

/// Restarts `b` with this list, and returns its warnings.
fn restart_with(world: &mut World, peers: &[&str]) -> Vec<String> {
    if world.is_running("b") {
        world.crash("b");
    }
    world.spec("b").peers = peers.iter().map(ToString::to_string).collect();
    world.start("b");
    world.run(30 * SECOND);
    warnings(world, "b")
}

/// A cluster in which `d` has replaced `c`.
fn changed_while_b_was(is_down: bool) -> World {
    let mut world = World::of_three();
    world.elect();
    if is_down {
        world.crash("b");
    }
    world.add("d", Spec::default());
    change(&mut world, MemberChange::Replace { name: "c".into(), address: "d:1".into() });
    world.run(SECOND);
    world
}

#[test]
fn an_outdated_list_is_reported_once() {
    for was_down in [false, true] {
        let mut world = changed_while_b_was(was_down);
        let warnings = restart_with(&mut world, &["a:1", "b:1", "c:1"]);
        let expected = "listed but not members: c:1; members but not listed: `d` at d:1;";
        assert!(matches!(&warnings[..], [one] if one.contains(expected)), "{warnings:?}");
    }
}

#[test]
fn an_outdated_list_is_reported_without_a_leader() {
    let mut world = changed_while_b_was(false);
    ["a", "d"].into_iter().for_each(|name| world.crash(name));
    assert_eq!(restart_with(&mut world, &["a:1", "b:1", "c:1"]).len(), 1);
}

#[test]
fn a_list_that_leads_to_the_members_is_not_reported() {
    // The list is newer than the log at first.
    let mut world = changed_while_b_was(true);
    world.alias("other-name-of-a:1", "a");
    world.alias("other-name-of-b:1", "b");
    let lists: [&[&str]; 4] = [
        &["a:1", "b:1", "d:1"],
        &["d:1", "a:1"],
        &["other-name-of-a:1", "other-name-of-b:1", "d:1"],
        &[],
    ];
    for list in lists {
        assert_eq!(restart_with(&mut world, list), [""; 0], "{list:?}");
    }
}

#[test]
fn a_new_node_may_list_one_member() {
    let mut world = World::of_three();
    world.elect();
    world.add("d", Spec::peers(&["a"]));
    world.run(30 * SECOND);
    assert!(world.status("d").voter);
    assert_eq!(warnings(&world, "d"), [""; 0]);
}
