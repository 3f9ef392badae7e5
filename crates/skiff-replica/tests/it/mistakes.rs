//! Operator mistakes and messages from non-members leave a healthy cluster as it is.

use bytes::Bytes;
use skiff_core::{Append, Entry, Index, LogTime, Message, Payload, Position, Round, Term};
use skiff_replica::{
    Admission, Consistency, Event, LocalRequest, MemberChange, Outcome, Refused, ReplicaError,
    Standing, Waiting,
};
use skiff_transport::{self as wire, Body};

use crate::world::{
    Answer, MS, SECOND, Spec, World, followers, stranger::Stranger, three_forwarding,
};

fn bootstrap() -> Spec {
    Spec { bootstrap: true, ..Spec::default() }
}

/// `a` bootstraps; `b` and `c` join it.
fn grown() -> World {
    let mut world = World::new();
    world.add("a", bootstrap());
    world.elect();
    for name in ["b", "c"] {
        world.add(name, Spec::peers(&["a"]));
        world.until("a voter", |world| world.status(name).voter);
    }
    world.run(SECOND);
    world
}

fn members(world: &World, name: &str) -> Vec<String> {
    let membership = world.status(name).core.unwrap().membership;
    let mut names: Vec<_> = membership.nodes.values().map(|node| node.name.clone()).collect();
    names.sort();
    names
}

fn waits(world: &World, name: &str) -> String {
    world.status(name).waiting_for.iter().map(ToString::to_string).collect()
}

fn saw_conflict(world: &World, name: &str) -> bool {
    world.events(name).iter().any(|event| matches!(event, Event::InstanceConflict { .. }))
}

#[test]
fn names_that_led_to_the_wrong_members_are_resolved_again() {
    let mut world = World::of_three();
    world.elect();
    for (name, other) in [("a", "b"), ("b", "a")] {
        world.crash(name);
        world.alias(&format!("{name}:1"), other);
    }
    ["a", "b"].into_iter().for_each(|name| world.start(name));
    world.run(2 * SECOND);
    for node in ["a", "c"] {
        let reason = world.status(node).rejections.remove("b:1").unwrap_or_default();
        assert!(reason.contains("`a`, which advertises a:1, answered instead of `b`"), "{reason}");
    }
    ["a", "b"].into_iter().for_each(|name| world.alias(&format!("{name}:1"), name));
    world.run(3 * SECOND);
    for node in ["a", "b", "c"] {
        assert_eq!((world.status(node).reached.len(), world.status(node).rejections.len()), (2, 0));
    }
    world.crash("c");
    world.elect_among(|name| name != "c");
}

#[test]
fn a_removal_leaves_no_outcome_unknown() {
    for is_leader in [false, true] {
        let mut world = three_forwarding();
        let leader = world.elect();
        let removed = if is_leader { leader.clone() } else { followers(&world, &leader).remove(0) };
        world.call(
            &leader,
            LocalRequest::Change(MemberChange::Remove { name: removed.clone() }),
            SECOND,
        );
        let mut calls = Vec::new();
        while world.status(&removed).standing != Standing::Removed {
            for name in world.names() {
                calls.push((name == removed, world.command(&name, 1)));
            }
            world.run(MS / 2);
        }
        for (is_on_removed, call) in &calls {
            match world.wait(call) {
                Answer::Refused(Refused::NotLeader { .. }) if *is_on_removed => {}
                Answer::Refused(refused) => panic!("leader: {is_leader}, {refused:?}"),
                // An etcd node builds its response from its own state.
                Answer::Response(sum) if *is_on_removed => assert!(sum <= world.value(&removed)),
                _ => {}
            }
        }
    }
}

#[test]
fn a_repeated_bootstrap_under_a_new_name_is_stopped_by_its_address() {
    let mut world = grown();
    world.crash("a");
    world.wipe("a");
    world.spec("a").name = Some("generated".to_owned());
    world.start("a");
    world.run(3 * SECOND);
    let Some(Err(error @ ReplicaError::SecondInstance { .. })) = world.stopped("a") else {
        panic!("the second instance runs")
    };
    assert!(error.to_string().contains("Keep this data directory"), "{error}");
}

#[test]
fn an_unrelated_namesake_does_not_stop_the_first_member() {
    for is_alone in [false, true] {
        let mut world = if is_alone { World::new() } else { grown() };
        if is_alone {
            world.add("a", bootstrap());
        }
        world.add("x", Spec { name: Some("a".to_owned()), ..bootstrap() });
        world.run(SECOND);
        world.join("x", "a:1");
        world.run(3 * SECOND);
        assert_eq!(world.stopped("a"), None);
        assert!(saw_conflict(&world, "a"));
    }
}

#[test]
fn wiped_founders_that_may_not_bootstrap_wait() {
    let mut world = World::of_three();
    world.elect();
    for name in ["a", "b", "c"] {
        world.crash(name);
        world.wipe(name);
    }
    // One node that forbids bootstrap is enough, even if another node would be the founder.
    world.spec("c").settings.forbid_bootstrap = true;
    ["a", "b", "c"].into_iter().for_each(|name| world.start(name));
    world.run(20 * SECOND);
    assert!(["a", "b", "c"].iter().all(|name| world.status(name).instance.is_none()));
    assert_eq!(world.status("c").waiting_for, [Waiting::BootstrapForbidden]);
    let read = world.read("c", Consistency::Local);
    assert_eq!(world.wait(&read), Answer::Refused(Refused::NotReplayed));
}

#[test]
fn a_non_member_neither_stops_a_node_nor_marks_its_data() {
    let term = Term(90);
    let index = Index(2);
    let entries = vec![Entry { term, index, time: LogTime::ZERO, payload: Payload::Noop }];
    let overwrite =
        Append { seq: 1, round: Round(1), prev: Position::new(1, 1), entries, commit: index };
    let messages = [
        Body::OldCopy { reason: "stale".to_owned() },
        Body::NotYet { reason: "removed".to_owned(), removed: true },
        Body::Raft { term, message: Message::Removed { index: Index(900) } },
        Body::Raft { term, message: Message::Append(overwrite) },
    ];
    for body in messages {
        let mut world = World::of_three();
        let leader = world.elect();
        world.run(SECOND);
        let mut stranger = Stranger::new(99, "z");
        stranger.hello.standing = wire::Standing::Member;
        stranger.hello.instance = world.status("a").instance.map(|instance| instance.0);
        for name in ["a", "b", "c"] {
            let link = stranger.meets(&mut world, name);
            world.strange(name, link, stranger.wrap(body.clone()));
            world.run(SECOND);
            assert_eq!(world.stopped(name), None, "{body:?}");
            assert_eq!(world.status(name).standing, Standing::Member, "{body:?}");
        }
        let call = world.command(&leader, 1);
        assert_eq!(world.wait(&call), Answer::Response(1), "{body:?}");
    }
}

/// Three members with the default admission policy, which have restarted without their peer lists.
fn three_that_list_nobody() -> World {
    let mut world = World::of_three();
    world.elect();
    for name in ["a", "b", "c"] {
        world.crash(name);
        *world.spec(name) = Spec::default();
        world.spec(name).settings.admission = None;
        world.start(name);
    }
    world
}

#[test]
fn by_default_a_node_joins_only_once_a_member_lists_it() {
    let mut world = three_that_list_nobody();
    let leader = world.elect();
    world.add("d", Spec::peers(&["a", "b", "c"]));
    world.run(20 * SECOND);
    assert_eq!(members(&world, &leader), ["a", "b", "c"]);
    assert!(waits(&world, "d").contains("skiff member add d:1"), "{}", waits(&world, "d"));

    world.join(&followers(&world, &leader)[0], "d:1");
    world.until("a voter", |world| world.status("d").voter);
}

#[test]
fn by_default_only_a_node_at_a_members_address_replaces_that_member() {
    let mut world = three_that_list_nobody();
    let leader = world.elect();
    let member = followers(&world, &leader).remove(0);
    world.crash(&member);
    world.add("x", Spec { name: Some(member.clone()), ..Spec::peers(&[&leader]) });
    world.run(30 * SECOND);
    let remedy = format!("skiff member replace {member} x:1");
    assert!(waits(&world, "x").contains(&remedy), "{}", waits(&world, "x"));

    world.crash("x");
    world.wipe(&member);
    world.spec(&member).peers = vec![format!("{leader}:1")];
    world.start(&member);
    world.run(30 * SECOND);
    assert!(world.status(&member).voter);
}

#[test]
fn a_wiped_member_does_not_join_another_cluster_that_lists_it() {
    let mut world = World::of_three();
    let leader = world.elect();
    let member = followers(&world, &leader).remove(0);
    world.add("staging", bootstrap());
    world.run(SECOND);
    world.join("staging", &format!("{member}:1"));
    world.crash(&member);
    world.wipe(&member);
    world.start(&member);
    world.run(30 * SECOND);
    assert_eq!(members(&world, "staging"), ["staging"]);
    assert_eq!(world.status(&member).instance, world.status(&leader).instance);
}

/// Wipes a member of three, and starts it with a peer list at which no node answers.
fn wiped_with_unreachable_peers(admission: Option<Admission>) -> (World, String) {
    let mut world = World::of_three();
    let leader = world.elect();
    let member = followers(&world, &leader).remove(0);
    world.crash(&member);
    world.wipe(&member);
    *world.spec(&member) = Spec::peers(&["x", "y"]);
    world.spec(&member).settings.admission = admission;
    world.start(&member);
    world.run(30 * SECOND);
    (world, member)
}

/// The machine may now belong to another cluster, whose nodes have not started yet.
#[test]
fn by_default_a_wiped_member_waits_while_none_of_its_peers_answers() {
    let (world, member) = wiped_with_unreachable_peers(None);
    assert_eq!(world.status(&member).standing, Standing::Fresh);
    let waits = waits(&world, &member);
    assert!(waits.contains("no response from x:1"), "{waits}");
    assert!(waits.contains("skiff member replace"), "{waits}");
}

#[test]
fn under_open_admission_a_wiped_member_rejoins_although_its_peers_have_moved() {
    let (world, member) = wiped_with_unreachable_peers(Some(Admission::Open));
    assert!(world.status(&member).voter);
}

#[test]
fn a_leader_with_a_rival_hands_over_to_a_member_without_one() {
    let mut world = World::of_three();
    let leader = world.elect();
    for name in ["x", "y", "z"] {
        world.add(name, Spec::peers(&["x", "y", "z"]));
    }
    world.run(3 * SECOND);
    // The other cluster's member `z` claims the leader's address, and is then gone.
    world.crash("z");
    world.spec("z").address = Some(format!("{leader}:1"));
    world.start("z");
    world.run(3 * SECOND);
    world.crash("z");
    world.run(5 * SECOND);
    assert!(world.status(&leader).conflicts.iter().any(|conflict| conflict.fails_readiness));
    let others = followers(&world, &leader);
    let successor = world.status(&others[0]).leader.expect("a leader").name;
    assert_ne!(successor, leader);
    let call = world.command(&successor, 1);
    assert_eq!(world.wait(&call), Answer::Response(1));
}

#[test]
fn a_new_member_answers_locally_only_once_it_has_caught_up() {
    let mut world = World::of_three();
    let leader = world.elect();
    let call = world.command(&leader, 7);
    world.wait(&call);
    world.add("d", Spec { machine: SECOND, ..Spec::peers(&["a"]) });
    let read = world.call("d", LocalRequest::Read(Consistency::Local), 20 * SECOND);
    assert!(matches!(world.wait(&read), Answer::Read(7, _)));
}

#[test]
fn an_invitation_only_cluster_admits_invited_nodes_and_repairs_members() {
    let mut world = World::new();
    let mut spec = Spec::peers(&["a", "b", "c"]);
    spec.settings.admission = Some(Admission::Invitation);
    ["a", "b", "c"].into_iter().for_each(|name| world.add(name, spec.clone()));
    let leader = world.elect();
    world.add("d", Spec::peers(&["a", "b", "c"]));
    world.run(20 * SECOND);
    assert_eq!(members(&world, &leader), ["a", "b", "c"]);
    assert!(waits(&world, "d").contains("skiff member add d:1"), "{}", waits(&world, "d"));
    let invitation = MemberChange::AddVoter { address: "d:1".to_owned() };
    let call = world.call(&leader, LocalRequest::Change(invitation), 10 * SECOND);
    assert_eq!(world.wait(&call), Answer::Encoded(Bytes::new()));

    world.crash("d");
    world.lose("d");
    world.start("d");
    world.run(25 * SECOND);
    assert!(world.status("d").voter);
}

#[test]
fn an_empty_node_that_refuses_lost_data_replaces_no_member() {
    let mut world = World::of_three();
    let leader = world.elect();
    let member = followers(&world, &leader).remove(0);
    world.crash(&member);
    world.run(30 * SECOND);
    let mut spec = Spec::peers(&["a", "b", "c"]);
    spec.settings.forbid_replacement = true;
    world.add("unmounted", Spec { name: Some(member.clone()), ..spec.clone() });
    world.run(30 * SECOND);
    assert!(waits(&world, "unmounted").contains("volume is mounted"));
    world.crash("unmounted");
    world.start(&member);
    // A node that replaces no member still joins.
    world.add("d", spec);
    world.run(5 * SECOND);
    assert!(world.status(&member).voter && world.status("d").voter);
}

#[test]
fn a_second_replacement_supersedes_the_first() {
    let mut world = World::of_three();
    let leader = world.elect();
    let old = followers(&world, &leader).remove(0);
    world.crash(&old);
    for (new, disk) in [("x", 3 * SECOND), ("y", 0)] {
        world.add(new, Spec { disk, ..Spec::default() });
        let change = MemberChange::Replace { name: old.clone(), address: format!("{new}:1") };
        let call = world.call(&leader, LocalRequest::Change(change), 2 * SECOND);
        assert_eq!(matches!(world.wait(&call), Answer::Encoded(_)), new == "y");
    }
    world.spec("x").disk = 0;
    world.run(30 * SECOND);
    let members = members(&world, &leader);
    assert_eq!((members.len(), members.last().unwrap().as_str()), (3, "y"), "{members:?}");
}

#[test]
fn a_local_command_that_does_not_decode_is_refused() {
    let mut world = World::of_three();
    let leader = world.elect();
    let call = world.call(&leader, LocalRequest::Command(Bytes::from_static(b"\xa1x")), SECOND);
    let answer = world.wait(&call);
    assert!(
        matches!(
            answer,
            Answer::Refused(Refused::Undecodable { outcome: Outcome::NotApplied, .. })
        ),
        "{answer:?}"
    );
}

#[test]
fn a_restarted_node_answers_locally_only_after_replay() {
    let mut world = World::of_three();
    let leader = world.elect();
    let call = world.command(&leader, 7);
    world.wait(&call);
    world.run(SECOND);
    ["a", "b", "c"].into_iter().for_each(|name| world.crash(name));
    world.start("a");
    for call in [LocalRequest::Read(Consistency::Local), LocalRequest::Snapshot] {
        let call = world.call("a", call, SECOND);
        assert_eq!(world.wait(&call), Answer::Refused(Refused::NotReplayed));
    }
    let read = world.call("a", LocalRequest::Read(Consistency::Local), 10 * SECOND);
    world.start("b");
    assert!(matches!(world.wait(&read), Answer::Read(7, _)));
}

#[test]
fn replay_ends_when_a_later_leader_drops_the_end_of_the_log() {
    let mut world = World::of_three();
    let old = world.elect();
    followers(&world, &old).iter().for_each(|other| world.cut(&old, other));
    (0..10).for_each(|_| drop(world.command(&old, 1)));
    world.run(3 * SECOND);
    world.crash(&old);
    followers(&world, &old).iter().for_each(|other| world.heal(&old, other));
    world.start(&old);
    let read = world.call(&old, LocalRequest::Read(Consistency::Local), 10 * SECOND);
    assert!(matches!(world.wait(&read), Answer::Read(0, _)));
}

#[test]
fn a_follower_with_a_full_disk_redirects_reads() {
    let mut world = World::of_three();
    let leader = world.elect();
    let full = followers(&world, &leader).remove(0);
    world.spec(&full).full = true;
    world.command(&leader, 1);
    world.run(100 * MS);
    let read = world.read(&full, Consistency::Linearizable);
    let Answer::Refused(Refused::NotLeader { leader: Some(named) }) = world.wait(&read) else {
        panic!("the read was not redirected")
    };
    assert_eq!(named.name, leader);
}

#[test]
fn a_sole_voter_with_a_full_disk_serves_reads() {
    let mut world = World::new();
    world.add("a", bootstrap());
    world.run(SECOND);
    world.spec("a").full = true;
    world.command("a", 1);
    world.run(20 * SECOND);
    let read = world.read("a", Consistency::Linearizable);
    assert!(matches!(world.wait(&read), Answer::Read(0, _)));
}

#[test]
fn a_leader_refuses_writes_that_need_a_full_follower() {
    let mut world = World::of_three();
    let leader = world.elect();
    let space = skiff_storage::DiskSpace { free: 1 << 10, total: 1 << 30, ..Default::default() };
    for (full, follower) in followers(&world, &leader).iter().enumerate() {
        world.input(follower, skiff_replica::Input::Room { room: Some(space.clone()) });
        world.run(100 * MS);
        let call = world.command(&leader, 1);
        assert_eq!(matches!(world.wait(&call), Answer::Refused(Refused::Full { .. })), full == 1);
    }
}
