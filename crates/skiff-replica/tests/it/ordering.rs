//! Ordered commands that succeed take effect in the order of their submission.

use bytes::Bytes;
use skiff_replica::{Encoded, LocalRequest, Outcome};

use crate::world::{Answer, CallId, MS, SECOND, Spec, TIMEOUT, World, followers, refused};

/// A cluster, its leader and its followers.
fn three() -> (World, String, Vec<String>) {
    let mut world = World::new();
    let names = ["a", "b", "c"];
    for name in names {
        world.add(name, Spec { padded: true, ..Spec::peers(&names).forwarding() });
    }
    let leader = world.elect();
    world.run(SECOND);
    let others = followers(&world, &leader);
    (world, leader, others)
}

fn plain(number: i64) -> Bytes {
    number.encode().unwrap()
}

fn large(number: i64) -> Bytes {
    [&plain(number)[..], &[0; 16 << 10]].concat().into()
}

/// The extended encoding, which needs a higher feature level than a new cluster uses.
fn extended(number: i64) -> Bytes {
    [&[0xc1, 1], &plain(number)[..]].concat().into()
}

/// Waits for the commands numbered from 1, and returns those that succeeded.
fn succeeded(world: &mut World, calls: &[CallId]) -> Vec<i64> {
    let numbered = (1..).zip(calls);
    let done = numbered.filter(|(_, call)| matches!(world.wait(call), Answer::Response(_)));
    done.map(|(number, _)| number).collect()
}

fn history(world: &mut World) -> Vec<i64> {
    world.run(SECOND);
    let leader = world.elect();
    world.history(&leader)
}

#[test]
fn small_commands_wait_for_a_large_one_only_if_they_are_ordered() {
    let (mut world, _, others) = three();
    let commands = [large(1), plain(2), plain(3), large(4), large(5), plain(6)];
    let calls = commands.map(|command| world.submit(&others[0], command));
    world.command(&others[0], 100);
    assert_eq!(succeeded(&mut world, &calls).len(), 6);
    assert_eq!(history(&mut world), [100, 1, 2, 3, 4, 5, 6]);
}

#[test]
fn forwarded_commands_are_pipelined() {
    let (mut world, _, others) = three();
    let start = world.now;
    let calls: Vec<_> = (1..=50).map(|number| world.submit(&others[0], plain(number))).collect();
    assert_eq!(succeeded(&mut world, &calls), Vec::from_iter(1..=50));
    assert!(world.now.since(start) < 10 * MS);
    assert_eq!(history(&mut world), Vec::from_iter(1..=50));
}

#[test]
fn commands_wait_behind_a_raise_of_the_feature_level() {
    for is_forwarded in [false, true] {
        let (mut world, leader, others) = three();
        // A comparison raises the level to 2. The raise to 3 must wait until that is committed.
        world.call(&leader, LocalRequest::Compare, TIMEOUT);
        let node = if is_forwarded { &others[0] } else { &leader };
        let calls = [plain(1), extended(2), plain(3)].map(|command| world.submit(node, command));
        assert_eq!(succeeded(&mut world, &calls), [1, 2, 3]);
        assert_eq!(history(&mut world), [1, 2, 3]);
    }
}

#[test]
fn order_holds_on_every_node_during_a_transfer() {
    for place in 0..3 {
        let (mut world, leader, others) = three();
        let node = [&leader, &others[0], &others[1]][place];
        let mut calls = Vec::new();
        for number in 1..=60 {
            if number == 10 {
                world.call(&leader, LocalRequest::Transfer(Some(others[0].clone())), TIMEOUT);
            }
            calls.push(world.submit(node, plain(number)));
            world.run(MS / 3);
        }
        let done = succeeded(&mut world, &calls);
        assert_eq!(history(&mut world), done);
        assert_eq!((world.leader().as_ref(), done.last()), (Some(&others[0]), Some(&60)));
        // Only a command that was forwarded to the former leader is refused.
        assert!(place > 0 || done.len() == 60, "{done:?}");
        for (_, call) in (1..).zip(&calls).filter(|(number, _)| !done.contains(number)) {
            assert_eq!(refused(&mut world, call).outcome(), Outcome::NotApplied);
        }
    }
}

#[test]
fn held_commands_keep_their_order_through_an_election() {
    for place in 0..2 {
        let (mut world, leader, others) = three();
        let node = &others[place];
        let lost = world.submit(node, large(0));
        let mut calls = vec![world.submit(node, plain(1))];
        world.run(MS);
        world.crash(&leader);
        for number in 2..=100 {
            world.run(5 * MS);
            calls.push(world.submit(node, plain(number)));
        }
        assert_eq!(refused(&mut world, &lost).outcome(), Outcome::Unknown);
        assert_eq!(succeeded(&mut world, &calls).len(), 100);
        assert_eq!(history(&mut world), Vec::from_iter(1..=100));
    }
}
