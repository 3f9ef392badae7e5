//! The choice of a successor, by health, apply backlog and priority.

mod leader_tasks;

use skiff_replica::{Event, Input, LocalRequest, MemberChange, storage::DiskSpace};

use crate::world::{MS, SECOND, Spec, TIMEOUT, World};

const NAMES: [&str; 3] = ["a", "b", "c"];
/// Both orders, so that no tie-break can pass a test.
const FOLLOWERS: [(&str, &str); 2] = [("b", "c"), ("c", "b")];
const STALL_TIMEOUT: u64 = SECOND;

/// The events that make `a` seek a successor.
const CAUSES: [fn(&mut World); 6] = [
    |world| world.input("a", Input::Leave),
    |world| drop(world.call("a", LocalRequest::Transfer(None), TIMEOUT)),
    |world| {
        drop(world.call(
            "a",
            LocalRequest::Change(MemberChange::Remove { name: "a".into() }),
            TIMEOUT,
        ))
    },
    |world| {
        let space =
            DiskSpace { path: "/data".into(), free: 0, own: 0, total: 1 << 40, log: 0, step: 1 };
        world.input("a", Input::Room { room: Some(space) });
    },
    |world| {
        world.spec("a").disk = 60 * SECOND;
        world.command("a", 1);
    },
    |world| {
        world.spec("a").machine = 60 * SECOND;
        world.command("a", 1);
    },
];

/// A cluster that `a` leads.
fn cluster(configure: impl Fn(&str, &mut Spec)) -> World {
    let mut world = World::new();
    for name in NAMES {
        let mut spec = Spec::peers(&NAMES).forwarding();
        spec.settings.stall_timeout = Some(STALL_TIMEOUT);
        configure(name, &mut spec);
        world.add(name, spec);
    }
    world.elect();
    world.run(3 * SECOND);
    let leader = world.elect();
    world.call(&leader, LocalRequest::Transfer(Some("a".into())), TIMEOUT);
    world.run(SECOND);
    assert_eq!(world.elect(), "a");
    world
}

fn preferring(second: &str) -> World {
    cluster(|name, spec| {
        spec.settings.priority = if name == "a" { 9 } else { u32::from(name == second) }
    })
}

/// Asserts that `expected` leads the term after `cause`.
#[track_caller]
fn assert_successor(mut world: World, cause: impl Fn(&mut World), expected: &str) {
    let term = world.status("a").term.next();
    cause(&mut world);
    let next = world.elect_among(|name| name != "a");
    assert_eq!((&*next, world.status(&next).term), (expected, term));
}

/// Commits 100 commands, each as a batch of its own. The `slow` nodes finish them about that many
/// milliseconds apart.
fn burst(world: &mut World, slow: &[(&str, u64)]) {
    for _ in 0..100 {
        slow.iter().for_each(|(name, millis)| world.spec(name).machine += millis * MS);
        world.command("a", 1);
        world.run(5 * MS);
    }
}

#[test]
fn the_successor_has_the_highest_priority() {
    for (cause, (best, _)) in CAUSES.into_iter().flat_map(|it| FOLLOWERS.map(|pair| (it, pair))) {
        assert_successor(preferring(best), cause, best);
    }
}

#[test]
fn a_new_backlog_outweighs_a_priority() {
    for (cause, (best, slow)) in CAUSES.into_iter().flat_map(|it| FOLLOWERS.map(|pair| (it, pair)))
    {
        let mut world = preferring(slow);
        burst(&mut world, &[(slow, 100)]);
        assert_successor(world, cause, best);
    }
}

#[test]
fn any_voter_precedes_a_last_resort() {
    for (cause, (best, last)) in CAUSES.into_iter().flat_map(|it| FOLLOWERS.map(|pair| (it, pair)))
    {
        let world = cluster(|name, spec| {
            spec.settings.last_resort = name == last;
            spec.settings.priority = u32::from(name == last);
        });
        assert_successor(world, cause, best);
    }
}

#[test]
fn a_leader_with_a_backlog_transfers_leadership_although_it_makes_progress() {
    let mut world = cluster(|_, _| {});
    burst(&mut world, &[("b", 100)]);
    world.call("a", LocalRequest::Transfer(Some("b".into())), TIMEOUT);
    world.elect_among(|name| name == "b");
    world.run(STALL_TIMEOUT + 100 * MS);
    assert_ne!(world.leader().unwrap(), "b");
    assert!(!world.events("b").iter().any(|event| matches!(event, Event::MachineStalled { .. })));
}

#[test]
fn leadership_stays_if_all_have_about_the_same_backlog() {
    let mut world = cluster(|_, _| {});
    let term = world.status("a").term;
    burst(&mut world, &[("a", 100), ("b", 97), ("c", 94)]);
    world.run(12 * SECOND);
    assert_eq!((world.status("a").term, world.value("a")), (term, 100));
}

#[test]
fn members_that_stop_together_wait_for_no_successor() {
    for order in [["b", "c", "a"], ["b", "a", "c"], NAMES] {
        for gap in (0..20).map(|step| step * MS / 4) {
            let mut world = cluster(|_, _| {});
            for name in order {
                world.input(name, Input::Leave);
                world.run(gap);
            }
            world.run(50 * MS);
            assert!(!NAMES.iter().any(|name| world.is_running(name)), "{order:?}, {gap} ns apart");
        }
    }
}

#[test]
fn a_stopping_leader_replaces_a_successor_that_goes_away() {
    let departures: [fn(&mut World, &str); 2] =
        [World::crash, |world, name| world.input(name, Input::Leave)];
    for depart in departures {
        let mut world = preferring("b");
        world.spec("b").disk = 60 * SECOND;
        world.input("a", Input::Leave);
        world.run(20 * MS);
        assert!(
            matches!(world.events("a").last(), Some(Event::TransferStarted { to }) if to.name == "b")
        );
        depart(&mut world, "b");
        world.run(50 * MS);
        assert_eq!((world.leader().as_deref(), world.is_running("a")), (Some("c"), false));
    }
}
