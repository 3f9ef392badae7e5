//! Nodes whose data is corrupt beyond repair, or whose data directory is stale.

use std::collections::BTreeSet;

use skiff_replica::{Event, LocalRequest, MemberChange, ReplicaError, Standing, StartError};
use skiff_transport::{self as wire, Body};

use crate::world::{
    Answer, SECOND, Spec, World, followers, instances, node::Crash, stranger::Stranger,
};

/// Longer than a node must be absent before it may replace its former ID.
const GONE: u64 = 30 * SECOND;

fn done(world: &mut World, by: i64) {
    let leader = world.elect_among(|_| true);
    let call = world.command(&leader, by);
    assert!(matches!(world.wait(&call), Answer::Response(_)));
}

fn of(names: &[&str]) -> World {
    let mut world = World::new();
    for name in names {
        world.add(name, Spec::peers(names));
    }
    world.elect();
    world
}

/// Returns whether each named node sees exactly these nodes, under their current IDs, as voters.
fn are_voters(world: &World, names: &[&str]) -> bool {
    names.iter().all(|name| {
        let Some(core) = world.is_running(name).then(|| world.status(name).core).flatten() else {
            return false;
        };
        let ids: BTreeSet<_> = names.iter().map(|name| world.status(name).node).collect();
        core.membership.voters == ids && !core.membership.is_joint()
    })
}

fn words(world: &World, name: &str) -> String {
    let words: Vec<_> = world.status(name).waiting_for.iter().map(ToString::to_string).collect();
    words.join("; ")
}

/// The node's data stays untouched until the other members agree to do without it. Then the node
/// replaces its former ID.
#[test]
fn node_with_lost_data_rejoins_under_a_new_id() {
    for snapshots in [None, Some(5)] {
        let mut world = World::new();
        let names = ["a", "b", "c"];
        for name in names {
            let genesis_bytes = snapshots.map(|_| 0);
            world.add(name, Spec { snapshots, genesis_bytes, ..Spec::peers(&names) });
        }
        let leader = world.elect();
        (0..20).for_each(|_| done(&mut world, 1));
        let lost = followers(&world, &leader)[0].clone();
        let before = world.status(&lost).node;
        world.run(20 * SECOND);
        world.lose(&lost);
        world.start(&lost);
        world.run(14 * SECOND);
        assert!(world.is_lost(&lost), "nothing was set aside yet");
        assert_eq!(world.status(&lost).standing, Standing::Lost);
        let logged = words(&world, &lost);
        assert!(
            logged.contains("the log is gone") && logged.contains("the node replaces that member"),
            "{logged}"
        );
        world.until("it is a voter again", |world| are_voters(world, &names));
        assert_ne!(world.status(&lost).node, before);
        assert!(world.events(&lost).iter().any(|event| matches!(event, Event::BeganAnew { .. })));
        done(&mut world, 2);
        let all: Vec<i64> = [vec![1; 20], vec![2]].concat();
        world.until("it has all", |world| world.history(&lost) == all);
    }
}

/// If two of three nodes have lost data, no majority can agree, and each node reports the remedy.
/// One of them may hold the only copy of an entry, which survives if its directory is restored.
#[test]
fn lost_data_is_not_quarantined_without_a_majority() {
    let names = ["a", "b", "c"];
    let mut world = of(&names);
    let leader = world.elect();
    let [whole, lost] = <[String; 2]>::try_from(followers(&world, &leader)).unwrap();
    world.cut(&whole, &leader);
    world.cut(&whole, &lost);
    done(&mut world, 7);
    for name in [&leader, &lost] {
        world.lose(name);
    }
    world.heal(&whole, &leader);
    world.heal(&whole, &lost);
    for name in [&leader, &lost] {
        world.start(name);
    }
    world.run(3 * GONE);
    assert!(world.is_lost(&leader) && world.is_lost(&lost));
    assert_eq!(world.leader(), None);
    let logged = words(&world, &lost);
    assert!(logged.contains("no majority") && logged.contains("start 1 of `"), "{logged}");
    // Restoring one directory makes a majority, so the other node can rejoin as a new node.
    world.put_back(&leader);
    world.start(&leader);
    world.until("all are voters", |world| are_voters(world, &names));
    world.until("all have it", |world| names.iter().all(|name| world.history(name) == [7]));
}

/// Nodes with empty directories do not bootstrap together with a node that has lost its data.
#[test]
fn node_with_lost_data_blocks_a_new_bootstrap() {
    let names = ["a", "b", "c"];
    for lost in names {
        let mut world = of(&names);
        done(&mut world, 5);
        let before = instances(&world);
        for name in names {
            if name == lost { world.lose(name) } else { world.wipe(name) }
        }
        names.iter().for_each(|name| world.start(name));
        world.run(3 * GONE);
        assert!(world.is_lost(lost));
        assert_eq!(instances(&world), before);
        for name in names {
            assert_ne!(world.status(name).standing, Standing::Member);
            let logged = words(&world, name);
            assert!(logged.contains("lost") || name == lost, "{name}: {logged}");
        }
    }
}

/// The node becomes a voter again even if it, or the leader, crashes at any step.
#[test]
fn rejoin_survives_a_crash_of_the_node_or_the_leader() {
    let names = ["a", "b", "c"];
    let mut own = 0;
    let mut of_leader = 0;
    for jobs in 0..90 {
        let mut world = of(&names);
        let leader = world.elect();
        done(&mut world, 1);
        let lost = followers(&world, &leader)[0].clone();
        world.lose(&lost);
        world.start(&lost);
        let victim = if jobs % 3 == 0 { &leader } else { &lost };
        if jobs % 3 == 0 {
            // The leader runs unrelated jobs before the rejoin starts.
            world.run(15 * SECOND);
        }
        world.spec(victim).crash = Some(Crash { jobs: jobs / 2, done: jobs % 2 == 0 });
        for _ in 0..400 {
            world.run(SECOND / 10);
            if !world.is_running(victim) {
                (own, of_leader) =
                    if jobs % 3 == 0 { (own, of_leader + 1) } else { (own + 1, of_leader) };
                world.spec(victim).crash = None;
                world.start(victim);
                break;
            }
        }
        world.run(GONE);
        world.until("all are voters", |world| are_voters(world, &names));
        world.until("all have it", |world| names.iter().all(|name| world.history(name) == [1]));
    }
    assert!(own > 40 && of_leader > 20, "{own} {of_leader}");
}

/// Two of five nodes lose their data at once, and rejoin one after the other.
#[test]
fn two_of_five_nodes_rejoin_after_data_loss() {
    let names = ["a", "b", "c", "d", "e"];
    let mut world = of(&names);
    let leader = world.elect();
    done(&mut world, 3);
    let lost = followers(&world, &leader)[..2].to_vec();
    lost.iter().for_each(|name| world.lose(name));
    lost.iter().for_each(|name| world.start(name));
    world.run(GONE);
    world.until("all are voters", |world| are_voters(world, &names));
    world.until("all have it", |world| names.iter().all(|name| world.history(name) == [3]));
}

/// All the members that the node knew have been replaced, so the new members connect to it.
#[test]
fn node_with_lost_data_rejoins_after_all_its_peers_were_replaced() {
    let names = ["a", "b", "c"];
    let mut world = of(&names);
    let leader = world.elect();
    done(&mut world, 3);
    let others = followers(&world, &leader);
    let lost = others[0].clone();
    let gone = [leader, others[1].clone()];
    world.lose(&lost);
    for (old, new) in gone.iter().zip(["d", "e"]) {
        world.add(new, Spec::default());
        let at = world.elect_among(|_| true);
        let name = old.clone();
        let address = format!("{new}:1");
        let change = LocalRequest::Change(MemberChange::Replace { name, address });
        let call = world.call(&at, change, GONE);
        assert!(matches!(world.wait(&call), Answer::Encoded(_)));
        world.until("it knows", |world| world.status(old).standing == Standing::Removed);
        world.crash(old);
    }
    world.start(&lost);
    world.run(GONE);
    world.until("it is a voter again", |world| are_voters(world, &[&lost, "d", "e"]));
}

/// A removed node stays out, with or without its data, until it is configured to rejoin.
#[test]
fn removed_node_with_lost_data_does_not_rejoin_automatically() {
    let names = ["a", "b", "c"];
    let mut world = of(&names);
    let leader = world.elect();
    let lost = followers(&world, &leader)[0].clone();
    world.lose(&lost);
    let change = LocalRequest::Change(MemberChange::Remove { name: lost.clone() });
    let call = world.call(&leader, change, GONE);
    assert!(matches!(world.wait(&call), Answer::Encoded(_)));
    world.start(&lost);
    world.run(GONE);
    assert_eq!(world.status(&lost).standing, Standing::Removed);
    assert!(world.is_lost(&lost), "what it had is still there");
    world.put_back(&lost);
    world.start(&lost);
    let removed = |error: &ReplicaError| matches!(error, ReplicaError::Start(StartError::Removed { name }) if *name == lost);
    let stopped = world.stopped(&lost).cloned();
    assert!(matches!(&stopped, Some(Err(error)) if removed(error)), "{stopped:?}");
    world.spec(&lost).rejoin = true;
    world.start(&lost);
    world.until("it is a voter again", |world| are_voters(world, &names));
}

/// While a copy of its directory runs elsewhere under its name and responds, the node waits.
#[test]
fn node_with_lost_data_waits_while_a_member_of_its_name_is_live() {
    let names = ["a", "b", "c"];
    let mut world = of(&names);
    let leader = world.elect();
    let lives = followers(&world, &leader)[0].clone();
    // Simulate this with a second node that has the same name and cluster, and an empty directory.
    world.prepare("x", Spec { name: Some(lives), ..Spec::peers(&names) });
    world.lose("x");
    world.start("x");
    world.run(2 * GONE);
    assert!(world.is_lost("x"));
    assert!(are_voters(&world, &names));
}

/// A node abandons a stale data directory as soon as another member detects it, and rejoins as a
/// new node at its next start.
#[test]
fn node_with_stale_directory_rejoins() {
    let names = ["a", "b", "c"];
    let mut world = of(&names);
    let leader = world.elect();
    done(&mut world, 4);
    let old = followers(&world, &leader)[0].clone();
    for _ in 0..2 {
        world.crash(&old);
        world.start(&old);
        world.elect();
    }
    let before = world.status(&old).node;
    // In the second round, the boot counter is the same as before. Only the fact that this is a
    // different start reveals the stale directory.
    for count in [2, 1] {
        world.run(20 * SECOND);
        world.forget_openings(&old, count);
        world.run(2 * SECOND);
        world.start(&old);
        world.until("it ends", |world| !world.is_running(&old));
        let stopped = world.stopped(&old).cloned();
        assert!(matches!(&stopped, Some(Err(ReplicaError::OldCopy { .. }))), "{stopped:?}");
        assert_eq!(world.leader().as_ref(), Some(&leader), "it disturbed nobody");
        world.start(&old);
        assert_eq!(world.status(&old).standing, Standing::Lost);
        world.run(GONE);
        world.until("it is a voter again", |world| are_voters(world, &names));
        world.crash(&old);
        world.start(&old);
        world.until("it is there", |world| are_voters(world, &names));
    }
    assert_ne!(world.status(&old).node, before);
    world.until("it has all", |world| world.history(&old) == [4]);
}

/// A node that learns that its directory is stale abandons it at once, even if there is a leader,
/// because the other members can do without it now. If that leader failed first, this node could
/// not lead with its data, and no other node could lead without it.
#[test]
fn node_with_stale_directory_stops_and_rejoins_while_a_peer_is_down() {
    let names = ["a", "b", "c"];
    let mut world = of(&names);
    let leader = world.elect();
    let [old, knows] = <[String; 2]>::try_from(followers(&world, &leader)).unwrap();
    let mut other = Stranger::new(world.status(&knows).node.0, &knows);
    other.hello.standing = wire::Standing::Member;
    other.hello.instance = world.status(&leader).instance.map(|instance| instance.0);
    other.boot = 9;
    world.crash(&knows);
    world.run(5 * SECOND);
    let link = other.meets(&mut world, &old);
    let reason = "opened once, of twice".to_owned();
    world.strange(&old, link, other.wrap(Body::OldCopy { reason }));
    world.run(SECOND / 10);
    assert!(matches!(world.stopped(&old), Some(Err(ReplicaError::OldCopy { .. }))));
    world.start(&knows);
    world.start(&old);
    world.until("it is a voter again", |world| are_voters(world, &names));
}

/// The only member of a cluster has no peer to recover from.
#[test]
fn sole_voter_with_lost_data_fails_to_start() {
    let mut world = World::new();
    world.add("a", Spec { bootstrap: true, ..Spec::default() });
    world.elect();
    world.lose("a");
    world.start("a");
    let stopped = world.stopped("a").cloned();
    let damaged = |error: &ReplicaError| matches!(error, ReplicaError::Start(StartError::Damaged { reason }) if reason == "the log is gone");
    assert!(matches!(&stopped, Some(Err(error)) if damaged(error)), "{stopped:?}");
}

/// The disk lied about a sync. The leader reports the missing entries, and the follower stops.
#[test]
fn loss_of_acknowledged_entries_is_reported_and_stops_the_follower() {
    let mut world = of(&["a", "b", "c"]);
    let leader = world.elect();
    (1..5).for_each(|by| done(&mut world, by));
    let name = followers(&world, &leader)[0].clone();
    world.until("it has all", |world| world.history(&name) == [1, 2, 3, 4]);
    let core = world.status(&name).core.expect("a member");
    let end = core.last.index;
    world.lose_entries(&name, end);
    world.start(&name);
    world.until("it is told", |world| {
        let reported = Event::Reverted { node: core.id, matched: end, last: end.prev() };
        world.events(&leader).contains(&reported)
    });
    world.until("it ends", |world| !world.is_running(&name));
    let stopped = world.stopped(&name);
    assert!(matches!(stopped, Some(Err(ReplicaError::OldCopy { .. }))), "{stopped:?}");
}

/// A node that was promoted to voter had data. If its directory is rolled back to the empty state,
/// it keeps its node ID but forgets its votes. Even a member that remembers nothing about the node
/// does not admit it under that ID.
#[test]
fn promoted_voter_does_not_vote_after_losing_its_data() {
    // The second case covers a genesis that is not at hand.
    [None, Some(0)].into_iter().for_each(does_not_vote_without_what_it_had);
}

fn does_not_vote_without_what_it_had(genesis_bytes: Option<usize>) {
    let mut world = World::new();
    let founders = ["a", "b", "c"];
    for name in founders {
        world.add(name, Spec { genesis_bytes, ..Spec::peers(&founders) });
    }
    world.elect();
    world.add("d", Spec { genesis_bytes, ..Spec::peers(&["a"]) });
    world.until("it is a voter", |world| are_voters(world, &["a", "b", "c", "d"]));
    let old = world.status("d").node;
    world.crash("d");
    world.crash("a");
    world.start("a");
    world.elect();
    let mut fresh = Stranger::new(old.0, "d");
    fresh.hello.joins = wire::Joins::AsVoter;
    let link = fresh.meets(&mut world, "a");
    world.run(SECOND);
    let logged = world.sent_to("a", link);
    let puts_off =
        |body: &Body| matches!(body, Body::NotYet { reason, .. } if reason.contains("--rejoin"));
    assert!(logged.iter().any(|envelope| puts_off(&envelope.body)), "{logged:?}");
    let lets_in =
        |body: &Body| matches!(body, Body::Genesis(_) | Body::Admission(_) | Body::Offer(_));
    assert!(!logged.iter().any(|envelope| lets_in(&envelope.body)), "{logged:?}");
}

/// A leader receives no messages from itself, but must not count as absent: a new node cannot
/// replace the leader by claiming its address.
#[test]
fn leader_is_not_replaced_by_a_newcomer_claiming_its_address() {
    let mut world = of(&["a", "b", "c"]);
    let leader = world.elect();
    world.run(GONE);
    assert_eq!(world.leader().as_ref(), Some(&leader));
    let mut newcomer = Stranger::new(77, "x");
    newcomer.hello.joins = wire::Joins::AsVoter;
    newcomer.hello.address = format!("{leader}:1");
    let link = newcomer.meets(&mut world, &leader);
    world.run(SECOND);
    let core = world.status(&leader).core.expect("it leads");
    assert_eq!(core.membership.nodes.len(), 3, "{:?}", core.membership);
    let logged = world.sent_to(&leader, link);
    assert!(logged.iter().any(|one| matches!(one.body, Body::NotYet { .. })), "{logged:?}");
}

/// Two wiped founders agree with each other at once. The member that joined later is not on their
/// peer lists, and needs a moment to reconnect to them.
#[test]
fn wiped_founders_do_not_bootstrap_while_a_later_member_exists() {
    let names = ["a", "b", "c"];
    for wait in [0, 50, 150].map(|ms| ms * SECOND / 1000) {
        let mut world = of(&["a", "b"]);
        world.add("c", Spec::peers(&["a"]));
        world.until("it is a voter", |world| are_voters(world, &names));
        done(&mut world, 5);
        let before = instances(&world);
        for name in ["a", "b"] {
            world.crash(name);
            world.wipe(name);
        }
        world.cut("c", "a");
        world.cut("c", "b");
        world.start("a");
        world.start("b");
        world.run(wait);
        world.heal("c", "a");
        world.heal("c", "b");
        world.run(GONE);
        assert_eq!(instances(&world), before, "after {wait} ns");
        // The later member is partitioned again, but the cluster still exists.
        world.cut("c", "a");
        world.cut("c", "b");
        world.run(GONE);
        assert_eq!(instances(&world), before, "after {wait} ns");
        assert_eq!(world.leader(), None);
    }
}
