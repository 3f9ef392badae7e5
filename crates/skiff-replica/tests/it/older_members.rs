//! Leases, demotion and indexed commands in a cluster with members of feature level 2.

use skiff_replica::{Call, ChangeRejection, CommandError, Encoded, HoldChange, Refused};
use skiff_transport::Ask;

use crate::world::{Answer, SECOND, Spec, World, refused};

/// `a` has the current feature level and leases, and `b` and `c` do not. Returns once `leader`
/// leads.
fn led_by(leader: &str) -> World {
    let mut world = World::new();
    for name in ["a", "b", "c"] {
        let mut spec = Spec::peers(&["a", "b", "c"]).forwarding();
        spec.level = (name != "a").then_some(2);
        spec.policy.lease_drift_ppm = (name == "a").then_some(0);
        world.add(name, spec);
    }
    let first = world.elect();
    world.run(SECOND);
    let transfer = world.call(&first, Call::Transfer(Some(leader.into())), SECOND);
    assert!(matches!(world.wait(&transfer), Answer::Encoded(_)));
    world.run(SECOND);
    world
}

fn demote(world: &mut World, name: &str) -> Option<ChangeRejection> {
    let call = world.ask("a", Ask::Demote { name: name.into() });
    match world.wait(&call) {
        Answer::Refused(Refused::Change { why, .. }) => Some(why),
        Answer::Encoded(_) => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_older_leader_is_not_sent_requests_that_it_would_drop() {
    let mut world = led_by("b");
    assert_eq!(demote(&mut world, "a"), Some(ChangeRejection::TooOld));
    let call = world.ask("a", Ask::IndexedCommand(1_i64.encode().unwrap()));
    assert!(matches!(refused(&mut world, &call), CommandError::UpgradeRequired { .. }));
    world.run(SECOND);
    assert_eq!(world.value("b"), 0);
}

#[test]
fn older_members_give_no_lease_and_cannot_be_demoted_but_accept_a_demotion() {
    let mut world = led_by("a");
    assert_eq!(world.health("a").lease, None);
    assert_eq!(demote(&mut world, "b"), Some(ChangeRejection::TooOld));
    assert_eq!(demote(&mut world, "a"), None);
    world.elect_among(|name| name != "a");
    let call = world.command("a", 5);
    assert!(matches!(world.wait(&call), Answer::Response(5)));
    assert!(!world.status("a").voter);
}

#[test]
fn feed_holds_are_refused_while_a_member_is_older() {
    for leader in ["a", "b"] {
        let mut world = led_by(leader);
        let call = world.ask("a", Ask::Hold(HoldChange::Release("outbox".into()).encode()));
        assert!(matches!(refused(&mut world, &call), CommandError::UpgradeRequired { .. }));
    }
}
