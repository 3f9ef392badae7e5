//! A node that learns of corrupt or displaced data saves its state, and compacts nothing until
//! then.

use skiff_replica::{DataFault, Event, Index, Input, LocalRequest, Replica, storage::SnapshotMeta};

use crate::world::{Answer, MS, SECOND, Spec, World, followers};

const CORRUPT: Index = Index(8);

fn add(world: &mut World, name: &str, times: usize) {
    for _ in 0..times {
        let call = world.command(name, 1);
        assert!(matches!(world.wait(&call), Answer::Response(_)));
    }
}

/// The single node `a`, with 25 commands in entries 3 to 27.
fn alone(spec: Spec) -> World {
    let mut world = World::new();
    world.add("a", Spec { bootstrap: true, ..spec });
    world.elect();
    add(&mut world, "a", 25);
    world.run(SECOND);
    world
}

/// A node that stores a stub, and compacts its whole log, after ten entries.
fn with_stubs() -> Spec {
    let mut spec = Spec { durable: true, snapshots: Some(10), ..Spec::default() };
    spec.settings.snapshots_on_demand = true;
    spec
}

fn displaced() -> DataFault {
    DataFault::MachineDisplaced { reason: "the database was replaced".to_owned() }
}

fn replica<'w>(world: &'w mut World, name: &str) -> &'w mut Replica {
    &mut world.node_mut(name).running.as_mut().unwrap().replica
}

fn is_unsaved(world: &mut World) -> bool {
    replica(world, "a").rescue_status().unsaved.is_some()
}

fn base(world: &mut World) -> Index {
    replica(world, "a").raft().unwrap().base().index
}

fn newest(world: &mut World) -> SnapshotMeta {
    let store = &world.node_mut("a").running.as_ref().unwrap().store;
    store.snapshots.newest().unwrap().unwrap().0
}

fn full_snapshots(world: &World) -> usize {
    world.events("a").iter().filter(|event| matches!(event, Event::SnapshotTaken { .. })).count()
}

#[test]
fn a_corrupt_entry_is_compacted_after_one_snapshot_however_often_it_is_reported() {
    let mut world = alone(Spec { snapshot_write: SECOND, ..Spec::default() });
    for _ in 0..3 {
        world.report_data_fault("a", DataFault::Log { through: CORRUPT });
        world.run(100 * MS);
        assert!(is_unsaved(&mut world));
        assert_eq!(base(&mut world), Index(1));
    }
    world.run(SECOND);
    // This report was in flight during the compaction.
    world.report_data_fault("a", DataFault::Log { through: CORRUPT });
    assert!(!is_unsaved(&mut world));
    assert_eq!(base(&mut world), CORRUPT);
    assert_eq!(newest(&mut world).position.index, Index(27));
    assert_eq!(full_snapshots(&world), 1);
}

#[test]
fn no_stub_is_stored_until_displaced_files_are_back() {
    let mut world = alone(with_stubs());
    assert!(newest(&mut world).is_stub());
    world.report_data_fault("a", displaced());
    assert_eq!(newest(&mut world).position.index, Index(27));
    add(&mut world, "a", 25);
    world.run(60 * SECOND);
    assert!(!newest(&mut world).is_stub());
    assert!(base(&mut world) > Index(27), "compaction continues behind full snapshots");
    assert!(!is_unsaved(&mut world));
    assert!(replica(&mut world, "a").rescue_status().displaced.is_some());

    world.report_data_fault("a", DataFault::MachineInPlace);
    world.run(SECOND);
    assert!(newest(&mut world).is_stub());
}

#[test]
fn a_stub_in_flight_neither_saves_the_state_nor_compacts_the_log() {
    let mut world = alone(with_stubs());
    world.spec("a").snapshot_write = SECOND;
    let before = base(&mut world);
    add(&mut world, "a", 10);
    world.spec("a").snapshots_fail = true;
    world.report_data_fault("a", displaced());
    world.run(10 * SECOND);
    assert!(newest(&mut world).position.index > before, "the stub was stored");
    assert!(is_unsaved(&mut world));
    assert_eq!(base(&mut world), before);

    world.spec("a").snapshots_fail = false;
    world.run(30 * SECOND);
    assert!(!is_unsaved(&mut world));
    world.crash("a");
    world.node_mut("a").kept = Default::default();
    world.start("a");
    world.until("the state", |world| world.value("a") == 35);
}

#[test]
fn a_stub_covers_a_corrupt_entry_if_the_state_does_not_fit_twice() {
    let mut world = alone(Spec { snapshots_fail: true, ..with_stubs() });
    world.report_data_fault("a", DataFault::Log { through: Index(25) });
    assert!(is_unsaved(&mut world));
    world.run(10 * SECOND);
    assert!(!is_unsaved(&mut world));
    assert!(base(&mut world) >= Index(25));
}

#[test]
fn a_failed_snapshot_is_retried_once_an_unmeasured_disk_takes_writes_again() {
    let mut world = alone(Spec { snapshots_fail: true, ..Spec::default() });
    world.spec("a").full = true;
    let _refused_write = world.command("a", 1);
    world.run(100 * MS);
    world.report_data_fault("a", displaced());
    // The delay between the attempts grows to minutes.
    world.run(200 * SECOND);
    assert!(is_unsaved(&mut world));

    world.spec("a").full = false;
    world.spec("a").snapshots_fail = false;
    world.run(5 * SECOND);
    assert!(!is_unsaved(&mut world));
}

#[test]
fn a_corrupt_entry_that_is_not_applied_yet_is_covered_once_it_is() {
    let mut world = World::new();
    for name in ["a", "b"] {
        world.add(name, Spec::peers(&["a", "b"]));
    }
    let leader = world.elect();
    let follower = followers(&world, &leader).remove(0);
    add(&mut world, &leader, 5);
    // Without the follower's write, the next entry is not committed.
    world.spec(&follower).disk = 100 * MS;
    let call = world.command(&leader, 1);
    world.run(10 * MS);
    let last = replica(&mut world, &leader).raft().unwrap().last().index;
    world.report_data_fault(&leader, DataFault::Log { through: last });
    world.run(10 * MS);
    assert_eq!(replica(&mut world, &leader).raft().unwrap().snapshot().index, last.prev());
    assert!(replica(&mut world, &leader).rescue_status().unsaved.is_some());

    world.wait(&call);
    world.run(SECOND);
    assert_eq!(replica(&mut world, &leader).rescue_status().unsaved, None);
    assert_eq!(replica(&mut world, &leader).raft().unwrap().base().index, last);
}

#[test]
fn a_leader_that_cannot_read_applied_entries_sends_a_snapshot_instead() {
    let mut world = World::of_three();
    let leader = world.elect();
    let lagging = followers(&world, &leader).remove(0);
    world.crash(&lagging);
    add(&mut world, &leader, 10);
    // After a restart, no entry is cached.
    let others: Vec<String> = world.names().into_iter().filter(|name| *name != lagging).collect();
    others.iter().for_each(|name| world.crash(name));
    others.iter().for_each(|name| world.start(name));
    let leader = world.elect();
    world.until("the state", |world| world.value(&leader) == 10);

    world.spec(&leader).corrupt = Some(CORRUPT);
    world.start(&lagging);
    world.until("the state", |world| world.value(&lagging) == 10);
    assert_eq!(world.stopped(&leader), None);
    assert_eq!(world.leader(), Some(leader));
}

#[test]
fn only_a_fault_in_the_newest_snapshot_causes_another() {
    let mut world = alone(Spec { snapshots: Some(10), ..Spec::default() });
    let before = full_snapshots(&world);
    let position = newest(&mut world).position;
    for expected in [before + 1, before + 1] {
        world
            .report_data_fault("a", DataFault::Snapshot { position, reason: "deleted".to_owned() });
        world.run(SECOND);
        assert_eq!(full_snapshots(&world), expected);
    }
}

#[test]
fn a_replica_that_stops_while_unsaved_describes_the_missing_snapshot() {
    let mut world = alone(Spec { snapshots_fail: true, ..with_stubs() });
    world.report_data_fault("a", displaced());
    let now = world.now;
    let replica = replica(&mut world, "a");
    replica.step(now, Input::Stop);
    let state = replica.take_final_state().unwrap();
    assert_eq!(state.unsaved.as_deref(), Some("the database was replaced"));
    assert_eq!(state.meta.unwrap().position.index, Index(27));
}

#[test]
fn a_backup_of_an_older_snapshot_does_not_delay_the_rescue() {
    let mut world = alone(Spec::default());
    for call in
        [LocalRequest::Backup { position: None, offset: 0, bytes_max: 0 }, LocalRequest::Snapshot]
    {
        let call = world.call("a", call, SECOND);
        assert!(matches!(world.wait(&call), Answer::Encoded(_)));
        add(&mut world, "a", 1);
    }
    assert_eq!(newest(&mut world).position.index, Index(28));

    world.report_data_fault("a", DataFault::Log { through: Index(29) });
    world.run(100 * MS);
    assert!(!is_unsaved(&mut world));
    assert_eq!(newest(&mut world).position.index, Index(29));
}
