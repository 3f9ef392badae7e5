//! State machines that persist their data, and that produce or restore snapshots.

use std::collections::BTreeSet;

use skiff_replica::{Consistency, Input};

use super::done;
use crate::world::{MS, SECOND, Spec, World, node::Crash};

/// Pitfall: a state machine stored its data and its applied index separately. After a crash between
/// the two writes it applied some commands twice, and the nodes diverged. Here each state machine
/// stores both atomically, and crashes at each of its jobs in turn under load.
#[test]
fn applied_index_with_data() {
    let mut restarted = 0;
    for jobs in 0..60 {
        let (jobs, done_too) = (jobs / 2, jobs % 2 == 0);
        let mut world = World::new();
        for name in ["a", "b", "c"] {
            world.add(name, Spec { durable: true, ..Spec::peers(&["a", "b", "c"]) });
        }
        let leader = world.elect();
        assert_eq!(done(&mut world, &leader, 1), 1);
        for name in ["a", "b", "c"] {
            world.spec(name).crash = Some(Crash { jobs, done: done_too });
            for by in 2..12 {
                if let Some(leader) = world.leader() {
                    world.command(&leader, by);
                }
                world.run(10 * MS);
            }
            world.spec(name).crash = None;
            if !world.is_running(name) {
                restarted += 1;
                world.start(name);
            }
            world.elect();
        }
        let leader = world.elect();
        let sum = done(&mut world, &leader, 100);
        world.until("all are equal", |world| {
            ["a", "b", "c"].iter().all(|name| world.value(name) == sum)
        });
        let history = world.history(&leader);
        for name in ["a", "b", "c"] {
            assert_eq!(world.history(name), history, "{name}, killed after {jobs} jobs");
            assert!(world.restores(name) <= 1, "it was not begun anew");
        }
    }
    assert!(restarted > 100, "only {restarted} were killed");
}

/// Pitfall: shutdown waited for snapshot work, which waited for a component that had stopped. Here
/// a node is stopped at any point while it takes, stores, sends or receives the first snapshot.
#[test]
fn stop_meets_snapshot() {
    let mut standings = BTreeSet::new();
    // For the first 300 ms, all nodes wait in case an unlisted node exists.
    for after in 300..360 {
        for name in ["a", "b"] {
            let mut world = World::new();
            for one in ["a", "b", "c"] {
                let slow = Spec { disk: 3 * MS, machine: 5 * MS, ..Spec::peers(&["a", "b", "c"]) };
                world.add(one, slow.forwarding());
            }
            world.run(after * MS);
            standings.insert(format!("{:?}", world.status(name).standing));
            let calls = [world.command(name, 7), world.read(name, Consistency::Linearizable)];
            world.input(name, Input::Stop);
            world.input(name, Input::Stop);
            world.run(1);
            assert_eq!(world.stopped(name), Some(&Ok(())), "after {after} ms");
            for call in &calls {
                assert!(world.answer(call).is_some(), "{call:?} after {after} ms");
            }
            world.run(SECOND);
            world.start(name);
            let leader = world.elect();
            let sum = done(&mut world, &leader, 1);
            world.until("all have it", |world| {
                ["a", "b", "c"].iter().all(|name| world.value(name) == sum)
            });
        }
    }
    assert_eq!(standings.len(), 2, "before and after: {standings:?}");
}
