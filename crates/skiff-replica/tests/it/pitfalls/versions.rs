//! Nodes of two versions in one cluster.

use skiff_replica::{
    Call, Comparison, Consistency, Encoded, Event, Refused, transport::MemberChange,
};

use super::done;
use crate::world::{Answer, PATIENCE, SECOND, Spec, World};

/// What comes of comparing, as this node is told.
fn compare(world: &mut World, name: &str) -> Result<Comparison, Refused> {
    let call = world.call(name, Call::Compare, PATIENCE);
    match world.wait(&call) {
        Answer::Told(found) => Ok(Comparison::decode(&found).expect("a comparison")),
        Answer::Refused(refused) => Err(refused),
        other => panic!("{other:?}"),
    }
}

/// What only new members know is not written while an old one is there, also if it leads; once it is removed,
/// those that are away count by what the log tells of them.
#[test]
fn feature_waits_for_all_members() {
    let mut world = World::new();
    let names = ["a", "b", "c", "d"];
    for name in names {
        let level = (name == "c").then_some(1);
        world.add(name, Spec { level, ..Spec::peers(&names) }.forwarding());
    }
    let leader = world.elect();
    if leader != "c" {
        let call = world.call(&leader, Call::Transfer(Some("c".to_owned())), PATIENCE);
        assert!(matches!(world.wait(&call), Answer::Told(_)), "votes do not depend on versions");
    }
    assert_eq!(world.elect(), "c");
    assert!(compare(&mut world, "a").is_err());
    let call = world.call("c", Call::Transfer(Some("a".to_owned())), PATIENCE);
    assert!(matches!(world.wait(&call), Answer::Told(_)));
    assert_eq!(world.elect(), "a");
    let refused = compare(&mut world, "a").expect_err("one is old");
    assert!(
        matches!(&refused, Refused::Unsupported { what } if what.contains("`c`")),
        "{refused:?}"
    );

    // What an old leader has written says nothing of the versions of the others: the next one writes it anew.
    world.until("the log tells who is new", |world| {
        let members = world.status("a").core.expect("it is a member").membership;
        members.nodes.values().filter(|node| node.level == skiff_replica::FEATURE_LEVEL).count()
            == 3
    });
    world.crash("b");
    let gone = MemberChange::Remove { name: "c".to_owned() };
    let call = world.call("a", Call::Change(gone), 10 * SECOND);
    assert!(matches!(world.wait(&call), Answer::Told(_)));
    // Whoever leads now has never heard the one that is away.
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

/// Nodes of two versions replicated and did not forward, so no new node could ever become a member. Here a leader, a
/// follower and a newcomer are each old or new in turn.
#[test]
fn mixed_versions_forward() {
    for old in 1..7 {
        let spec = |place: usize, peers: &[&str]| Spec {
            level: (old >> place & 1 == 1).then_some(1),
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
        // The log is gone: whoever comes gets a snapshot, and is admitted through one that does not lead.
        world.add("d", spec(2, &["b"]));
        world.until("it is a voter", |world| world.status("d").voter && world.value("d") == 20);
        let is_snapshot = |event: &Event| matches!(event, Event::SnapshotInstalled { .. });
        assert!(world.events("d").iter().any(is_snapshot), "old: {old:b}");
        serve(&mut world, "d", 21);
        lead(&mut world, "d");
        serve(&mut world, "a", 22);
    }
}

/// Hands leadership to a node, unless it leads.
fn lead(world: &mut World, name: &str) {
    let leader = world.elect();
    if leader != name {
        let call = world.call(&leader, Call::Transfer(Some(name.to_owned())), PATIENCE);
        assert!(matches!(world.wait(&call), Answer::Told(_)));
    }
    assert_eq!(world.elect(), name);
}

/// Commands and a read through a node that does not lead, until the value is this.
fn serve(world: &mut World, name: &str, value: i64) {
    while done(world, name, 1) < value {}
    let read = world.read(name, Consistency::Linearizable);
    assert!(matches!(world.wait(&read), Answer::Read(found, _) if found == value));
}
