//! Nodes of two versions in one cluster.

use skiff_replica::{
    Comparison, Consistency, Encoded, Event, FEATURE_LEVEL, LocalRequest, Refused,
    transport::MemberChange,
};

use super::done;
use crate::world::{Answer, SECOND, Spec, TIMEOUT, World};

/// Requests a state comparison through the named node, and returns the result.
fn compare(world: &mut World, name: &str) -> Result<Comparison, Refused> {
    let call = world.call(name, LocalRequest::Compare, TIMEOUT);
    match world.wait(&call) {
        Answer::Encoded(found) => Ok(Comparison::decode(&found).expect("a comparison")),
        Answer::Refused(refused) => Err(refused),
        other => panic!("{other:?}"),
    }
}

/// Entries of a new feature are not written while a member has yet to run a release that knows it.
/// Once that member is removed, unreachable members count with the level that the log records.
#[test]
fn feature_waits_for_all_members() {
    let mut world = World::new();
    let names = ["a", "b", "c", "d"];
    for name in names {
        world.add(name, Spec { level: Some(1), ..Spec::peers(&names) }.forwarding());
    }
    world.elect();
    world.crash("c");
    for name in ["a", "b", "d"] {
        world.upgrade(name);
    }
    world.elect();
    lead(&mut world, "a");
    let refused = compare(&mut world, "a").expect_err("one is old");
    assert!(
        matches!(&refused, Refused::Unsupported { what } if what.contains("`c`")),
        "{refused:?}"
    );

    world.until("the log tells who is new", |world| {
        let members = world.status("a").core.expect("it is a member").membership;
        members.nodes.values().filter(|node| node.level == FEATURE_LEVEL).count() == 3
    });
    let gone = MemberChange::Remove { name: "c".to_owned() };
    let call = world.call("a", LocalRequest::Change(gone), 10 * SECOND);
    assert!(matches!(world.wait(&call), Answer::Encoded(_)));
    world.crash("b");
    // After these restarts, the leader has never received a message from `b`, which is down.
    for name in ["a", "d"] {
        world.crash(name);
        world.start(name);
    }
    let leader = world.elect_among(|name| name != "c");
    done(&mut world, &leader, 1);
    let found = compare(&mut world, &leader).expect("all that are left know it");
    assert_eq!((found.equal.join(" "), found.silent.join(" ")), ("a d".into(), "b".into()));
    world.start("b");
    world.until("it has it all", |world| world.is_running("b") && world.value("b") == 1);
}

/// Pitfall: nodes of two versions replicated but did not forward, so no new node could become a
/// member. Here the leader, a follower and a new node each run this release or a later one in turn.
#[test]
fn mixed_versions_forward() {
    for later in 1..7 {
        let spec = |place: usize, peers: &[&str]| Spec {
            level: (later >> place & 1 == 1).then_some(FEATURE_LEVEL + 1),
            snapshots: Some(5),
            ..Spec::peers(peers).forwarding()
        };
        let mut world = World::new();
        for (place, name) in [(0, "a"), (1, "b"), (1, "c")] {
            world.add(name, spec(place, &["a", "b", "c"]));
        }
        world.elect();
        lead(&mut world, "a");
        serve(&mut world, "b", 20);
        // The log is compacted, so the new node gets a snapshot. It is admitted through a follower.
        world.add("d", spec(2, &["b"]));
        world.until("it is a voter", |world| world.status("d").voter && world.value("d") == 20);
        let is_snapshot = |event: &Event| matches!(event, Event::SnapshotInstalled { .. });
        assert!(world.events("d").iter().any(is_snapshot), "later: {later:b}");
        serve(&mut world, "d", 21);
        lead(&mut world, "d");
        serve(&mut world, "a", 22);
    }
}

/// Transfers leadership to the named node, unless it is already the leader.
fn lead(world: &mut World, name: &str) {
    let leader = world.elect();
    if leader != name {
        let call = world.call(&leader, LocalRequest::Transfer(Some(name.to_owned())), TIMEOUT);
        assert!(matches!(world.wait(&call), Answer::Encoded(_)));
    }
    assert_eq!(world.elect(), name);
}

/// Sends commands through a follower until the counter reaches `value`, and then reads it there.
fn serve(world: &mut World, name: &str, value: i64) {
    while done(world, name, 1) < value {}
    let read = world.read(name, Consistency::Linearizable);
    assert!(matches!(world.wait(&read), Answer::Read(found, _) if found == value));
}
