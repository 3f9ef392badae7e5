//! Nodes join, leave and rejoin while their cluster serves requests.

use bytes::Bytes;
use skiff_core::NodeId;
use skiff_replica::{
    ChangeError, ChangeRejection, Event, LocalRequest, MemberChange, ReplicaError, Standing,
    StartError, State,
};

use crate::world::{self, Answer, MS, SECOND, Spec, TIMEOUT, World, followers};

/// Longer than a membership change takes if it waits for no node.
const LONG: u64 = 30 * SECOND;

fn add_voter(address: &str) -> LocalRequest {
    LocalRequest::Change(MemberChange::AddVoter { address: address.to_owned() })
}

fn add_learner(address: &str) -> LocalRequest {
    LocalRequest::Change(MemberChange::AddLearner { address: address.to_owned() })
}

fn remove(name: &str) -> LocalRequest {
    LocalRequest::Change(MemberChange::Remove { name: name.to_owned() })
}

fn replace(name: &str, address: &str) -> LocalRequest {
    LocalRequest::Change(MemberChange::Replace {
        name: name.to_owned(),
        address: address.to_owned(),
    })
}

fn change(world: &mut World, at: &str, call: LocalRequest) {
    let call = world.call(at, call, LONG);
    assert_eq!(world.wait(&call), Answer::Encoded(Bytes::new()));
}

fn change_error(world: &mut World, at: &str, call: LocalRequest) -> ChangeError {
    let call = world.call(at, call, LONG);
    match world.wait(&call) {
        Answer::Refused(refused) => refused.into(),
        other => panic!("{other:?}"),
    }
}

fn why(error: &ChangeError) -> ChangeRejection {
    match error {
        ChangeError::Refused { why, .. } => *why,
        other => panic!("{other:?}"),
    }
}

/// The names of the voters and of the learners, as this node knows them.
fn members(world: &World, name: &str) -> (Vec<String>, Vec<String>) {
    let core = world.status(name).core.expect("a member");
    let all = core.membership;
    let names = |ids: &std::collections::BTreeSet<NodeId>| {
        let mut names: Vec<String> = ids.iter().map(|id| all.nodes[id].name.clone()).collect();
        names.sort();
        names
    };
    (names(&all.voters), names(&all.learners))
}

fn voters(world: &World, name: &str) -> Vec<String> {
    members(world, name).0
}

fn done(world: &mut World, by: i64) {
    let leader = world.elect();
    let call = world.command(&leader, by);
    assert!(matches!(world.wait(&call), Answer::Response(_)));
}

fn until_voters(world: &mut World, names: &[&str]) {
    let wanted: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    world.until("the members to be these", |world| {
        wanted.iter().all(|name| {
            let Some(core) = world.status(name).core else { return false };
            !core.membership.is_joint() && voters(world, name) == wanted
        })
    });
}

/// Bootstraps a single-node cluster.
fn alone() -> World {
    let mut world = World::new();
    world.add("a", Spec { bootstrap: true, ..Spec::default() });
    world.elect();
    world
}

#[test]
fn a_fresh_node_is_admitted_at_its_own_request() {
    let mut world = alone();
    done(&mut world, 5);
    world.add("b", Spec::peers(&["a"]));
    until_voters(&mut world, &["a", "b"]);
    world.add("c", Spec::peers(&["b"]));
    until_voters(&mut world, &["a", "b", "c"]);
    done(&mut world, 2);
    world.until("all to have it", |world| ["b", "c"].iter().all(|n| world.history(n) == [5, 2]));
    let reported = |name: &str, of: &str| {
        let joined = world.events(name).iter().any(
            |event| matches!(event, Event::MemberJoined { name, voter: false, .. } if name == of),
        );
        let promoted = world
            .events(name)
            .iter()
            .any(|event| matches!(event, Event::MemberPromoted { name, .. } if name == of));
        joined && promoted
    };
    assert!(reported("a", "c") && reported("c", "c") && reported("b", "c"));
}

#[test]
fn learner_is_not_promoted_automatically() {
    let mut world = alone();
    world.add("b", Spec { learner: true, ..Spec::peers(&["a"]) });
    done(&mut world, 5);
    world.run(5 * SECOND);
    assert_eq!(members(&world, "a"), (vec!["a".into()], vec!["b".into()]));
    assert_eq!(world.history("b"), [5]);
    let error = change_error(&mut world, "a", add_voter("x:1"));
    assert_eq!(why(&error), ChangeRejection::NobodyThere);
}

#[test]
fn a_node_that_waits_is_invited_by_its_address() {
    let mut world = alone();
    world.add("b", Spec::default());
    world.add("c", Spec::default());
    world.run(5 * SECOND);
    assert_eq!(world.status("b").standing, Standing::Fresh, "nobody is admitted unasked");
    change(&mut world, "a", add_voter("b:1"));
    until_voters(&mut world, &["a", "b"]);
    let follower = followers(&world, &world.leader().unwrap());
    let follower = follower.iter().find(|name| *name != "c").unwrap().clone();
    change(&mut world, &follower, add_learner("c:1"));
    assert_eq!(members(&world, &world.leader().unwrap()).1, ["c"]);
    // Adding the learner again is harmless, and it can be promoted to voter.
    change(&mut world, &follower, add_learner("c:1"));
    change(&mut world, "a", add_voter("c:1"));
    until_voters(&mut world, &["a", "b", "c"]);
}

#[test]
fn removed_node_learns_of_its_removal_and_does_not_rejoin_automatically() {
    let mut world = World::of_three();
    let leader = world.elect();
    let [gone, stays] = <[String; 2]>::try_from(followers(&world, &leader)).unwrap();
    let term = world.status(&leader).term;
    change(&mut world, &stays, remove(&gone));
    world.until("it knows", |world| world.status(&gone).standing == Standing::Removed);
    assert_eq!(world.status(&gone).state, State::Idle);
    world.run(20 * SECOND);
    assert_eq!(world.status(&leader).term, term, "it disturbs nobody");
    world.crash(&gone);
    world.start(&gone);
    let stopped = world.stopped(&gone).cloned();
    let removed = |error: &ReplicaError| matches!(error, ReplicaError::Start(StartError::Removed { name }) if *name == gone);
    assert!(matches!(&stopped, Some(Err(error)) if removed(error)), "{stopped:?}");
    world.spec(&gone).rejoin = true;
    world.start(&gone);
    world.until("it is a voter again", |world| {
        world.is_running(&gone) && world.status(&gone).standing == Standing::Member
    });
    until_voters(&mut world, &["a", "b", "c"]);
}

/// A leader that leaves the cluster makes sure that another node takes over.
#[test]
fn a_leader_leaves() {
    let mut world = World::of_three();
    let leader = world.elect();
    done(&mut world, 1);
    change(&mut world, &leader, LocalRequest::Leave);
    world.until("it knows", |world| world.status(&leader).standing == Standing::Removed);
    world.until("another leads", |world| world.leader().is_some_and(|one| one != leader));
    let next = world.leader().unwrap();
    let call = world.command(&next, 2);
    assert!(matches!(world.wait(&call), Answer::Response(3)));
    assert_eq!(voters(&world, &next).len(), 2);
}

#[test]
fn a_follower_leaves() {
    let mut world = World::of_three();
    let leader = world.elect();
    let follower = followers(&world, &leader)[0].clone();
    change(&mut world, &follower, LocalRequest::Leave);
    world.until("it knows", |world| world.status(&follower).standing == Standing::Removed);
    done_at(&mut world, &leader);
}

fn done_at(world: &mut World, name: &str) {
    let call = world.command(name, 1);
    assert!(matches!(world.wait(&call), Answer::Response(_)));
}

#[test]
fn new_node_replaces_a_dead_member() {
    let mut world = World::of_three();
    let leader = world.elect();
    let [dead, lives] = <[String; 2]>::try_from(followers(&world, &leader)).unwrap();
    world.crash(&dead);
    world.add("d", Spec::default());
    change(&mut world, &lives, replace(&dead, "d:1"));
    let mut names = vec![leader.as_str(), lives.as_str(), "d"];
    names.sort_unstable();
    until_voters(&mut world, &names);
    // The response may have been lost, so repeating the request is harmless.
    change(&mut world, &leader, replace(&dead, "d:1"));
    let error = change_error(&mut world, &leader, replace("x", "nobody:1"));
    assert_eq!(why(&error), ChangeRejection::UnknownMember);
    // The replaced node restarts and learns that it is no longer a member.
    world.start(&dead);
    world.until("it knows", |world| world.status(&dead).standing == Standing::Removed);
}

#[test]
fn invalid_membership_changes_are_rejected_with_a_reason() {
    let mut world = World::of_three();
    let leader = world.elect();
    let error = change_error(&mut world, &leader, remove("x"));
    assert_eq!(why(&error), ChangeRejection::UnknownMember);
    assert!(error.to_string().contains("`a`, `b`, `c`"), "{error}");
    let follower = followers(&world, &leader)[0].clone();
    let error = change_error(&mut world, &follower, remove("x"));
    assert_eq!(why(&error), ChangeRejection::UnknownMember, "the reason comes along");
    let error = change_error(&mut world, &follower, add_voter("nobody:1"));
    assert_eq!(why(&error), ChangeRejection::NobodyThere, "it is told before the time is up");
    let other = followers(&world, &leader)[1].clone();
    let error = change_error(&mut world, &leader, replace(&follower, &format!("{other}:1")));
    assert_eq!(why(&error), ChangeRejection::AlreadyVoter);
    for name in followers(&world, &leader) {
        world.crash(&name);
    }
    let call = world.call(&leader, remove(&other), TIMEOUT);
    let refused = world.wait(&call);
    assert!(matches!(refused, Answer::Refused(_)), "{refused:?}");

    let mut world = alone();
    let error = change_error(&mut world, "a", LocalRequest::Leave);
    assert_eq!(why(&error), ChangeRejection::LastVoter);
}

/// An accepted connection has no dialled address, which must not make its peer match an empty one.
#[test]
fn an_empty_address_is_refused_at_once_and_admits_no_node() {
    let mut world = alone();
    let waiting = world::stranger::Stranger::new(5, "x");
    waiting.meets(&mut world, "a");
    for request in [add_voter(""), add_learner(""), replace("a", "")] {
        let call = world.call("a", request, LONG);
        world.run(10 * MS);
        assert_eq!(members(&world, "a"), (vec!["a".into()], vec![]));
        let Some(Answer::Refused(refused)) = world.answer(&call) else {
            panic!("the request was not refused at once")
        };
        assert_eq!(why(&refused.into()), ChangeRejection::NobodyThere);
    }
}

/// Adding a node that has a live member's name fails at once, not at the request's deadline.
#[test]
fn a_name_that_a_live_member_has_is_refused_at_once() {
    let mut world = World::of_three();
    let leader = world.elect();
    let [asked, other] = <[String; 2]>::try_from(followers(&world, &leader)).unwrap();
    world.add("x", Spec { name: Some(other.clone()), ..Spec::default() });
    let begun = world.now;
    let error = change_error(&mut world, &asked, add_voter("x:1"));
    assert_eq!(why(&error), ChangeRejection::NameTaken, "{error}");
    assert!(error.to_string().contains(&format!("`{other}`")), "{error}");
    assert!(world.now < begun.after(SECOND), "{:?}", world.now);
}

#[test]
fn while_the_members_change_another_change_is_refused() {
    let (mut world, leader) = of_five();
    let asked = followers(&world, &leader);
    let first = world.call(&leader, remove(&asked[0]), LONG);
    let error = change_error(&mut world, &asked[1], remove(&asked[2]));
    assert_eq!(why(&error), ChangeRejection::InProgress, "{error}");
    assert_eq!(error.code(), "ECHANGEINPROGRESS");
    assert_eq!(world.wait(&first), Answer::Encoded(Bytes::new()));
    change(&mut world, &asked[1], remove(&asked[2]));
}

/// Two of three voters are removed one at a time, and then the cluster grows back.
#[test]
fn cluster_shrinks_from_three_voters_to_one_and_grows_again() {
    let mut world = World::of_three();
    let leader = world.elect();
    done(&mut world, 1);
    let others = followers(&world, &leader);
    for name in &others {
        change(&mut world, &leader, remove(name));
    }
    assert_eq!(voters(&world, &leader), std::slice::from_ref(&leader));
    done_at(&mut world, &leader);
    for name in &others {
        world.until("it knows", |world| world.status(name).standing == Standing::Removed);
        world.crash(name);
        world.spec(name).rejoin = true;
        world.start(name);
    }
    until_voters(&mut world, &["a", "b", "c"]);
    world.until("all to have all", |world| others.iter().all(|name| world.history(name) == [1, 1]));
}

#[test]
fn member_restarted_at_a_new_address_reconnects() {
    for away in [0, MS, SECOND, 5 * SECOND] {
        let mut world = World::of_three();
        let leader = world.elect();
        let moved = followers(&world, &leader)[0].clone();
        world.crash(&moved);
        world.run(away);
        world.alias("elsewhere:1", &moved);
        world.spec(&moved).address = Some("elsewhere:1".to_owned());
        world.start(&moved);
        let back = world.now;
        world.until("the others know", |world| {
            let core = world.status(&leader).core.expect("a member");
            let known = core.membership.nodes.values().find(|node| node.name == moved);
            known.is_some_and(|node| node.address == "elsewhere:1")
        });
        let is_reported = |event: &Event| matches!(event, Event::MemberMoved { name, address, .. } if *name == moved && address == "elsewhere:1");
        world.until("it is told", |world| world.events(&leader).iter().any(is_reported));
        done_at(&mut world, &leader);
        world.until("it has all", |world| world.history(&moved) == [1]);
        assert!(world.now < back.after(2 * SECOND), "away for {away}: {:?}", world.now);
        let refused = |event: &&Event| matches!(event, Event::PeerRefused { .. });
        for name in ["a", "b", "c"] {
            assert_eq!(world.events(name).iter().find(refused), None, "away for {away}");
        }
    }
}

/// A new node stays a learner while a voter is unreachable, and the leader names that voter.
#[test]
fn unreachable_voter_delays_promotion_of_a_new_node() {
    let mut world = World::of_three();
    let leader = world.elect();
    let silent = followers(&world, &leader)[0].clone();
    world.crash(&silent);
    world.add("d", Spec::peers(&["a", "b", "c"]));
    world.until("it is a learner", |world| members(world, &leader).1 == ["d"]);
    world.run(10 * SECOND);
    assert_eq!(members(&world, &leader).1, ["d"]);
    let words: Vec<_> = world.status(&leader).waiting_for.iter().map(ToString::to_string).collect();
    let mentions = |text: &str| words.iter().any(|word| word.contains(text));
    assert!(mentions("`d` stays a learner"), "{words:?}");
    assert!(mentions(&format!("skiff member remove {silent}")), "{words:?}");
    assert!(mentions(&format!("skiff member replace {silent}")), "{words:?}");
    change(&mut world, &leader, remove(&silent));
    world.until("it is a voter", |world| voters(world, &leader).contains(&"d".to_owned()));
}

/// A node with an empty directory and a voter's name replaces that voter once the voter has
/// responded to no member for twenty election timeouts and ten seconds, and not before.
#[test]
fn wiped_node_replaces_its_former_id() {
    let mut world = World::of_three();
    let leader = world.elect();
    done(&mut world, 5);
    let wiped = followers(&world, &leader)[0].clone();
    world.run(20 * SECOND);
    world.wipe(&wiped);
    world.start(&wiped);
    world.run(14 * SECOND);
    assert_eq!(world.status(&wiped).standing, Standing::Fresh);
    let words: Vec<_> = world.status(&wiped).waiting_for.iter().map(ToString::to_string).collect();
    assert!(words.iter().any(|word| word.contains("the node replaces that member")), "{words:?}");
    let node = world.status(&wiped).node;
    world.until("it is a voter", |world| {
        let core = world.status(&leader).core.expect("a member");
        core.membership.voters.contains(&node) && !core.membership.is_joint()
    });
    assert_eq!(voters(&world, &leader), ["a", "b", "c"]);
    done_at(&mut world, &leader);
    world.until("it has all", |world| world.history(&wiped) == [5, 1]);
    let reported = |event: &&Event| {
        let joined = matches!(event, Event::MemberJoined { .. } | Event::MemberPromoted { .. });
        joined || matches!(event, Event::MemberLeft { .. })
    };
    let reported: Vec<_> = world.events(&leader).iter().filter(reported).collect();
    let [Event::MemberJoined { .. }, Event::MemberPromoted { .. }, Event::MemberLeft { .. }] =
        reported[..]
    else {
        panic!("both places change in one step: {reported:?}");
    };
}

/// The leader crashes between the two phases of a change, and the request is not repeated.
#[test]
fn next_leader_completes_a_membership_change() {
    for after in [1, 2, 3, 5, 8, 13, 21, 34] {
        let mut world = World::new();
        let names = ["a", "b", "c", "d"];
        for name in names {
            world.add(name, Spec::peers(&names));
        }
        let leader = world.elect();
        let gone = followers(&world, &leader)[0].clone();
        world.call(&leader, remove(&gone), LONG);
        world.run(after * 500_000);
        world.crash(&leader);
        world.run(5 * SECOND);
        let next = world.elect_among(|name| *name != gone);
        // Whether or not the change began before the crash, it is not half done now.
        let left = voters(&world, &next);
        assert!(left.len() == 3 || left.len() == 4, "{after}: {left:?}");
        let core = world.status(&next).core.expect("a member");
        assert!(!core.membership.is_joint(), "{after}: nothing hangs");
    }
}

/// The leader begins a change and fails, and there is no leader until the request times out.
#[test]
fn interrupted_membership_change_times_out_as_begun() {
    let mut world = World::of_three();
    let leader = world.elect();
    let [asked, gone] = <[String; 2]>::try_from(followers(&world, &leader)).unwrap();
    let call = world.call(&asked, remove(&gone), 5 * SECOND);
    world.until("it began", |world| {
        let core = world.status(&leader).core.expect("a member");
        core.membership.is_joint()
    });
    world.crash(&leader);
    world.crash(&gone);
    let Answer::Refused(refused) = world.wait(&call) else { panic!("nobody could do it") };
    assert_eq!(ChangeError::from(refused), ChangeError::Timeout { begun: true });
}

/// Starts five members, and two nodes that wait to be added.
fn of_five() -> (World, String) {
    let mut world = World::new();
    let names = ["a", "b", "c", "d", "e"];
    for name in names {
        world.add(name, Spec::peers(&names));
    }
    world.add("x", Spec::default());
    let leader = world.elect_among(|_| true);
    (world, leader)
}

/// A change requested through a follower succeeds even if the leader's response is lost. The
/// follower retries, and a change that has already been made is not an error.
#[test]
fn membership_change_succeeds_despite_a_lost_response() {
    let mut lost = 0;
    for after in 0..24 {
        for kind in 0..5 {
            let (mut world, leader) = of_five();
            let others: Vec<_> = followers(&world, &leader);
            let others: Vec<_> = others.into_iter().filter(|name| name != "x").collect();
            let asked = &others[0];
            let gone = &others[1];
            let wanted = match kind {
                0 => remove(gone),
                1 => add_learner("x:1"),
                2 => add_voter("x:1"),
                3 => replace(gone, "x:1"),
                _ => LocalRequest::Leave,
            };
            let call = world.call(asked, wanted, LONG);
            world.run(after * 500_000);
            lost += u64::from(world.answer(&call).is_none());
            // The connection breaks, or the leader is down for a while.
            if after % 2 == 0 {
                world.cut(asked, &leader);
                world.run(SECOND / 10);
                world.heal(asked, &leader);
            } else {
                world.crash(&leader);
                world.run(SECOND);
                world.start(&leader);
            }
            let answer = world.wait(&call);
            assert_eq!(answer, Answer::Encoded(Bytes::new()), "{kind}, after {after}");
        }
    }
    assert!(lost > 60, "{lost}");
}

/// Removing an unknown member still fails, because no earlier attempt can have removed it.
#[test]
fn removing_an_unknown_member_fails_across_a_leader_change() {
    let (mut world, leader) = of_five();
    let asked = followers(&world, &leader)[0].clone();
    world.crash(&leader);
    let error = change_error(&mut world, &asked, remove("nobody"));
    assert_eq!(why(&error), ChangeRejection::UnknownMember);
}

/// A node that is wiped again before its promotion still rejoins, and becomes a voter.
#[test]
fn node_wiped_twice_rejoins_as_a_voter() {
    let mut world = World::of_three();
    let leader = world.elect();
    done(&mut world, 5);
    let wiped = followers(&world, &leader)[0].clone();
    for _ in 0..2 {
        world.wipe(&wiped);
        world.start(&wiped);
        let node = world.status(&wiped).node;
        world.until("it is a learner", |world| {
            world.status(&leader).core.is_some_and(|core| core.membership.learners.contains(&node))
        });
    }
    until_voters(&mut world, &["a", "b", "c"]);
    world.until("it has all", |world| world.history(&wiped) == [5]);
}

/// Returns a cluster in which every node has compacted the start of its log.
fn compacted(genesis_bytes: Option<usize>) -> World {
    let mut world = World::new();
    for name in ["a", "b", "c"] {
        let snapshots = Some(5);
        let spec = Spec { snapshots, genesis_bytes, ..Spec::peers(&["a", "b", "c"]) };
        world.add(name, spec);
    }
    (0..20).for_each(|_| done(&mut world, 1));
    world.until("all logs to be compacted", |world| {
        let base = |name: &&str| world.status(name).core.map(|core| core.base.index.0);
        ["a", "b", "c"].iter().all(|name| base(name).is_some_and(|base| base > 10))
    });
    world
}

#[test]
fn a_newcomer_to_a_compacted_log_gets_the_newest_snapshot() {
    // Run once with the genesis at hand, and once without.
    for genesis_bytes in [None, Some(0)] {
        let mut world = compacted(genesis_bytes);
        world.add("d", Spec { genesis_bytes, ..Spec::peers(&["a", "b", "c"]) });
        until_voters(&mut world, &["a", "b", "c", "d"]);
        done(&mut world, 2);
        let all: Vec<i64> = [vec![1; 20], vec![2]].concat();
        world.until("it has all", |world| world.history("d") == all);
        let learner = Spec { learner: true, genesis_bytes, ..Spec::peers(&["d"]) };
        world.add("e", learner);
        world.until("it has all", |world| {
            world.is_running("e")
                && world.status("e").standing == Standing::Member
                && world.history("e") == all
        });
        // The received snapshot survives a restart.
        for name in ["d", "e"] {
            world.crash(name);
            world.start(name);
        }
        done(&mut world, 3);
        world.until("they go on", |world| {
            ["d", "e"].iter().all(|name| world.history(name).last() == Some(&3))
        });
        let formed = |event: &Event| matches!(event, Event::Formed { .. });
        assert!(!["d", "e"].iter().any(|name| world.events(name).iter().any(formed)));
    }
}

#[test]
fn wiped_node_rejoins_from_a_snapshot() {
    for genesis_bytes in [None, Some(0)] {
        let mut world = compacted(genesis_bytes);
        let leader = world.elect();
        let wiped = followers(&world, &leader)[0].clone();
        world.wipe(&wiped);
        world.start(&wiped);
        world.until("it is a voter", |world| {
            voters(world, &leader).len() == 3 && {
                let node = world.status(&wiped).node;
                world
                    .status(&leader)
                    .core
                    .is_some_and(|core| core.membership.voters.contains(&node))
            }
        });
        done_at(&mut world, &leader);
        world.until("it has all", |world| world.history(&wiped) == [1; 21]);
    }
}

/// A fresh node's snapshot must be complete and durable before the node counts itself a member.
/// After a crash at any step, the node is either still fresh or a fully initialised member.
#[test]
fn a_newcomer_that_is_killed_early_is_admitted_when_it_comes_back() {
    let mut reached = 0;
    for jobs in 0..60 {
        for done in [false, true] {
            let mut world = compacted(Some(0));
            let spec = Spec { genesis_bytes: Some(0), ..Spec::peers(&["a", "b", "c"]) };
            let crash = Some(world::node::Crash { jobs, done });
            world.add("d", Spec { crash, ..spec });
            for _ in 0..50 {
                world.run(SECOND / 10);
                if !world.is_running("d") {
                    reached += 1;
                    world.spec("d").crash = None;
                    world.start("d");
                    break;
                }
            }
            until_voters(&mut world, &["a", "b", "c", "d"]);
            world.until("it has all", |world| world.history("d") == [1; 20]);
        }
    }
    assert!(reached > 60, "{reached}");
}

#[test]
fn a_learner_that_lacks_its_initial_state_can_be_given_a_promotion() {
    let mut world = World::new();
    world.add("a", Spec { bootstrap: true, ..Spec::default() });
    world.elect();
    let mut learner = world::stranger::Stranger::new(5, "x");
    learner.hello.joins = skiff_transport::Joins::AsLearner;
    learner.meets(&mut world, "a");
    world.run(SECOND / 10);
    let promotion = MemberChange::AddVoter { address: "x:9".into() };
    let call = world.call("a", LocalRequest::Change(promotion), LONG);
    world.run(SECOND / 10);
    assert_eq!(world.answer(&call), None, "the request waits for the learner");
    let members = world.status("a").core.unwrap().membership;
    assert_eq!((members.wishes.len(), members.voters.len()), (1, 1));
}
