//! Clusters whose state machines have different data versions, as during a rolling upgrade.

use skiff_replica::{Consistency, Event, ReplicaError, StartError};

use crate::world::{Answer, SECOND, Spec, World, followers};

/// Starts three nodes that compact their logs up to each snapshot.
fn three() -> World {
    let mut world = World::new();
    for name in ["a", "b", "c"] {
        let spec = Spec { snapshots: Some(5), ..Spec::peers(&["a", "b", "c"]) };
        world.add(name, spec.forwarding());
    }
    world
}

fn add(world: &mut World, name: &str, many: i64) {
    for by in 1..=many {
        let call = world.command(name, by);
        assert!(matches!(world.wait(&call), Answer::Response(_)));
    }
}

/// Restarts the named nodes with state machines of this version.
fn upgrade(world: &mut World, names: &[String], version: u32) {
    for name in names {
        world.crash(name);
        world.spec(name).version = version;
        world.start(name);
    }
}

#[test]
fn old_node_reports_an_incompatible_snapshot_and_serves_local_reads() {
    let mut world = three();
    let leader = world.elect();
    add(&mut world, &leader, 3);
    let others = followers(&world, &leader);
    let old = others[0].clone();
    let new = [leader, others[1].clone()];
    world.until("it has it all", |world| world.value(&old) == 6);
    new.iter().for_each(|one| world.cut(&old, one));
    upgrade(&mut world, &new, 1);
    let leader = world.elect_among(|name| *name != old);
    add(&mut world, &leader, 20);
    new.iter().for_each(|one| world.heal(&old, one));

    world.until("it says so", |world| !world.status(&old).waiting_for.is_empty());
    let words = world.status(&old).waiting_for[0].to_string();
    let expected = "the state has version 1, but this node's state machine reads up to version 0: \
                    upgrade this node";
    assert!(words.ends_with(expected), "{words}");
    let leader = world.elect_among(|name| *name != old);
    let reported = |event: &Event| match event {
        Event::SnapshotAborted { reason, .. } => reason.ends_with(&format!("upgrade `{old}`")),
        _ => false,
    };
    world.until("its leader says so", |world| world.events(&leader).iter().any(reported));
    world.run(5 * SECOND);
    let read = world.read(&old, Consistency::Local);
    assert!(matches!(world.wait(&read), Answer::Read(6, _)), "it serves what it has");

    upgrade(&mut world, std::slice::from_ref(&old), 1);
    world.until("it has it all", |world| world.value(&old) == 216);
    assert!(world.status(&old).waiting_for.is_empty());
}

/// The error is the same whether the initial state arrives in one envelope or in chunks.
#[test]
fn old_newcomer_reports_an_incompatible_state_version() {
    for genesis_bytes in [None, Some(0)] {
        let spec = |version| Spec { version, genesis_bytes, ..Spec::peers(&["a", "b", "c"]) };
        let mut world = World::new();
        ["a", "b", "c"].iter().for_each(|name| world.add(name, spec(1).forwarding()));
        let leader = world.elect();
        add(&mut world, &leader, 3);
        world.add("d", spec(0));
        let mentions = |world: &World| {
            let waits = world.status("d").waiting_for;
            waits
                .iter()
                .any(|one| one.to_string().ends_with("reads up to version 0: upgrade this node"))
        };
        world.until("it says so", mentions);
        upgrade(&mut world, &["d".to_owned()], 1);
        world.until("it is a voter", |world| world.status("d").voter && world.value("d") == 6);
    }
}

#[test]
fn a_new_node_reads_an_older_state() {
    let mut world = three();
    let leader = world.elect();
    let new = followers(&world, &leader)[0].clone();
    world.crash(&new);
    add(&mut world, &leader, 20);
    upgrade(&mut world, std::slice::from_ref(&new), 1);
    world.until("it has it all", |world| world.value(&new) == 210);
    let installed = |event: &Event| matches!(event, Event::SnapshotInstalled { .. });
    assert!(world.events(&new).iter().any(installed));
}

#[test]
fn data_of_a_newer_state_machine_is_rejected_and_left_intact() {
    let mut world = World::new();
    let spec = Spec { durable: true, bootstrap: true, ..Spec::default() };
    world.add("a", spec);
    world.elect();
    add(&mut world, "a", 3);
    world.crash("a");
    world.written_by("a", 2);
    world.spec("a").version = 1;
    world.start("a");
    let expected = StartError::NewerMachine { data: 2, knows: 1 };
    assert_eq!(world.stopped("a"), Some(&Err(ReplicaError::Start(expected))));
    world.spec("a").version = 2;
    world.start("a");
    world.elect();
    assert_eq!(world.value("a"), 6);
}
