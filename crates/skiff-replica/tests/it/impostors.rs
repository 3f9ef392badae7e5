//! Peers and clients that use a member's node ID.

use skiff_core::{Append, Entry, LogTime, Membership, Message, Node, NodeId, Payload, Round};
use skiff_replica::{
    Comparison, Encoded, Event, Index, LocalRequest, Position, Refusal, Standing, Term,
};
use skiff_transport::{self as wire, Body, Digest};

use crate::world::{Answer, MS, SECOND, Spec, TIMEOUT, World, followers, stranger::Stranger};

/// A node named `z` that claims the ID of `member`, with a higher boot counter than any seen.
fn impostor(world: &World, member: &str) -> Stranger {
    let status = world.status(member);
    let mut stranger = Stranger::new(status.node.0, "z");
    stranger.boot = 99;
    stranger.hello.term = Term(99);
    stranger.hello.standing = wire::Standing::Member;
    stranger.hello.instance = status.instance.map(|instance| instance.0);
    stranger
}

fn rejected_for_its_name(world: &World, name: &str) -> bool {
    world.events(name).iter().any(|event| {
        matches!(event, Event::PeerRefused { address, reason: Refusal::Protocol { what } }
            if address == "z:9" && what.contains("different name"))
    })
}

fn stale() -> Body {
    Body::OldCopy { reason: "stale".to_owned() }
}

#[test]
fn a_members_id_under_another_name_is_rejected() {
    for standing in [wire::Standing::Member, wire::Standing::Fresh, wire::Standing::Removed] {
        let mut world = World::of_three();
        let leader = world.elect();
        let down = followers(&world, &leader).remove(0);
        let mut stranger = impostor(&world, &down);
        stranger.hello.standing = standing;
        world.crash(&down);
        world.run(5 * SECOND);
        let link = stranger.meets(&mut world, &leader);
        world.strange(&leader, link, stranger.wrap(stale()));
        world.run(SECOND);
        assert_eq!(world.stopped(&leader), None, "{standing:?}");
        assert!(world.was_closed(&leader, link) && rejected_for_its_name(&world, &leader));

        // The real member is neither removed nor taken for a stale copy.
        world.start(&down);
        let call = world.command(&leader, 1);
        assert_eq!(world.wait(&call), Answer::Response(1));
        world.until("the member is back", |world| world.value(&down) == 1);
        assert_eq!(world.status(&down).standing, Standing::Member);
    }
}

#[test]
fn a_node_that_is_loading_its_snapshot_checks_names() {
    let mut world = World::of_three();
    world.elect();
    let stranger = impostor(&world, "b");
    ["a", "b", "c"].into_iter().for_each(|name| world.crash(name));
    world.start("a");
    assert!(world.status("a").core.is_none(), "the core does not run yet");
    let link = world.stranger("a");
    for body in [Body::Hello(Box::new(stranger.hello.clone())), stale()] {
        world.strange("a", link, stranger.wrap(body));
    }
    world.run(SECOND);
    assert_eq!(world.stopped("a"), None);
    assert!(rejected_for_its_name(&world, "a"));
}

#[test]
fn a_peer_is_rejected_once_the_log_gives_its_id_another_name() {
    let term = Term(2);
    let (mut world, leader, to_leader) = Stranger::leads(Spec::default(), term, 20 * MS);
    let mut early = Stranger::new(7, "z");
    early.hello.standing = wire::Standing::Member;
    early.hello.instance = Some(9);
    let link = early.meets(&mut world, "b");
    assert!(!world.was_closed("b", link));

    let mut members = Membership::of([NodeId(5), world.status("b").node, NodeId(7)]);
    members.nodes.insert(NodeId(7), Node { name: "c".into(), ..Node::default() });
    let payload = Payload::Membership(members.into());
    let entries = vec![Entry { term, index: Index(2), time: LogTime::ZERO, payload }];
    let prev = Position::new(1, 1);
    let append = Append { seq: 2, round: Round(1), prev, entries, commit: Index(1) };
    let message = Message::Append(append);
    world.strange("b", to_leader, leader.wrap(Body::Raft { term, message }));
    world.run(10 * MS);
    world.strange("b", link, early.wrap(stale()));
    world.run(SECOND);
    assert_eq!(world.stopped("b"), None);
    assert!(world.was_closed("b", link) && rejected_for_its_name(&world, "b"));
}

#[test]
fn a_peer_cannot_change_its_name_during_a_connection() {
    let mut world = World::of_three();
    world.elect();
    let mut stranger = Stranger::new(7, "y");
    let link = stranger.meets(&mut world, "a");
    assert!(!world.was_closed("a", link));
    stranger.hello.name = "z".into();
    stranger.send_hello(&mut world, "a", link);
    assert!(world.was_closed("a", link));
}

/// Digests are taken from hellos, and a node stops if the other voters agree on a different one.
#[test]
fn client_handshake_cannot_impersonate_a_member() {
    let mut world = World::of_three();
    let leader = world.elect();
    world.run(2 * SECOND);
    let call = world.call(&leader, LocalRequest::Compare, TIMEOUT);
    let Answer::Encoded(found) = world.wait(&call) else { panic!("no comparison") };
    let next = Comparison::decode(&found).unwrap().index.next();
    for member in followers(&world, &leader) {
        let mut client = impostor(&world, &member);
        client.hello.standing = wire::Standing::Client;
        client.hello.digest = Some(Digest { index: next, value: 1 });
        let link = client.meets(&mut world, &leader);
        assert!(!world.was_closed(&leader, link));
    }
    let call = world.call(&leader, LocalRequest::Compare, TIMEOUT);
    let Answer::Encoded(found) = world.wait(&call) else { panic!("no comparison") };
    let found = Comparison::decode(&found).unwrap();
    assert!(found.index == next && found.is_equal(), "{found:?}");
    world.run(2 * SECOND);
    assert_eq!(world.stopped(&leader), None);
}
