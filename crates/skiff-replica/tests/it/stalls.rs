//! A stalled state machine is reported, and a stalled leader transfers leadership if that helps.

use skiff_replica::{Event, Input, LocalRequest};

use crate::world::{Answer, MS, SECOND, Spec, TIMEOUT, World, followers};

const STALL_TIMEOUT: u64 = 500 * MS;
/// How long a stuck state machine takes.
const STUCK: u64 = 4 * SECOND;

fn cluster(names: &[&str], configure: impl Fn(&mut Spec)) -> (World, String, Vec<String>) {
    let mut world = World::new();
    for name in names {
        let mut spec = Spec::peers(names).forwarding();
        spec.settings.stall_timeout = Some(STALL_TIMEOUT);
        configure(&mut spec);
        world.add(name, spec);
    }
    let leader = world.elect();
    world.run(SECOND);
    let others = followers(&world, &leader);
    (world, leader, others)
}

fn three() -> (World, String, Vec<String>) {
    cluster(&["a", "b", "c"], |_| {})
}

/// The node's reports: `true` for a stall, and `false` for its end.
fn reports(world: &World, name: &str) -> Vec<bool> {
    let report = |event: &Event| match event {
        Event::MachineStalled { .. } => Some(true),
        Event::MachineResumed => Some(false),
        _ => None,
    };
    world.events(name).iter().filter_map(report).collect()
}

#[test]
fn a_stalled_leader_transfers_leadership_and_reports_the_stall_once() {
    let (mut world, leader, _) = three();
    world.spec(&leader).machine = STUCK;
    let call = world.command(&leader, 1);
    world.run(STALL_TIMEOUT);
    assert_eq!((world.leader(), world.status(&leader).stalled), (Some(leader.clone()), None));
    world.run(50 * MS);
    assert_ne!(world.leader().unwrap(), leader);
    assert!(world.status(&leader).stalled >= Some(STALL_TIMEOUT));
    assert_eq!(world.wait(&call), Answer::Response(1));
    world.run(MS);
    assert_eq!(
        (reports(&world, &leader), world.status(&leader).stalled),
        (vec![true, false], None)
    );
}

#[test]
fn leadership_stays_if_all_are_stuck() {
    let (mut world, leader, _) = three();
    let term = world.status(&leader).term;
    world.names().iter().for_each(|name| world.spec(name).machine = STUCK);
    let call = world.command(&leader, 1);
    assert_eq!(world.wait(&call), Answer::Response(1));
    world.run(SECOND);
    assert_eq!((world.leader(), world.status(&leader).term), (Some(leader), term));
    for name in world.names() {
        assert_eq!(
            (reports(&world, &name), world.status(&name).stalled),
            (vec![true, false], None)
        );
    }
}

#[test]
fn the_successor_is_a_voter_that_has_applied_the_entry_however_late() {
    for place in 0..2 {
        let (mut world, leader, others) = three();
        world.names().iter().for_each(|name| world.spec(name).machine = STUCK);
        world.spec(&others[place]).machine = 2 * SECOND;
        world.command(&leader, 1);
        world.run(2 * SECOND);
        assert_eq!(world.leader().as_ref(), Some(&leader));
        world.spec(&others[place]).machine = 0;
        world.run(400 * MS);
        assert_eq!(world.leader().as_ref(), Some(&others[place]));
    }
}

#[test]
fn a_voter_that_cannot_take_over_does_not_block_the_others() {
    for place in 0..2 {
        let (mut world, leader, others) = three();
        world.spec(&leader).machine = STUCK;
        world.command(&leader, 1);
        world.run(50 * MS);
        // This follower has applied the first entry and replies, but never stores the second.
        world.spec(&others[place]).disk = 60 * SECOND;
        world.command(&leader, 2);
        world.run(2 * SECOND);
        assert_eq!(world.leader().as_ref(), Some(&others[1 - place]));
    }
}

#[test]
fn a_leader_that_is_stuck_in_a_restore_transfers_leadership() {
    let (mut world, leader, others) = cluster(&["a", "b", "c"], |spec| spec.snapshots = Some(5));
    let late = &others[0];
    others.iter().chain([&leader]).for_each(|name| world.cut(late, name));
    for by in 1..=20 {
        let call = world.command(&leader, by);
        world.wait(&call);
    }
    world.spec(late).machine = 60 * SECOND;
    others.iter().chain([&leader]).for_each(|name| world.heal(late, name));
    world.run(3 * SECOND);
    assert!(reports(&world, late).is_empty(), "a follower may take long to restore");
    world.call(&leader, LocalRequest::Transfer(Some(late.clone())), TIMEOUT);
    world.elect_among(|name| name == late);
    world.run(STALL_TIMEOUT + 200 * MS);
    assert_ne!(world.leader().as_ref(), Some(late));
    assert_eq!(reports(&world, late), [true]);
}

#[test]
fn a_stalled_follower_or_a_node_without_a_timeout_changes_nothing() {
    let (mut world, leader, others) = three();
    let (mut untimed, first, _) = cluster(&["a", "b"], |spec| spec.settings.stall_timeout = None);
    for (world, leader, stuck) in
        [(&mut world, &leader, &others[0]), (&mut untimed, &first, &first)]
    {
        world.spec(stuck).machine = STUCK;
        world.command(leader, 1);
        world.run(2 * SECOND);
        assert_eq!(world.leader().as_ref(), Some(leader));
    }
    assert_eq!((reports(&world, &others[0]), reports(&untimed, &first)), (vec![true], vec![]));
}

#[test]
fn a_leader_that_shuts_down_sends_a_delayed_commit_index() {
    let interval = |spec: &mut Spec| spec.settings.commit_interval = SECOND;
    let (mut world, leader, others) = cluster(&["a", "b", "c"], interval);
    world.run(SECOND);
    for by in [1, 2] {
        let call = world.command(&leader, by);
        world.wait(&call);
    }
    world.run(2 * MS);
    assert_eq!(world.value(&others[0]), 1);
    world.input(&leader, Input::Leave);
    world.run(2 * MS);
    assert_eq!([world.value(&others[0]), world.value(&others[1])], [3, 3]);
}
