//! Bootstrap creates a cluster, and never creates it twice.

use skiff_replica::{Event, Input, InstanceId, Refusal, ReplicaError, Standing, State, Waiting};

use crate::world::{Answer, MS, SECOND, Spec, World, instances, node::Crash};

/// Asserts that the nodes form one cluster: a command sent to the leader reaches all of them.
fn serves(world: &mut World, names: &[&str]) {
    let leader = world.elect();
    let call = world.command(&leader, 5);
    let Answer::Response(value) = world.wait(&call) else {
        panic!("{:?}", world.answer(&call));
    };
    world.until("the command everywhere", |world| {
        names.iter().all(|name| world.value(name) == value)
    });
    assert_eq!(instances(world).len(), 1, "one instance");
}

fn waits(world: &World, name: &str) -> Vec<String> {
    world.status(name).waiting_for.iter().map(ToString::to_string).collect()
}

#[test]
fn three_nodes_bootstrap_a_cluster_and_replicate() {
    let mut world = World::of_three();
    serves(&mut world, &["a", "b", "c"]);
    for name in ["a", "b", "c"] {
        let formed = world.events(name).iter().find_map(|event| match event {
            Event::Formed { founder, members, .. } => Some((founder.clone(), members.clone())),
            _ => None,
        });
        let (founder, members) = formed.expect("it was told");
        assert_eq!(founder.as_deref(), Some("a"));
        assert_eq!(members, ["a", "b", "c"]);
        assert_eq!(world.status(name).standing, Standing::Member);
        assert!(world.status(name).waiting_for.is_empty());
    }
}

#[test]
fn bootstrap_waits_for_a_late_peer_and_reports_its_address() {
    let mut world = World::new();
    let spec = Spec::peers(&["a", "b", "c"]);
    world.add("a", spec.clone());
    world.add("b", spec.clone());
    world.run(60 * SECOND);
    for name in ["a", "b"] {
        assert_eq!(world.status(name).state, State::Idle);
        assert!(waits(&world, name).contains(&"no response from c:1".to_owned()));
        let reported = world.events(name).iter().any(|event| match event {
            Event::Waiting(waits) => waits.contains(&Waiting::Address { address: "c:1".into() }),
            _ => false,
        });
        assert!(reported, "{name} says for whom it waits");
    }
    assert!(instances(&world).is_empty());
    world.add("c", spec);
    serves(&mut world, &["a", "b", "c"]);
}

#[test]
fn mismatched_peer_lists_block_bootstrap_and_are_reported() {
    let mut world = World::new();
    world.add("a", Spec::peers(&["a", "b", "c"]));
    world.add("b", Spec::peers(&["a", "b", "c"]));
    world.add("c", Spec::peers(&["b", "c"]));
    world.run(20 * SECOND);
    assert!(instances(&world).is_empty());
    let words = waits(&world, "a");
    let expected = "`c` at c:1 has a different peer list, without a: give both the same list, or \
                    stop it if it is for another cluster";
    assert!(words.contains(&expected.to_owned()), "{words:?}");
    let words = waits(&world, "c");
    assert!(words.iter().any(|words| words.contains("with a")), "{words:?}");
}

#[test]
fn unlisted_node_blocks_bootstrap() {
    let mut world = World::new();
    world.add("d", Spec::peers(&["a", "b", "d"]));
    world.run(SECOND);
    world.add("a", Spec::peers(&["a", "b"]));
    world.add("b", Spec::peers(&["a", "b"]));
    world.run(20 * SECOND);
    assert!(instances(&world).is_empty());
    let words = waits(&world, "a");
    assert!(words.iter().any(|words| words.starts_with("`d` at")), "{words:?}");
}

/// Four or five nodes with equal peer lists form one cluster, for any start order and partition.
#[test]
fn one_cluster_from_one_set() {
    let names = ["a", "b", "c", "d", "e"];
    for count in [4, 5] {
        for cut_after in 0..12 {
            let set = &names[..count];
            let mut world = World::new();
            for (at, name) in set.iter().enumerate() {
                world.add(name, Spec::peers(set));
                world.run((at as u64 * 7 + cut_after) % 5 * MS);
            }
            world.run(cut_after * MS);
            let (left, right) = set.split_at(2);
            for (one, other) in left.iter().flat_map(|l| right.iter().map(move |r| (l, r))) {
                world.cut(one, other);
            }
            world.run(3 * SECOND);
            assert!(instances(&world).len() <= 1, "cut after {cut_after} ms");
            for (one, other) in left.iter().flat_map(|l| right.iter().map(move |r| (l, r))) {
                world.heal(one, other);
            }
            serves(&mut world, set);
        }
    }
}

#[test]
fn an_own_address_in_the_list_is_ignored_under_any_name() {
    let mut world = World::new();
    for name in ["a", "b"] {
        world.alias(&format!("127.0.0.1:{name}"), name);
    }
    let mut spec = Spec::peers(&["a", "b"]);
    spec.peers.push("127.0.0.1:a".into());
    spec.peers.push("127.0.0.1:b".into());
    world.add("a", spec);
    world.add("b", Spec::peers(&["a"]));
    serves(&mut world, &["a", "b"]);
    assert_eq!(world.status("a").peers.len(), 1);
    assert_eq!(world.status("b").peers.len(), 1);
}

#[test]
fn two_nodes_of_one_name_are_refused_with_both_addresses() {
    let mut world = World::new();
    world.add("a", Spec::peers(&["a", "b", "c"]));
    world.add("b", Spec::peers(&["a", "b", "c"]));
    world.run(SECOND);
    let mut second = Spec::peers(&["a", "b", "c"]);
    second.name = Some("b".into());
    world.add("c", second);
    world.run(20 * SECOND);
    assert!(instances(&world).is_empty());
    let refused = world.events("a").iter().any(|event| match event {
        Event::PeerRefused { address, reason: Refusal::NameTaken { name, other } } => {
            (address.as_str(), name.as_str(), other.as_str()) == ("c:1", "b", "b:1")
        }
        _ => false,
    });
    assert!(refused, "{:?}", world.events("a"));
    let words = waits(&world, "a");
    assert!(
        words.iter().any(|words| words.contains("a live node at b:1 is already named `b`")),
        "{words:?}"
    );
}

/// The founder crashes at each of its early jobs in turn, just before or just after the job. Then
/// the first leader crashes. Both restart.
#[test]
fn founder_killed_early() {
    for jobs in 0..40 {
        for done in [false, true] {
            let mut world = World::new();
            let mut spec = Spec::peers(&["a", "b", "c"]);
            world.add("b", spec.clone());
            world.add("c", spec.clone());
            spec.crash = Some(Crash { jobs, done });
            world.add("a", spec);
            world.run(2 * SECOND);
            if !world.is_running("a") {
                world.start("a");
            }
            serves(&mut world, &["a", "b", "c"]);
            let leader = world.elect();
            world.crash(&leader);
            world.elect();
            world.start(&leader);
            serves(&mut world, &["a", "b", "c"]);
        }
    }
}

/// The same crashes hit a node that adopts the genesis, and all nodes at once.
#[test]
fn others_killed_early() {
    for jobs in 0..40 {
        let mut world = World::new();
        for name in ["a", "b", "c"] {
            let mut spec = Spec::peers(&["a", "b", "c"]);
            let jobs = jobs + name.len() * 3;
            spec.crash = Some(Crash { jobs, done: jobs % 2 == 0 });
            world.add(name, spec);
        }
        world.run(2 * SECOND);
        for name in ["a", "b", "c"] {
            world.spec(name).crash = None;
            if !world.is_running(name) {
                world.start(name);
            }
        }
        serves(&mut world, &["a", "b", "c"]);
    }
}

/// Each node joins the other nodes one at a time, as users of the original Skiff do.
#[test]
fn staged_joins() {
    let mut world = World::new();
    let names = ["a", "b", "c", "d"];
    for name in names {
        world.add(name, Spec::default());
    }
    // Join in pairs, then in a ring, then all to all. One node is addressed both by host name and
    // by IP address.
    for (name, peer) in [("a", "b"), ("b", "a"), ("c", "d"), ("d", "c")] {
        world.join(name, &format!("{peer}:1"));
    }
    world.run(SECOND);
    world.alias("10.0.0.1", "a");
    for (name, peer) in [("b", "c:1"), ("c", "b:1"), ("d", "10.0.0.1"), ("a", "d:1")] {
        world.join(name, peer);
    }
    world.run(SECOND);
    world.crash("c");
    world.start("c");
    for name in names {
        for peer in names {
            world.join(name, &format!("{peer}:1"));
        }
    }
    serves(&mut world, &names);
}

/// A peer list that is still open delays bootstrap, even if the other nodes' lists are closed.
#[test]
fn bootstrap_waits_for_peer_lists_to_close() {
    let mut world = World::new();
    world.add("a", Spec::peers(&["a", "b"]));
    world.add("b", Spec::default());
    world.join("b", "a:1");
    world.run(2 * SECOND);
    assert!(instances(&world).is_empty());
    assert_eq!(waits(&world, "a"), ["the peer list of `b` is not closed yet"]);
    assert_eq!(waits(&world, "b"), ["this node's peer list is not closed yet"]);
    serves(&mut world, &["a", "b"]);
}

/// Two pairs that stay separate for long enough become two clusters, which reject each other.
#[test]
fn separately_bootstrapped_pairs_report_two_clusters() {
    let mut world = World::new();
    for name in ["a", "b", "c", "d"] {
        world.add(name, Spec::default());
    }
    for (name, peer) in [("a", "b"), ("b", "a"), ("c", "d"), ("d", "c")] {
        world.join(name, &format!("{peer}:1"));
    }
    world.run(10 * SECOND);
    assert_eq!(instances(&world).len(), 2);
    world.join("a", "c:1");
    world.run(SECOND);
    let ours = world.status("a").instance;
    let theirs = world.status("c").instance;
    let refused = world.events("a").iter().any(|event| match event {
        Event::PeerRefused {
            reason: Refusal::OtherInstance { name, ours: o, theirs: t }, ..
        } => name == "c" && Some(*o) == ours && Some(*t) == theirs,
        _ => false,
    });
    assert!(refused, "{:?}", world.events("a"));
    assert!(world.is_running("a") && world.is_running("c"));
}

/// Two of three nodes restart empty. The third is running, starts later, or never starts.
#[test]
fn two_of_three_wiped() {
    for third in ["up", "later", "never"] {
        let mut world = World::of_three();
        serves(&mut world, &["a", "b", "c"]);
        let instance = instances(&world);
        for name in ["a", "b", "c"] {
            world.crash(name);
        }
        if third == "up" {
            world.start("a");
        }
        for name in ["b", "c"] {
            world.wipe(name);
            world.start(name);
        }
        world.run(20 * SECOND);
        if third == "later" {
            world.start("a");
            world.run(20 * SECOND);
        }
        for name in ["b", "c"] {
            assert_eq!(world.status(name).standing, Standing::Fresh, "{third}");
            let words = waits(&world, name);
            let expected = if third == "never" { "no response from a:1" } else { "`a` at a:1" };
            assert!(words.iter().any(|w| w.starts_with(expected)), "{third}: {words:?}");
        }
        if third != "never" {
            assert_eq!(instances(&world), instance);
            assert_ne!(world.status("a").state, State::Leader);
            let core = world.status("a").core.expect("a member");
            assert!(core.last.index > core.base.index, "the data is still there");
            let reported = world.events("a").iter().any(|event| {
                matches!(event, Event::AdmissionWaits { name, reason, .. }
                    if name == "b" && reason.contains("(reachable voters: `a`)"))
            });
            assert!(reported, "{:?}", world.events("a"));
        }
    }
}

#[test]
fn wiped_node_waits_while_the_other_two_serve() {
    let mut world = World::of_three();
    serves(&mut world, &["a", "b", "c"]);
    world.wipe("b");
    world.start("b");
    world.until("b to see the others", |world| waits(world, "b").len() == 2);
    let call = world.command(&world.leader().expect("two are up"), 1);
    assert_eq!(world.wait(&call), Answer::Response(6));
    assert_eq!(world.status("b").state, State::Idle);
    assert_eq!(world.value("b"), 0);
}

#[test]
fn bootstrap_does_nothing_on_a_member() {
    let mut world = World::of_three();
    serves(&mut world, &["a", "b", "c"]);
    let before = instances(&world);
    for name in ["a", "b", "c"] {
        world.input(name, Input::Bootstrap);
    }
    world.crash("a");
    world.spec("a").bootstrap = true;
    world.start("a");
    serves(&mut world, &["a", "b", "c"]);
    assert_eq!(instances(&world), before);
}

#[test]
fn bootstrap_on_lost_disk() {
    let mut world = World::of_three();
    serves(&mut world, &["a", "b", "c"]);
    let old = world.status("a").instance.expect("a member");
    world.wipe("a");
    *world.spec("a") = Spec { bootstrap: true, ..Spec::default() };
    world.start("a");
    world.until("a to stop", |world| !world.is_running("a"));
    match world.stopped("a") {
        Some(Err(ReplicaError::SecondInstance { name, ours, theirs, .. })) => {
            assert_eq!((name.as_str(), *theirs), ("a", old));
            assert_ne!(*ours, old);
        }
        other => panic!("{other:?}"),
    }
    assert!(world.is_running("b") && world.is_running("c"));
}

#[test]
fn a_wiped_founder_that_lists_its_peers_creates_no_cluster_while_they_are_down() {
    let mut world = World::of_three();
    serves(&mut world, &["a", "b", "c"]);
    let old = world.status("a").instance;
    ["a", "b", "c"].into_iter().for_each(|name| world.crash(name));
    world.wipe("a");
    world.spec("a").bootstrap = true;
    world.start("a");
    world.run(20 * SECOND);
    assert_eq!(world.status("a").instance, None);

    ["b", "c"].into_iter().for_each(|name| world.start(name));
    world.run(30 * SECOND);
    assert_eq!(world.status("a").instance, old);
}

#[test]
fn bootstrap_creates_a_single_node_cluster() {
    let mut world = World::new();
    world.add("a", Spec { bootstrap: true, ..Spec::default() });
    serves(&mut world, &["a"]);
}

#[test]
fn node_without_peers_or_bootstrap_waits_and_suggests_both() {
    let mut world = World::new();
    world.add("a", Spec::default());
    world.run(20 * SECOND);
    assert_eq!(world.status("a").state, State::Idle);
    assert!(waits(&world, "a")[0].contains("add peers, or bootstrap a single-node cluster"));
}

#[test]
fn lone_node_bootstraps_on_its_first_command() {
    let mut world = World::new();
    world.add("a", Spec { lone: true, ..Spec::default() });
    let call = world.command("a", 7);
    assert_eq!(world.wait(&call), Answer::Response(7));
}

#[test]
fn lone_node_bootstraps_after_a_timeout() {
    let mut world = World::new();
    world.add("a", Spec { lone: true, ..Spec::default() });
    world.until("it leads", |world| world.status("a").state == State::Leader);
}

/// The original's README starts a node first and joins afterwards.
#[test]
fn join_after_start() {
    let mut world = World::new();
    world.add("a", Spec::default());
    world.add("b", Spec::default());
    world.run(50 * MS);
    world.join("a", "b:1");
    world.join("b", "a:1");
    serves(&mut world, &["a", "b"]);
}

/// A command before the join bootstraps a single-node cluster, which the later join cannot undo.
#[test]
fn join_after_a_command_reports_an_error() {
    let mut world = World::new();
    for name in ["a", "b"] {
        world.add(name, Spec { lone: true, ..Spec::default() });
        let call = world.command(name, 1);
        assert_eq!(world.wait(&call), Answer::Response(1));
    }
    world.join("a", "b:1");
    world.run(SECOND);
    let reported = world.events("a").iter().any(|event| {
        matches!(event, Event::PeerRefused { address, reason: Refusal::OtherInstance { .. } }
            if address == "b:1")
    });
    assert!(reported, "{:?}", world.events("a"));
    assert!(world.is_running("a") && world.is_running("b"));
}

#[test]
fn bootstrap_replicates_the_founders_state_and_reports_replaced_state() {
    let mut world = World::new();
    for (name, history) in [("a", vec![3]), ("b", vec![3]), ("c", vec![8])] {
        world.add(name, Spec { history, ..Spec::peers(&["a", "b", "c"]) });
    }
    serves(&mut world, &["a", "b", "c"]);
    let replaced = |name| {
        world.events(name).iter().any(|event| matches!(event, Event::MachineReplaced { .. }))
    };
    assert!(!replaced("a") && !replaced("b") && replaced("c"));
}

/// A node with the founder's name also adopts the genesis, and discards its own initial state.
#[test]
fn rolled_back_founder_adopts_the_clusters_genesis() {
    let mut world = World::of_three();
    serves(&mut world, &["a", "b", "c"]);
    let history = world.history("b");
    for name in ["b", "c"] {
        world.crash(name);
        world.start(name);
    }
    world.roll_back("a");
    world.spec("a").history = vec![9];
    world.start("a");
    world.until("a to have what the others have", |world| {
        world.status("a").standing == Standing::Member && world.history("a") == history
    });
    let replaced = |event: &Event| matches!(event, Event::MachineReplaced { .. });
    assert!(world.events("a").iter().any(replaced));
}

#[test]
fn oversized_initial_state_is_sent_in_chunks() {
    let mut world = World::new();
    for name in ["a", "b", "c"] {
        let history = if name == "a" { vec![1; 1000] } else { Vec::new() };
        let spec = Spec::peers(&["a", "b", "c"]);
        world.add(name, Spec { history, genesis_bytes: Some(100), ..spec });
    }
    serves(&mut world, &["a", "b", "c"]);
    let first = vec![1; 1000];
    assert!(["b", "c"].iter().all(|name| world.history(name).starts_with(&first)));
    let formed = |event: &Event| matches!(event, Event::Formed { .. });
    assert!(["a", "b", "c"].iter().all(|name| world.events(name).iter().any(formed)));
    // A later node receives the genesis from a node that itself received it this way.
    world.crash("a");
    world.wipe("b");
    world.start("a");
    world.add("b", Spec { genesis_bytes: Some(100), ..Spec::peers(&["c"]) });
    world.until("b to be there", |world| {
        world.status("b").standing == Standing::Member && world.history("b").starts_with(&first)
    });
}

#[test]
fn peer_of_another_cluster_is_rejected_with_both_cluster_names() {
    let mut world = World::new();
    world.add("a", Spec::peers(&["a", "b"]));
    world.add("b", Spec { cluster: Some("other".into()), ..Spec::peers(&["a", "b"]) });
    world.run(SECOND);
    let reported = world.events("a").iter().any(|event| match event {
        Event::PeerRefused { reason: Refusal::OtherCluster { ours, theirs }, .. } => {
            (ours.as_str(), theirs.as_str()) == ("orders", "other")
        }
        _ => false,
    });
    assert!(reported, "{:?}", world.events("a"));
    assert!(instances(&world).is_empty());
}

#[test]
fn the_same_inputs_give_the_same_jobs() {
    let run = || {
        let mut world = World::of_three();
        world.record = Some(Vec::new());
        serves(&mut world, &["a", "b", "c"]);
        let leader = world.elect();
        world.crash(&leader);
        world.elect();
        world.start(&leader);
        serves(&mut world, &["a", "b", "c"]);
        world.record.expect("it was asked for")
    };
    let one = run();
    let other = run();
    assert!(one.len() > 100);
    assert_eq!(one, other);
}

#[test]
fn instance_id_is_stable_across_restarts() {
    let mut world = World::of_three();
    serves(&mut world, &["a", "b", "c"]);
    let InstanceId(drawn) = world.status("b").instance.expect("a member");
    for name in ["a", "b", "c"] {
        world.crash(name);
    }
    for name in ["a", "b", "c"] {
        world.start(name);
    }
    serves(&mut world, &["a", "b", "c"]);
    assert_eq!(instances(&world), [drawn].into());
}

#[test]
fn a_name_that_leads_to_another_listed_node_blocks_the_bootstrap_until_it_is_corrected() {
    let names = ["a", "b", "c"];
    for (wrong, advertises_name) in [("a", true), ("b", true), ("a", false), ("b", false)] {
        let mut world = World::new();
        world.alias("c:1", wrong);
        for name in names {
            // The wrong name comes first, so that it is also the first to connect.
            let mut spec = Spec::peers(&["c", "b", "a"]);
            if !advertises_name {
                world.alias(&format!("ip-of-{name}:1"), name);
                spec.address = Some(format!("ip-of-{name}:1"));
            }
            world.prepare(name, spec);
        }
        world.start("a");
        world.start("b");
        world.run(20 * SECOND);
        for name in ["a", "b"] {
            let status = world.status(name);
            assert_eq!(status.standing, Standing::Fresh);
            let waits: String = status.waiting_for.iter().map(ToString::to_string).collect();
            assert!(waits.contains(&format!("lead to `{wrong}`")), "{waits}");
        }
        world.alias("c:1", "c");
        world.start("c");
        serves(&mut world, &names);
    }
}

#[test]
fn two_names_of_a_member_do_not_keep_a_node_from_joining() {
    let mut world = World::new();
    world.add("a", Spec { bootstrap: true, ..Spec::default() });
    world.elect();
    world.alias("service:1", "a");
    world.alias("balancer:1", "a");
    world.add("b", Spec::peers(&["service", "balancer"]));
    serves(&mut world, &["a", "b"]);
}
