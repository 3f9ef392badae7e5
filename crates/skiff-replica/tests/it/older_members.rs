//! Clusters that a release before 0.1.3 has run: its nodes are refused, and a member that has not
//! returned since the upgrade keeps its recorded feature level.

use skiff_replica::{
    CommandError, Event, HoldChange, LocalRequest, MIN_PEER_LEVEL, MemberChange, Refusal, Waiting,
};

use crate::world::{
    Answer, SECOND, Spec, TIMEOUT, World, followers, old_cluster, refused, upgraded_without_c,
};

fn add(world: &mut World, name: &str, by: i64) -> Answer {
    let call = world.command(name, by);
    world.wait(&call)
}

/// The text with which the node has refused a peer of this feature level.
fn refusal(world: &World, name: &str, level: u32) -> Option<String> {
    world.events(name).iter().find_map(|event| match event {
        Event::PeerRefused { reason: reason @ Refusal::OldRelease { theirs, .. }, .. } => {
            (*theirs == level).then(|| reason.to_string())
        }
        _ => None,
    })
}

#[test]
fn an_upgraded_member_refuses_the_others_and_names_both_routes() {
    for level in 1..MIN_PEER_LEVEL {
        let mut world = old_cluster(level);
        world.upgrade("a");
        world.run(5 * SECOND);
        let text = refusal(&world, "a", level).expect("a refusal");
        assert!(text.contains("upgrade through 0.1.3"), "{text}");
        assert!(text.contains("stop all nodes"), "{text}");
        assert_eq!(world.status("a").leader, None);

        // The old majority keeps serving, and its write survives the rest of the upgrade.
        assert_eq!(add(&mut world, "b", 5), Answer::Response(5));
        world.run(SECOND);
        assert_eq!(world.value("a"), 0);
        world.upgrade("b");
        world.upgrade("c");
        world.elect();
        assert_eq!(add(&mut world, "a", 1), Answer::Response(6));
    }
}

#[test]
fn an_old_node_cannot_join_although_the_level_in_use_allows_it() {
    let mut world = old_cluster(MIN_PEER_LEVEL);
    let leader = world.elect();
    world.add("d", Spec { level: Some(6), ..Spec::peers(&[&leader]) });
    world.run(5 * SECOND);
    assert!(refusal(&world, &leader, 6).is_some());
    let members = world.status(&leader).core.unwrap().membership;
    assert_eq!(members.level, 0);
    assert_eq!(members.nodes.len(), 3);
}

/// A follower of 0.1.3 accepts the old node, and passes its request on to the leader.
#[test]
fn an_old_node_cannot_join_through_a_follower_that_accepts_it() {
    let mut world = World::of_three();
    let leader = world.elect();
    let follower = followers(&world, &leader).remove(0);
    world.crash(&follower);
    world.spec(&follower).accepts_old_releases = true;
    world.start(&follower);
    world.run(SECOND);

    world.add("d", Spec { level: Some(6), ..Spec::peers(&[&follower]) });
    world.run(5 * SECOND);
    assert_eq!(refusal(&world, &follower, 6), None);
    assert_eq!(world.leader().as_ref(), Some(&leader));
    assert_eq!(world.status(&leader).core.unwrap().membership.nodes.len(), 3);
}

/// The refused members prove that a cluster exists, although the peer list does not name them.
#[test]
fn an_empty_node_creates_no_cluster_beside_old_members() {
    let mut world = old_cluster(6);
    world.wipe("c");
    *world.spec("c") = Spec::peers(&["c"]);
    world.start("c");
    world.run(10 * SECOND);
    let status = world.status("c");
    assert_eq!(status.instance, None);
    let names_the_routes = |wait: &Waiting| wait.to_string().contains("upgrade through 0.1.3");
    assert!(status.waiting_for.iter().any(names_the_routes), "{:?}", status.waiting_for);
}

#[test]
fn feed_holds_wait_for_a_member_that_has_not_returned() {
    let hold = || LocalRequest::Hold(Box::new(HoldChange::Release("outbox".into())));
    let mut world = upgraded_without_c(4);
    for name in ["a", "b"] {
        let call = world.call(name, hold(), TIMEOUT);
        let error = refused(&mut world, &call);
        assert!(matches!(error, CommandError::UpgradeRequired { .. }), "{error:?}");
        assert!(error.to_string().contains("member `c`"), "{error}");
    }
    assert_eq!(add(&mut world, "a", 5), Answer::Response(5));

    world.upgrade("c");
    world.elect();
    world.run(SECOND);
    let call = world.call("a", hold(), TIMEOUT);
    assert!(matches!(world.wait(&call), Answer::Encoded(_)));
}

#[test]
fn a_member_that_has_not_returned_can_be_demoted() {
    let mut world = upgraded_without_c(2);
    let demote = MemberChange::Demote { name: "c".into() };
    let call = world.call("a", LocalRequest::Change(demote), TIMEOUT);
    assert!(matches!(world.wait(&call), Answer::Encoded(_)));
    assert_eq!(add(&mut world, "a", 5), Answer::Response(5));
    world.upgrade("c");
    world.until("it has caught up", |world| world.value("c") == 5);
    assert!(!world.status("c").voter);
}
