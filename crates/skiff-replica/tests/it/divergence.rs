//! The members compare their state machines, and a node whose state has diverged stops.

use skiff_replica::{
    Comparison, Encoded, Event, Index, Input, LocalRequest, Refused, ReplicaError, StartError,
};
use skiff_transport::Body;

use crate::world::{
    Answer, CallId, MS, SECOND, Spec, TIMEOUT, World, followers, three_forwarding,
    upgraded_without_c,
};

fn compare(world: &mut World, name: &str) -> CallId {
    world.call(name, LocalRequest::Compare, TIMEOUT)
}

fn found(world: &mut World, call: &CallId) -> Comparison {
    match world.wait(call) {
        Answer::Encoded(found) => Comparison::decode(&found).expect("a comparison"),
        other => panic!("{other:?}"),
    }
}

fn add(world: &mut World, name: &str, by: i64) {
    let call = world.command(name, by);
    assert!(matches!(world.wait(&call), Answer::Response(_)));
}

/// For a node that stopped as diverged, returns the last index at which its state matched and the
/// index at which it did not.
fn differs(world: &World, name: &str) -> Option<(Option<Index>, Index)> {
    match world.stopped(name)? {
        Err(ReplicaError::Differs { agreed, index }) => Some((*agreed, *index)),
        other => panic!("{name}: {other:?}"),
    }
}

#[test]
fn equal_replicas_are_found_equal_on_request_at_any_node() {
    let mut world = three_forwarding();
    let leader = world.elect();
    add(&mut world, &leader, 5);
    for name in ["a", "b", "c"] {
        let call = compare(&mut world, name);
        let all = found(&mut world, &call);
        assert!(all.is_equal() && all.silent.is_empty(), "{all:?}");
        assert_eq!(all.equal, ["a", "b", "c"]);
        world.until("all know", |world| {
            let equal = |name| world.status(name).equal.map(|(index, _)| index);
            ["a", "b", "c"].iter().all(|name| equal(name) == Some(all.index))
        });
    }
}

#[test]
fn diverged_follower_stops_and_reports_the_index_range() {
    let mut world = three_forwarding();
    let leader = world.elect();
    let sick = followers(&world, &leader)[0].clone();
    let call = compare(&mut world, &leader);
    let before = found(&mut world, &call).index;
    world.until("it knows", |world| world.status(&sick).equal.is_some());
    world.corrupt(&sick);
    add(&mut world, &leader, 5);
    let call = compare(&mut world, &leader);
    let all = found(&mut world, &call);
    assert_eq!((all.equal.len(), &all.different), (2, &vec![sick.clone()]));
    world.until("it ends", |world| world.stopped(&sick).is_some());
    assert_eq!(differs(&world, &sick), Some((Some(before), all.index)));
    add(&mut world, &leader, 6);
    world.run(2 * SECOND);
    let reported = |event: &Event| matches!(event, Event::ReplicasDiffer(found) if *found == all);
    assert!(world.events(&leader).iter().any(reported));

    // The diverged node also refuses to restart, unless it rejoins as a new node.
    world.start(&sick);
    let stopped = world.stopped(&sick).cloned();
    let expected = StartError::Differs { name: sick.clone() };
    assert_eq!(stopped, Some(Err(ReplicaError::Start(expected))));
    let rejoin = Spec { rejoin: true, ..Spec::peers(&["a", "b", "c"]) };
    let value = 11;
    *world.spec(&sick) = rejoin.forwarding();
    world.start(&sick);
    world.until("it has its place again", |world| {
        world.is_running(&sick) && world.status(&sick).voter && world.value(&sick) == value
    });
}

#[test]
fn diverged_leader_stops_and_a_new_leader_is_elected() {
    let mut world = three_forwarding();
    let sick = world.elect();
    world.corrupt(&sick);
    let call = compare(&mut world, &sick);
    let all = found(&mut world, &call);
    assert_eq!(all.different, std::slice::from_ref(&sick), "whoever asked is told before");
    world.until("it ends", |world| world.stopped(&sick).is_some());
    assert_eq!(differs(&world, &sick), Some((None, all.index)));
    let next = world.elect_among(|name| *name != sick);
    add(&mut world, &next, 1);
}

/// Returns a cluster, its leader, and a follower that has just detected its own divergence.
fn just_found_out() -> (World, String, String) {
    let mut world = three_forwarding();
    let leader = world.elect();
    let sick = followers(&world, &leader)[0].clone();
    world.corrupt(&sick);
    compare(&mut world, &leader);
    world.until("it takes no part", |world| world.status(&sick).core.is_none());
    (world, leader, sick)
}

#[test]
fn diverged_node_reports_the_index_range_even_during_shutdown() {
    for reported in [Input::Leave, Input::Stop] {
        let (mut world, _, sick) = just_found_out();
        world.input(&sick, reported);
        world.until("it ends", |world| differs(world, &sick).is_some());
    }
}

#[test]
fn diverged_node_warns_if_it_cannot_persist_the_divergence() {
    let (mut world, _, sick) = just_found_out();
    world.input(&sick, Input::Identified { result: Err("the disk is full".to_owned()) });
    world.until("it ends", |world| differs(world, &sick).is_some());
    let warns =
        |event: &Event| matches!(event, Event::Remark(it) if it.contains("the disk is full"));
    assert!(world.events(&sick).iter().any(warns));
}

/// If the stopping node advertised term 0, a peer would report a stale data directory, and the node
/// would stop with that error instead.
#[test]
fn diverged_node_advertises_its_term_and_durable_index_until_it_stops() {
    let (mut world, leader, sick) = just_found_out();
    assert_eq!(world.status(&sick).waiting_for, [], "nobody has removed it");
    let link = world.stranger(&sick);
    world.until("it ends", |world| world.stopped(&sick).is_some());
    let (_, index) = differs(&world, &sick).expect("it has ended");
    let Body::Hello(hello) = &world.sent_to(&sick, link)[0].body else { panic!("no hello") };
    assert_eq!((hello.term, hello.durable), (world.status(&leader).term, index));
}

#[test]
fn divergence_without_a_majority_is_reported_and_stops_no_node() {
    let mut world = three_forwarding();
    let leader = world.elect();
    let others = followers(&world, &leader);
    world.crash(&others[0]);
    world.corrupt(&others[1]);
    let call = compare(&mut world, &leader);
    let all = found(&mut world, &call);
    assert!(all.equal.is_empty() && !all.is_equal(), "{all:?}");
    assert_eq!((all.different.len(), &all.silent), (2, &vec![others[0].clone()]));
    world.run(5 * SECOND);
    for name in [&leader, &others[1]] {
        assert!(world.is_running(name));
        let reported =
            world.events(name).iter().filter(|one| matches!(one, Event::ReplicasDiffer(_)));
        assert_eq!(reported.count(), 1, "{name}");
    }
    // The third node restarts, reaches the same entry, and breaks the tie.
    world.start(&others[0]);
    world.until("the sick one ends", |world| world.stopped(&others[1]).is_some());
    assert_eq!(differs(&world, &others[1]), Some((None, all.index)));
    world.run(SECOND);
    assert!(world.is_running(&leader) && world.is_running(&others[0]));
}

#[test]
fn lagging_node_detects_divergence_after_catching_up_under_a_new_leader() {
    let mut world = three_forwarding();
    let leader = world.elect();
    let sick = followers(&world, &leader)[0].clone();
    for other in ["a", "b", "c"].iter().filter(|name| **name != sick) {
        world.cut(&sick, other);
    }
    world.corrupt(&sick);
    let call = compare(&mut world, &leader);
    let all = found(&mut world, &call);
    assert_eq!((all.equal.len(), &all.silent), (2, &vec![sick.clone()]));
    assert!(world.is_running(&sick));
    let call = world.call(&leader, LocalRequest::Transfer(None), TIMEOUT);
    assert!(matches!(world.wait(&call), Answer::Encoded(_)));
    for other in ["a", "b", "c"].iter().filter(|name| **name != sick) {
        world.heal(&sick, other);
    }
    world.until("it ends", |world| world.stopped(&sick).is_some());
    assert_eq!(differs(&world, &sick), Some((None, all.index)));
}

#[test]
fn state_machines_are_compared_automatically_at_the_entry_interval() {
    let mut world = World::new();
    for name in ["a", "b", "c"] {
        let spec = Spec { compare_every: Some(10), ..Spec::peers(&["a", "b", "c"]) };
        world.add(name, spec.forwarding());
    }
    let leader = world.elect();
    let sick = followers(&world, &leader)[0].clone();
    (1..20).for_each(|by| add(&mut world, &leader, by));
    world.until("they are equal", |world| world.status(&sick).equal.is_some());
    world.corrupt(&sick);
    (1..20).for_each(|by| add(&mut world, &leader, by));
    world.until("it ends", |world| world.stopped(&sick).is_some());
    assert!(matches!(differs(&world, &sick), Some((Some(before), now)) if before < now));
}

#[test]
fn state_replaced_by_a_snapshot_is_not_reported_as_diverged() {
    let mut world = World::new();
    for name in ["a", "b", "c"] {
        let spec = Spec { snapshots: Some(5), ..Spec::peers(&["a", "b", "c"]) };
        world.add(name, spec.forwarding());
    }
    let leader = world.elect();
    let sick = followers(&world, &leader)[0].clone();
    // The follower diverges while it is partitioned, and then receives the other nodes' state.
    for other in ["a", "b", "c"].iter().filter(|name| **name != sick) {
        world.cut(&sick, other);
    }
    world.corrupt(&sick);
    (1..30).for_each(|by| add(&mut world, &leader, by));
    let call = compare(&mut world, &leader);
    assert!(found(&mut world, &call).is_equal());
    (1..30).for_each(|by| add(&mut world, &leader, by));
    for other in ["a", "b", "c"].iter().filter(|name| **name != sick) {
        world.heal(&sick, other);
    }
    world.until("it has it all", |world| world.value(&sick) == world.value(&leader));
    let call = compare(&mut world, &leader);
    assert_eq!(found(&mut world, &call).equal, ["a", "b", "c"]);
    world.run(SECOND);
    assert!(world.is_running(&sick));
}

#[test]
fn comparison_requires_every_member_to_support_its_feature_level() {
    let mut world = upgraded_without_c(1);
    for name in ["a", "b"] {
        let call = compare(&mut world, name);
        let answer = world.wait(&call);
        assert!(matches!(answer, Answer::Refused(Refused::Unsupported { .. })), "{answer:?}");
    }
    world.upgrade("c");
    world.elect();
    world.run(2 * SECOND);
    let call = compare(&mut world, "a");
    assert_eq!(found(&mut world, &call).equal, ["a", "b", "c"]);

    // A downgrade is no longer possible.
    world.crash("c");
    world.spec("c").level = Some(1);
    world.start("c");
    world.run(10 * MS);
    let expected = StartError::TooOld { knows: 1, needs: skiff_replica::FEATURE_LEVEL };
    assert_eq!(world.stopped("c"), Some(&Err(ReplicaError::Start(expected))));
}

/// Until a wiped node has replaced its former ID, the membership lists its name twice.
#[test]
fn rejoining_node_is_listed_once_in_a_comparison() {
    let mut world = three_forwarding();
    let leader = world.elect();
    add(&mut world, &leader, 5);
    let wiped = followers(&world, &leader)[0].clone();
    world.wipe(&wiped);
    world.start(&wiped);
    let is_twice = |world: &World| {
        let members = world.status(&leader).core.map(|core| core.membership.nodes.len());
        members == Some(4) && world.value(&wiped) == 5
    };
    world.until("both are members", is_twice);
    let call = compare(&mut world, &leader);
    let all = found(&mut world, &call);
    assert_eq!((all.equal.join(" "), all.silent), ("a b c".to_owned(), Vec::new()));
}
