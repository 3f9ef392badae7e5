//! Several members restart at new addresses at once, without knowing each other's new address.

use skiff_replica::{LocalRequest, MemberChange};
use skiff_transport::{Body, Standing};

use crate::world::{Answer, SECOND, Spec, World, stranger::Stranger};

const THREE: [&str; 3] = ["a", "b", "c"];
const FIVE: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Returns a cluster in which `a` is down and has missed an entry, so that `a` cannot lead.
fn without_a(names: &[&str]) -> World {
    let mut world = World::new();
    names.iter().for_each(|name| world.add(name, Spec::peers(names)));
    world.elect();
    world.crash("a");
    let leader = world.elect_among(|name| name != "a");
    let call = world.command(&leader, 1);
    assert_eq!(world.wait(&call), Answer::Response(1));
    world.run(SECOND);
    world
}

fn move_at_once(world: &mut World, names: &[&str]) {
    for name in names {
        world.crash(name);
        world.alias(&format!("{name}:1"), "nobody");
        world.alias(&format!("{name}:2"), name);
        world.spec(name).address = Some(format!("{name}:2"));
    }
    names.iter().for_each(|name| world.start(name));
}

/// Waits until each named node's log has all their addresses, and a command reaches them all.
fn go_on(world: &mut World, names: &[&str]) {
    let knows_all = |world: &World, name| {
        let Some(core) = world.status(name).core else { return false };
        let is_known = |at| core.membership.nodes.values().any(|node| node.address == at);
        names.iter().map(|other| world.status(other).address).all(is_known)
    };
    world.until("all know where all are", |world| names.iter().all(|name| knows_all(world, name)));
    let leader = world.elect_among(|_| true);
    world.command(&leader, 2);
    world.until("all have all", |world| names.iter().all(|name| world.value(name) == 3));
}

/// Without discovery, one of three nodes would never hear from the leader, and no candidate among
/// five would get more than two votes.
#[test]
fn moved_nodes_discover_each_other_through_an_unmoved_node() {
    for names in [&THREE[..], &FIVE] {
        let mut world = without_a(names);
        move_at_once(&mut world, &names[1..]);
        world.start("a");
        go_on(&mut world, names);
    }
}

#[test]
fn moved_nodes_no_longer_need_the_unmoved_node_after_discovery() {
    let mut world = without_a(&FIVE);
    let moved = &FIVE[1..];
    move_at_once(&mut world, moved);
    world.start("a");
    world.elect_among(|_| true);
    world.crash("a");
    go_on(&mut world, moved);
}

#[test]
fn unmoved_node_relays_addresses_of_members_it_does_not_know() {
    let mut world = without_a(&THREE);
    for (old, new) in [("b", "d"), ("c", "e")] {
        world.add(new, Spec::default());
        let name = old.to_owned();
        let address = format!("{new}:1");
        let leader = world.elect_among(|_| true);
        let call = world.call(
            &leader,
            LocalRequest::Change(MemberChange::Replace { name, address }),
            30 * SECOND,
        );
        assert!(matches!(world.wait(&call), Answer::Encoded(_)));
        world.run(SECOND);
        world.crash(old);
    }
    move_at_once(&mut world, &["d", "e"]);
    world.start("a");
    go_on(&mut world, &["a", "d", "e"]);
}

#[test]
fn oversized_address_is_not_relayed_in_a_handshake() {
    for (length, passed_on) in [(20, 1), (200 << 10, 0)] {
        let mut world = without_a(&THREE);
        let mut stranger = Stranger::new(77, "x");
        stranger.hello.standing = Standing::Member;
        stranger.hello.instance = world.status("b").instance.map(|instance| instance.0);
        stranger.hello.address = "x".repeat(length);
        let link = stranger.meets(&mut world, "b");
        world.run(2 * SECOND);
        let reported =
            world.sent_to("b", link).iter().rev().find_map(|outgoing| match &outgoing.body {
                Body::Hello(hello) => Some(hello.moved.len()),
                _ => None,
            });
        assert_eq!(reported, Some(passed_on));
    }
}
