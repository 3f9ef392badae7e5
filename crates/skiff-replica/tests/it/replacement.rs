//! A member and its replacement that share one name.

use std::sync::Arc;

use bytes::Bytes;
use skiff_core::{Membership, NodeId};
use skiff_replica::{LocalRequest, MemberChange, State};
use skiff_transport::{Body, Joins, Standing};

use crate::world::{Answer, CallId, MS, SECOND, Spec, World, followers, stranger::Stranger};

/// While a member is stalled, a node without data takes its name. When the member resumes, its
/// peers must accept it although that node is still there.
#[test]
fn partitioned_member_keeps_its_name_against_a_namesake() {
    let mut world = World::of_three();
    let leader = world.elect();
    let member = followers(&world, &leader).remove(0);
    let others = followers(&world, &member);
    others.iter().for_each(|other| world.cut(other, &member));
    world.run(2 * SECOND);
    let mut namesake = Stranger::new(99, &member);
    namesake.hello.nonce = 5;
    let links: Vec<_> =
        others.iter().map(|other| (other, namesake.meets(&mut world, other))).collect();
    others.iter().for_each(|other| world.heal(other, &member));
    for _ in 0..30 {
        for (other, link) in &links {
            if !world.was_closed(other, *link) {
                namesake.send_hello(&mut world, other, *link);
            }
        }
        world.run(100 * MS);
    }
    for other in &others {
        let status = world.status(other);
        let known = status.peers.iter().find(|peer| peer.name.as_deref() == Some(&*member));
        assert!(known.is_some_and(|peer| peer.connected), "{other} does not let it in");
    }
    let call = world.command(&leader, 1);
    assert_eq!(world.wait(&call), Answer::Response(1));
    world.run(SECOND);
    assert_eq!(world.value(&member), 1);
}

/// Partitions a member until a namesake is admitted to replace it. The namesake responds but never
/// catches up. Returns the leader, the member, and a function that lets time pass while the
/// namesake keeps responding.
fn with_an_heir(world: &mut World) -> (String, String, impl Fn(&mut World, u64) + use<>) {
    let leader = world.elect();
    let member = followers(world, &leader).remove(0);
    let others = followers(world, &member);
    others.iter().for_each(|other| world.cut(other, &member));
    let mut heir = Stranger::new(99, &member);
    heir.hello.nonce = 5;
    heir.hello.joins = Joins::AsVoter;
    let links: Vec<_> =
        others.into_iter().map(|other| (heir.meets(world, &other), other)).collect();
    let answers = move |world: &mut World, seconds: u64| {
        for _ in 0..10 * seconds {
            for (link, other) in &links {
                if !world.was_closed(other, *link) {
                    heir.send_hello(world, other, *link);
                }
            }
            world.run(90 * MS);
        }
    };
    answers(world, 25);
    assert!(members(world, &leader).learners.contains(&NodeId(99)));
    (leader, member, answers)
}

fn members(world: &World, name: &str) -> Arc<Membership> {
    world.status(name).core.expect("a member").membership
}

/// The peers accept the returning voter even while its namesake still responds.
#[test]
fn returning_voter_is_not_replaced() {
    let mut world = World::of_three();
    let (leader, member, answers) = with_an_heir(&mut world);
    let node = world.status(&member).node;
    let others = followers(&world, &member);
    others.iter().for_each(|other| world.heal(other, &member));
    answers(&mut world, 3);
    for other in &others {
        let status = world.status(other);
        let known = status.peers.iter().find(|peer| peer.node == Some(node));
        assert!(known.is_some_and(|peer| peer.connected), "{other} does not let it in");
    }
    let members = members(&world, &leader);
    assert!(members.is_voter(node) && !members.contains(NodeId(99)), "{members:?}");
}

/// Removal by name must remove the member itself, not only its namesake.
#[test]
fn removing_a_member_also_removes_its_pending_replacement() {
    let mut world = World::of_three();
    let (leader, member, _) = with_an_heir(&mut world);
    let removal = LocalRequest::Change(MemberChange::Remove { name: member.clone() });
    let call = world.call(&leader, removal, 30 * SECOND);
    assert_eq!(world.wait(&call), Answer::Encoded(Bytes::new()));
    let left = members(&world, &leader);
    assert!(left.nodes.values().all(|node| node.name != member), "{left:?}");
}

/// Crashes a follower and requests its replacement by a node of the same name. Returns that
/// follower, the other follower and the request.
fn replaced(world: &mut World, leader: &str) -> (String, String, CallId) {
    let [old, other] = <[String; 2]>::try_from(followers(world, leader)).expect("two followers");
    world.crash(&old);
    world.add("x", Spec { name: Some(old.clone()), ..Spec::default() });
    let change = MemberChange::Replace { name: old.clone(), address: "x:1".to_owned() };
    let call = world.call(leader, LocalRequest::Change(change), 30 * SECOND);
    (old, other, call)
}

/// A voter that returns after a namesake has replaced it must be told so. If it were rejected
/// silently, it would wait for ever.
#[test]
fn node_replaced_under_its_own_name_learns_of_its_removal() {
    let mut world = World::of_three();
    let leader = world.elect();
    let (old, _, call) = replaced(&mut world, &leader);
    assert_eq!(world.wait(&call), Answer::Encoded(Bytes::new()));
    world.start(&old);
    let is_out = |world: &World| world.status(&old).standing == skiff_replica::Standing::Removed;
    world.until("it knows", is_out);
}

/// While a node replaces a voter of its name, the quorum may need both, so both must be accepted.
#[test]
fn replaced_voter_and_its_namesake_both_count_in_joint_consensus() {
    let mut world = World::of_three();
    let leader = world.elect();
    let (old, other, _) = replaced(&mut world, &leader);
    let is_joint =
        |world: &World| world.status(&leader).core.is_some_and(|core| core.membership.is_joint());
    world.until("both count", is_joint);
    world.crash(&other);
    world.start(&old);
    world.until("only one counts", |world| !is_joint(world));
}

/// A deposed leader does not know a learner that its successor admitted. Only a node that knows all
/// committed entries may tell a node that it was removed.
#[test]
fn stale_leader_does_not_report_an_unknown_member_as_removed() {
    let mut world = World::of_three();
    let leader = world.elect();
    let call = world.command(&leader, 1);
    world.wait(&call);
    let mut learner = Stranger::new(77, "x");
    learner.hello.standing = Standing::Member;
    learner.hello.instance = world.status(&leader).instance.map(|instance| instance.0);
    let is_reported = |world: &World, link| {
        let outgoing = world.sent_to(&leader, link);
        outgoing.iter().any(|one| matches!(one.body, Body::NotYet { removed: true, .. }))
    };
    for other in followers(&world, &leader) {
        world.cut(&leader, &other);
    }
    let link = learner.meets(&mut world, &leader);
    assert_eq!(world.status(&leader).state, State::Leader);
    world.run(SECOND);
    assert!(!is_reported(&world, link));
    for other in world.names() {
        world.heal(&leader, &other);
    }
    world.elect();
    world.run(SECOND);
    learner.send_hello(&mut world, &leader, link);
    world.run(SECOND);
    assert!(is_reported(&world, link));
}

fn replace(world: &mut World, through: &str, name: &str, address: &str) -> CallId {
    let change = MemberChange::Replace { name: name.to_owned(), address: address.to_owned() };
    world.call(through, LocalRequest::Change(change), 5 * SECOND)
}

#[test]
fn replacement_under_the_same_name_can_be_repeated_at_every_step() {
    let steps: [fn(&Membership) -> bool; 3] =
        [|it| !it.wishes.is_empty(), Membership::is_joint, |it| it.nodes.len() == 3];
    for last in 0..steps.len() {
        let mut world = World::of_three();
        let leader = world.elect();
        let (old, other, first) = replaced(&mut world, &leader);
        for has_reached in &steps[..=last] {
            world.until("the next step", |world| has_reached(&members(world, &leader)));
        }
        let retry = replace(&mut world, &other, &old, "x:1");
        assert_eq!(world.wait(&retry), Answer::Encoded(Bytes::new()), "step {last}");
        assert!(members(&world, &leader).voters.contains(&world.status("x").node));
        assert_eq!(world.wait(&first), Answer::Encoded(Bytes::new()));

        world.run(SECOND);
        let transfer = world.call(&leader, LocalRequest::Transfer(Some(old.clone())), 5 * SECOND);
        assert_eq!(world.wait(&transfer), Answer::Encoded(Bytes::new()));
        let retry = replace(&mut world, "x", &old, "x:1");
        assert_eq!(world.wait(&retry), Answer::Encoded(Bytes::new()), "the new member leads");
    }
}

/// After a power cut, a member's connections stay open for a while.
#[test]
fn a_dead_member_does_not_pass_for_its_own_replacement() {
    let mut world = World::of_three();
    let leader = world.elect();
    let dead = followers(&world, &leader).remove(0);
    // Only the dead member's end of each connection is closed.
    world.node_mut(&dead).crash();
    world.run(20 * MS);
    assert!(world.status(&leader).peers.iter().all(|peer| peer.connected));
    let call = replace(&mut world, &leader, &dead, &format!("{dead}:1"));
    assert!(matches!(world.wait(&call), Answer::Refused(_)));
}
