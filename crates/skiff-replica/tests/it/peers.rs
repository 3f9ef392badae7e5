//! Which peers a node accepts or rejects, and what it reports about them.

use bytes::Bytes;
use skiff_core::NodeId;
use skiff_replica::{
    Event, Index, InstanceId, LocalRequest, MemberChange, Refusal, Standing, Term,
};
use skiff_transport::{self as wire, Body, Joins, Listed};

use crate::world::{self, Answer, MS, SECOND, Spec, World, stranger::Stranger};

fn refusals(world: &World, name: &str) -> Vec<Refusal> {
    let events = world.events(name).iter();
    events
        .filter_map(|event| match event {
            Event::PeerRefused { reason, .. } => Some(reason.clone()),
            _ => None,
        })
        .collect()
}

fn lone() -> World {
    let mut world = World::new();
    world.add("a", Spec { bootstrap: true, ..Spec::default() });
    world.elect();
    world
}

#[test]
fn newcomer_is_admitted_only_if_it_requests_to_join() {
    let mut world = lone();
    let mut stranger = Stranger::new(5, "x");
    let link = stranger.meets(&mut world, "a");
    world.run(SECOND);
    let admitted = |world: &World| {
        world.sent_to("a", link).iter().any(|outgoing| matches!(outgoing.body, Body::Admission(_)))
    };
    assert!(!world.was_closed("a", link));
    assert!(!admitted(&world), "it was told of no peers, and asks for nothing");
    stranger.hello.joins = Joins::AsLearner;
    stranger.send_hello(&mut world, "a", link);
    world.run(SECOND);
    stranger.send_hello(&mut world, "a", link);
    assert!(admitted(&world));
    let peers = world.status("a").peers;
    assert_eq!((peers.len(), peers[0].connected, peers[0].voter), (1, true, false));
}

/// A node was briefly a learner, and another node told it that it had been removed. A leader that
/// has forgotten the removal must not take it for a fresh node and wait for it for ever.
#[test]
fn member_that_reports_its_own_removal_is_removed() {
    let mut world = lone();
    let mut stranger = Stranger::new(5, "x");
    stranger.hello.joins = Joins::AsLearner;
    let link = stranger.meets(&mut world, "a");
    world.run(SECOND);
    assert_eq!(world.status("a").peers.len(), 1);
    stranger.hello.standing = wire::Standing::Removed;
    stranger.send_hello(&mut world, "a", link);
    world.run(SECOND);
    assert!(world.status("a").peers.is_empty());
}

/// A copy of the member was removed from a copy of the cluster. That does not affect the member.
#[test]
fn removal_reported_by_a_copied_node_is_ignored() {
    let mut world = lone();
    let mut stranger = Stranger::new(5, "x");
    stranger.hello.joins = Joins::AsLearner;
    stranger.meets(&mut world, "a");
    world.run(SECOND);
    stranger.hello.standing = wire::Standing::Removed;
    stranger.hello.nonce += 1;
    stranger.meets(&mut world, "a");
    world.run(SECOND);
    let core = world.status("a").core.unwrap();
    assert!(core.membership.contains(NodeId(5)));
}

#[test]
fn a_copy_of_a_live_nodes_data_is_refused_with_its_address() {
    let mut world = lone();
    let original = Stranger::new(5, "x");
    let first = original.meets(&mut world, "a");
    for boot in [1, 2] {
        let mut copy = Stranger::new(5, "x");
        copy.boot = boot;
        copy.hello.nonce = 78;
        copy.hello.address = "copy:9".into();
        let link = copy.meets(&mut world, "a");
        assert!(world.was_closed("a", link), "boot {boot}");
        assert_eq!(
            refusals(&world, "a").last(),
            Some(&Refusal::CopiedData { other: "x:9".into() })
        );
    }
    assert!(!world.was_closed("a", first), "the one that answers keeps its place");
}

#[test]
fn peer_name_is_reserved_only_while_its_holder_responds() {
    let mut world = lone();
    let first = Stranger::new(5, "x").meets(&mut world, "a");
    let second = Stranger::new(6, "x").meets(&mut world, "a");
    assert!(world.was_closed("a", second) && !world.was_closed("a", first));
    let expected = Refusal::NameTaken { name: "x".into(), other: "x:9".into() };
    assert_eq!(refusals(&world, "a"), [expected]);
    // The first node is silent for a long time. Its connection breaks later, or never.
    world.run(5 * SECOND);
    let third = Stranger::new(6, "x").meets(&mut world, "a");
    assert!(world.was_closed("a", first) && !world.was_closed("a", third));
    assert_eq!(world.status("a").peers.len(), 1);
}

#[test]
fn restarted_node_supersedes_its_previous_connection() {
    let mut world = lone();
    let mut node = Stranger::new(5, "x");
    let first = node.meets(&mut world, "a");
    // The node's old connection is still open, but silent.
    world.run(5 * SECOND);
    node.boot = 2;
    node.hello.nonce = 78;
    let second = node.meets(&mut world, "a");
    assert!(world.was_closed("a", first) && !world.was_closed("a", second));
    // The earlier run of the node is rejected from now on.
    node.boot = 1;
    node.hello.nonce = 77;
    let third = node.meets(&mut world, "a");
    assert!(world.was_closed("a", third));
    assert_eq!(refusals(&world, "a").last(), Some(&Refusal::OldData { theirs: 1, seen: 2 }));
}

/// A copy that was started often enough has a high boot counter, but not the newest term.
#[test]
fn data_of_an_earlier_term_is_refused() {
    let mut world = lone();
    let mut node = Stranger::new(5, "x");
    node.hello.term = Term(7);
    let first = node.meets(&mut world, "a");
    world.run(5 * SECOND);
    node.boot = 9;
    node.hello.term = Term(6);
    let second = node.meets(&mut world, "a");
    assert!(world.was_closed("a", second) && !world.was_closed("a", first));
    let expected = Refusal::OldTerm { theirs: Term(6), seen: Term(7) };
    assert_eq!(refusals(&world, "a").last(), Some(&expected));
}

/// A copy with a shorter log is stale too, even with a high boot counter and the same term.
#[test]
fn peer_missing_committed_entries_is_rejected() {
    let mut world = lone();
    let mut node = Stranger::new(5, "x");
    node.hello.durable = Index(9);
    node.hello.committed = Index(8);
    node.meets(&mut world, "a");
    world.run(5 * SECOND);
    node.boot = 9;
    node.hello.durable = Index(7);
    node.hello.committed = Index(7);
    let second = node.meets(&mut world, "a");
    assert!(world.was_closed("a", second));
    let expected = Refusal::OldLog { theirs: Index(7), seen: Index(8) };
    assert_eq!(refusals(&world, "a").last(), Some(&expected));
    // Uncommitted entries may have been replaced by fewer entries.
    node.hello.durable = Index(8);
    let third = node.meets(&mut world, "a");
    assert!(!world.was_closed("a", third));
}

#[test]
fn member_with_stale_directory_is_refused() {
    let mut world = World::of_three();
    let leader = world.elect();
    let (name, node) = {
        let peer = world.status(&leader).peers.remove(0);
        (peer.name.expect("a member"), peer.node.expect("a member"))
    };
    world.crash(&name);
    world.start(&name);
    world.run(2 * SECOND);
    world.crash(&name);
    world.run(5 * SECOND);
    let mut old = Stranger::new(node.0, &name);
    old.hello.standing = wire::Standing::Member;
    old.hello.instance = world.status(&leader).instance.map(|instance| instance.0);
    let link = old.meets(&mut world, &leader);
    assert_eq!(refusals(&world, &leader).last(), Some(&Refusal::OldData { theirs: 1, seen: 2 }));
    let outgoing = world.sent_to(&leader, link).last().map(|envelope| envelope.body.clone());
    assert!(matches!(outgoing, Some(Body::OldCopy { .. })), "it is told why: {outgoing:?}");
    world.run(SECOND);
    assert!(world.was_closed(&leader, link));
}

#[test]
fn invalid_handshakes_are_rejected() {
    let mut world = lone();
    let whole = || Stranger::new(5, "x");
    let no_id = Stranger::new(0, "x");
    let mut member_of_nothing = whole();
    member_of_nothing.hello.standing = wire::Standing::Member;
    let mut removed = whole();
    removed.hello.standing = wire::Standing::Removed;
    let mut same_name = whole();
    same_name.hello.name = "a".into();
    let mut other_cluster = whole();
    other_cluster.hello.cluster = "other".into();
    let mut myself = whole();
    myself.node = world.status("a").node.0;
    for (number, one) in
        [no_id, member_of_nothing, removed, same_name, other_cluster, myself].iter().enumerate()
    {
        let link = one.meets(&mut world, "a");
        assert!(world.was_closed("a", link), "{number}");
        assert_eq!(refusals(&world, "a").len(), number + 1, "{number}");
    }
    let changes = whole();
    let link = changes.meets(&mut world, "a");
    assert!(!world.was_closed("a", link));
    Stranger::new(6, "y").send_hello(&mut world, "a", link);
    assert!(world.was_closed("a", link));
    assert_eq!(world.status("a").refused, 7);
}

#[test]
fn silent_connections_do_not_disrupt_the_cluster() {
    let mut world = World::of_three();
    let links: Vec<_> = (0..50).map(|_| world.stranger("a")).collect();
    let leader = world.elect();
    let call = world.command(&leader, 3);
    assert_eq!(world.wait(&call), Answer::Response(3));
    assert!(links.iter().all(|link| !world.was_closed("a", *link)));
}

/// A node does not adopt a genesis that is inconsistent or is meant for another node.
#[test]
fn genesis_is_validated_before_it_is_adopted() {
    let mut world = World::new();
    world.add("b", Spec::peers(&["a", "b"]));
    world.run(100 * MS);
    let me = world.status("b").node;
    let mut founder = Stranger::new(5, "a");
    founder.hello.standing = wire::Standing::Member;
    founder.hello.instance = Some(9);
    let link = founder.meets(&mut world, "b");
    let good = wire::Genesis {
        cluster: "orders".into(),
        instance: 9,
        position: skiff_replica::Position::new(1, 1),
        membership: skiff_core::Membership::of([NodeId(5), me]),
        machine_version: 0,
        codec: "own".into(),
        content: world::bytes(""),
    };
    let others = [
        wire::Genesis { cluster: "other".into(), ..good.clone() },
        wire::Genesis { instance: 8, ..good.clone() },
        wire::Genesis { position: skiff_replica::Position::new(2, 1), ..good.clone() },
        wire::Genesis { machine_version: 1, ..good.clone() },
        wire::Genesis { codec: "other".into(), ..good.clone() },
        wire::Genesis {
            membership: skiff_core::Membership::of([NodeId(5), NodeId(6)]),
            ..good.clone()
        },
    ];
    for genesis in others {
        world.strange("b", link, founder.wrap(Body::Genesis(Box::new(genesis.clone()))));
        world.run(100 * MS);
        assert_eq!(world.status("b").standing, Standing::Fresh, "{genesis:?}");
    }
    let reasons: Vec<_> = refusals(&world, "b").iter().map(ToString::to_string).collect();
    assert!(reasons.iter().any(|reason| reason.contains("version 1")), "{reasons:?}");
    world.strange("b", link, founder.wrap(Body::Genesis(Box::new(good))));
    world.run(100 * MS);
    assert_eq!(world.status("b").standing, Standing::Member);
    assert_eq!(world.status("b").instance, Some(InstanceId(9)));
}

/// A fresh node that meets a member of an existing cluster does not bootstrap, even if no peer list
/// names that member.
#[test]
fn member_of_an_existing_cluster_blocks_bootstrap_of_fresh_nodes() {
    let mut world = World::new();
    world.add("a", Spec::peers(&["a", "b"]));
    let mut member = Stranger::new(5, "z");
    member.hello.standing = wire::Standing::Member;
    member.hello.instance = Some(9);
    member.meets(&mut world, "a");
    world.add("b", Spec::peers(&["a", "b"]));
    world.run(5 * SECOND);
    assert_eq!(world.status("a").standing, Standing::Fresh);
    let words: Vec<_> = world.status("a").waiting_for.iter().map(ToString::to_string).collect();
    assert!(words.iter().any(|w| w.starts_with("`z` at z:9 belongs to instance")), "{words:?}");
}

/// Peer lists are compared by node ID as well as by name.
#[test]
fn peer_lists_with_equal_names_but_different_ids_do_not_match() {
    let mut world = World::new();
    world.add("a", Spec::peers(&["a", "x"]));
    world.run(10 * MS);
    let me = world.status("a").node;
    let mut peer = Stranger::new(5, "x");
    peer.hello.list_closed = true;
    peer.hello.list = vec![
        Listed { name: "a".into(), node: NodeId(me.0 + 1) },
        Listed { name: "x".into(), node: NodeId(5) },
    ];
    peer.meets(&mut world, "a");
    world.run(SECOND);
    assert_eq!(world.status("a").standing, Standing::Fresh);
    let words: Vec<_> = world.status("a").waiting_for.iter().map(ToString::to_string).collect();
    assert!(words.iter().any(|w| w.contains("`x` at x:9 has a different peer list")), "{words:?}");
}

/// A peer at a listed address that has not responded yet is merely early. A peer at any other
/// address is reported as a mismatch.
#[test]
fn listed_peer_that_connects_first_is_not_reported_as_a_list_mismatch() {
    for (address, stranger) in [("b:1", false), ("z:9", true)] {
        let mut world = World::new();
        world.add("a", Spec::peers(&["a", "b"]));
        let mut peer = Stranger::new(5, "z");
        peer.hello.address = address.into();
        peer.hello.list = vec![Listed { name: "z".into(), node: NodeId(5) }];
        peer.hello.unresolved = vec!["a:1".into()];
        peer.meets(&mut world, "a");
        world.run(SECOND);
        let words: Vec<_> = world.status("a").waiting_for.iter().map(ToString::to_string).collect();
        let reported = words.iter().any(|w| w.contains("has a different peer list, with z:"));
        assert_eq!(reported, stranger, "{words:?}");
        assert!(words.contains(&"no response from b:1".to_owned()), "{words:?}");
    }
}

/// A node is admitted, and then removed before its log has caught up that far. It must not dismiss
/// the removal notices as outdated and wait for a leader for ever.
#[test]
fn node_removed_while_joining_learns_of_its_removal() {
    let mut world = World::of_three();
    let leader = world.elect();
    world.add("d", Spec::peers(&["a"]));
    let begun = |world: &World| world.status("d").core.is_some();
    world.until("it has what the log begins with", begun);
    ["a", "b", "c"].iter().for_each(|other| world.cut(other, "d"));
    let core = world.status("d").core.expect("a member");
    assert!(!core.membership.contains(world.status("d").node), "it knows too much");
    let removal = LocalRequest::Change(MemberChange::Remove { name: "d".into() });
    let call = world.call(&leader, removal, 30 * SECOND);
    assert_eq!(world.wait(&call), Answer::Encoded(Bytes::new()));
    ["a", "b", "c"].iter().for_each(|other| world.heal(other, "d"));
    world.until("it knows", |world| world.status("d").standing == Standing::Removed);
}
