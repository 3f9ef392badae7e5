//! The entry cache releases what is applied and replicated, and loads it if it is needed again.

use bytes::Bytes;
use skiff_core::{Input, LogTime, Payload, Token};

use crate::common::{
    Cluster,
    craft::{A, B, C},
};

const COMMANDS: u8 = 16;

/// Commits 1 MiB through `A`, which is more than stays cached after a release.
fn fill(cluster: &mut Cluster) {
    for number in 1..=COMMANDS {
        let token = Token(number.into());
        let payload = Bytes::from(vec![number; 64 << 10]);
        let propose =
            Input::Propose { token, payload: Payload::Command(payload), time: LogTime(1) };
        cluster.step(A, propose);
        cluster.settle();
    }
}

fn led_by_a() -> Cluster {
    let mut cluster = Cluster::new(&[1, 2, 3], |config| config.apply_bytes = 1);
    cluster.make_leader(A);
    cluster
}

fn has_all(cluster: &Cluster) -> bool {
    cluster.commands(C).len() == usize::from(COMMANDS) && cluster.commands(C) == cluster.commands(A)
}

#[test]
fn leader_caches_entries_that_a_follower_lacks() {
    let mut cluster = led_by_a();
    cluster.member(A).slow_loads = true;
    cluster.isolate(&[C]);
    fill(&mut cluster);
    cluster.heal();
    assert!(cluster.run_until(5_000, has_all));
    assert!(cluster.members[&A].wanted.is_empty());
}

#[test]
fn node_caches_entries_until_they_are_applied() {
    let mut cluster = led_by_a();
    (cluster.member(C).slow_machine, cluster.member(C).slow_loads) = (true, true);
    fill(&mut cluster);
    (0..COMMANDS).for_each(|_| cluster.finish_apply(C));
    assert!(has_all(&cluster));
    assert!(cluster.members[&C].wanted.is_empty());
}

#[test]
fn new_leader_reloads_entries_it_evicted_as_follower() {
    let mut cluster = led_by_a();
    cluster.isolate(&[C]);
    fill(&mut cluster);
    cluster.crash(A);
    cluster.heal();
    cluster.member(B).slow_loads = true;
    assert!(cluster.run_until(5_000, |cluster| !cluster.members[&B].wanted.is_empty()));
    let member = cluster.member(B);
    member.slow_loads = false;
    let wanted = member.wanted.pop_front().unwrap();
    let result = member.store.read(wanted.from, wanted.to, wanted.bytes_max);
    cluster.step(B, Input::Loaded { load: wanted.load, result });
    assert!(cluster.run_until(5_000, has_all));
}
