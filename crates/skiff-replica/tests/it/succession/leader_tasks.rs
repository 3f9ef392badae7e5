//! A planned change of leader waits for the leader tasks.

use skiff_replica::{Input, LocalRequest, Notice};

use super::{CAUSES, cluster};
use crate::world::{MS, SECOND, World};

const LONG: u64 = 600 * SECOND;

const PLANNED: [fn(&mut World); 6] = [
    |world| world.input("a", Input::Leave),
    |world| drop(world.call("a", LocalRequest::Transfer(None), LONG)),
    |world| drop(world.call("a", LocalRequest::Transfer(Some("b".into())), LONG)),
    |world| drop(world.call("a", LocalRequest::Leave, LONG)),
    |world| world.notify("b", Notice::Priority(1)),
    |world| world.notify("a", Notice::LastResort(true)),
];

/// A cluster whose leader `a` runs a task, and waits this long for it.
fn with_task(timeout: u64) -> World {
    let mut world = cluster(|_, _| {});
    world.notify("a", Notice::LeaderTasks(Some(timeout)));
    world
}

fn may_run(world: &mut World) -> bool {
    world.node_mut("a").running.as_ref().unwrap().replica.leader_task_term().is_some()
}

fn has_successor(world: &World) -> bool {
    world.leader().is_some_and(|leader| leader != "a")
}

#[test]
fn a_leader_serves_until_its_task_has_ended() {
    for cause in PLANNED {
        let mut world = with_task(LONG);
        cause(&mut world);
        world.run(4 * SECOND);
        world.command("a", 1);
        world.run(100 * MS);
        assert_eq!(world.elect(), "a");
        assert_eq!(world.value("a"), 1);
        assert!(!may_run(&mut world));
        world.notify("a", Notice::LeaderTasks(None));
        world.run(200 * MS);
        assert!(has_successor(&world));
    }
}

#[test]
fn the_wait_for_a_task_is_bounded() {
    for cause in PLANNED {
        let mut world = with_task(SECOND);
        cause(&mut world);
        world.run(900 * MS);
        assert_eq!(world.elect(), "a");
        world.run(3 * SECOND);
        assert!(has_successor(&world));
    }
}

#[test]
fn a_request_waits_for_half_of_its_timeout() {
    for call in [
        LocalRequest::Transfer(None),
        LocalRequest::Transfer(Some("b".into())),
        LocalRequest::Leave,
    ] {
        let mut world = with_task(LONG);
        world.call("a", call, 2 * SECOND);
        world.run(900 * MS);
        assert_eq!(world.elect(), "a");
        world.run(400 * MS);
        assert!(has_successor(&world));
    }
}

#[test]
fn a_fault_does_not_wait_for_a_task() {
    for cause in &CAUSES[3..] {
        let mut world = with_task(LONG);
        cause(&mut world);
        world.run(20 * SECOND);
        assert!(has_successor(&world));
    }
}

#[test]
fn a_task_may_run_again_after_a_preference_is_withdrawn() {
    for (name, set, reset) in [
        ("b", Notice::Priority(1), Notice::Priority(0)),
        ("a", Notice::LastResort(true), Notice::LastResort(false)),
    ] {
        let mut world = with_task(LONG);
        world.notify(name, set);
        world.run(4 * SECOND);
        assert!(!may_run(&mut world));
        world.notify(name, reset);
        world.run(SECOND);
        assert!(may_run(&mut world));
    }
}

#[test]
fn a_transfer_that_changes_nothing_does_not_end_a_task() {
    let mut world = with_task(LONG);
    world.crash("c");
    world.run(2 * SECOND);
    for name in ["a", "c", "unknown"] {
        let call = world.call("a", LocalRequest::Transfer(Some(name.into())), LONG);
        world.run(10 * MS);
        assert!(world.answer(&call).is_some());
        assert!(may_run(&mut world));
    }
}

#[test]
fn a_last_resort_with_lagging_voters_ends_its_task_once() {
    for lag in [120, 160, 200, 240] {
        let mut world = with_task(2 * SECOND);
        world.spec("b").machine = lag * MS;
        world.spec("c").machine = lag * MS;
        world.notify("a", Notice::LastResort(true));
        let mut has_ended = false;
        for _ in 0..400 {
            world.command("a", 1);
            world.run(10 * MS);
            let is_permitted = may_run(&mut world);
            assert!(!(has_ended && is_permitted), "restarted with a lag of {lag} ms");
            has_ended |= !is_permitted;
        }
        assert!(has_successor(&world), "no successor with a lag of {lag} ms");
    }
}

#[test]
fn a_fault_ends_the_wait_of_a_planned_change() {
    let unavailable: fn(&mut World) = |world| world.notify("a", Notice::Available(false));
    for cause in PLANNED {
        for fault in CAUSES[3..].iter().chain([&unavailable]) {
            let mut world = with_task(LONG);
            cause(&mut world);
            world.run(SECOND);
            fault(&mut world);
            world.run(20 * SECOND);
            assert!(has_successor(&world));
        }
    }
}

#[test]
fn a_removal_that_cannot_begin_does_not_end_a_task() {
    let mut world = with_task(LONG);
    world.crash("c");
    world.run(2 * SECOND);
    let call = world.call("a", LocalRequest::Leave, LONG);
    while world.answer(&call).is_none() {
        world.run(10 * MS);
        assert!(may_run(&mut world));
    }
}
