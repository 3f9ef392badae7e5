//! The cluster's secret: when it enters the log, and which random numbers depend on it.

use serde::{Deserialize, Serialize};
use skiff_core::{Entry, Payload, Secret};
use skiff_replica::{
    Applier, Apply, At, ClusterSecret, FEATURE_LEVEL, Index, InstanceId, MIN_PEER_LEVEL, Raw,
    StateMachine,
};

use crate::{
    fixtures::{checkpoint, entry},
    world::{SECOND, World, old_cluster},
};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Numbers(Vec<u64>);

impl StateMachine for Numbers {
    type Command = Raw;
    type Response = ();

    fn apply(&mut self, _: Raw, at: At) {
        self.0.push(at.random);
    }
}

/// Commands at the indexes 1, 3 and 5, with these secrets between them.
fn log(first: u8, second: u8) -> Vec<Entry> {
    let command = || Payload::Command("x".into());
    let secret = |byte| Payload::Secret(Secret([byte; 16]));
    let payloads = [command(), secret(first), command(), secret(second), command()];
    (1..).zip(payloads).map(|(index, payload)| entry(index, payload)).collect()
}

fn apply(applier: &mut Applier<Numbers>, entries: &[Entry]) -> Vec<u64> {
    let apply = Apply { entries: entries.to_vec(), tokens: Vec::new() };
    applier.apply(&apply, &mut Vec::new()).unwrap();
    applier.machine().0.clone()
}

fn numbers(log: &[Entry]) -> Vec<u64> {
    apply(&mut Applier::new(Numbers::default()), log)
}

fn secret(world: &World, name: &str) -> Option<ClusterSecret> {
    world.sessions(name).secret().copied()
}

#[test]
fn random_numbers_depend_on_the_first_secret_from_its_entry_on() {
    let entries = log(1, 2);
    let one = numbers(&entries);
    let other = numbers(&log(2, 2));
    let public = At::new(InstanceId::default(), entries[0].position(), entries[0].time);
    assert_eq!([one[0], other[0]], [public.random; 2]);
    assert!(one[1] != other[1] && one[2] != other[2] && one[1] != one[2]);
    assert_eq!(numbers(&log(1, 3)), one);
    // SipHash-2-4 of index 3 and term 1. Stored states depend on the function.
    assert_eq!(one[1], 7_782_125_582_149_836_306);
}

#[test]
fn a_snapshot_keeps_the_secret() {
    let entries = log(1, 2);
    let mut source = Applier::new(Numbers::default());
    apply(&mut source, &entries[..2]);
    let mut content = Vec::new();
    source.view(Index(2)).unwrap()(&mut content).unwrap();

    let mut restored = Applier::new(Numbers::default());
    let mut position = checkpoint(2);
    position.instance = InstanceId::default();
    restored.restore(&content, position).unwrap();
    assert_eq!(apply(&mut restored, &entries[2..]), numbers(&entries));
}

#[test]
fn a_new_cluster_starts_with_a_secret_and_keeps_it() {
    let mut world = World::of_three();
    let leader = world.elect();
    world.run(SECOND);
    let first = secret(&world, &leader).unwrap();
    assert_eq!(first.since, Index(2));

    world.crash(&leader);
    world.elect_among(|name| *name != leader);
    world.start(&leader);
    world.run(SECOND);
    for name in ["a", "b", "c"] {
        assert_eq!(secret(&world, name), Some(first));
    }
}

#[test]
fn an_upgraded_cluster_gets_a_secret_once_its_last_member_supports_that() {
    let mut world = old_cluster(MIN_PEER_LEVEL);
    for name in ["a", "b"] {
        world.upgrade(name);
        world.elect();
        world.run(3 * SECOND);
    }
    assert_eq!(secret(&world, "a"), None);
    assert_eq!(world.status("a").core.unwrap().membership.level, 0);

    world.upgrade("c");
    world.until("the secret is applied", |world| secret(world, "c").is_some());
    assert_eq!(world.status("c").core.unwrap().membership.level, FEATURE_LEVEL);
}
