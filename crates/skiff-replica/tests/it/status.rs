//! The status and the events that a node reports about itself and its peers.

use skiff_replica::{Event, Index, Status, TrailsBy};

use crate::world::{Answer, MS, SECOND, Spec, World, followers};

fn trails_by(status: &Status, name: &str) -> TrailsBy {
    let peer = status.peers.iter().find(|peer| peer.name.as_deref() == Some(name));
    peer.and_then(|peer| peer.progress).expect("the leader knows").trails_by
}

#[test]
fn leader_reports_replication_lag_and_failure_tolerance() {
    let mut world = World::of_three();
    let leader = world.elect();
    let [near, far] = <[String; 2]>::try_from(followers(&world, &leader)).expect("two");
    let call = world.command(&leader, 1);
    assert_eq!(world.wait(&call), Answer::Response(1));
    world.until("all have it", |world| {
        let status = world.status(&leader);
        [&near, &far].iter().all(|name| trails_by(&status, name).entries == 0)
    });
    let status = world.status(&leader);
    assert_eq!((status.tolerates, status.voter, status.first), (Some(1), true, Index(2)));
    assert_eq!(trails_by(&status, &far), TrailsBy { entries: 0, bytes: Some(0), nanos: Some(0) });

    world.crash(&far);
    world.run(SECOND);
    for by in 1..=10 {
        let call = world.command(&leader, by);
        assert!(matches!(world.wait(&call), Answer::Response(_)));
    }
    world.run(2 * SECOND);
    let status = world.status(&leader);
    assert_eq!(status.tolerates, Some(0), "the next failure ends service");
    let trails = trails_by(&status, &far);
    assert_eq!(trails.entries, 10);
    assert!(trails.bytes.expect("it saw them come") > 100, "{trails:?}");
    // The lag is as of the node's last clock reading, which is no older than its last heartbeat.
    assert!(trails.nanos.expect("it saw them come") >= 1900 * MS, "{trails:?}");
    assert_eq!(trails_by(&status, &near).entries, 0);
    let heard = |name: &str| {
        let peer = status.peers.iter().find(|peer| peer.name.as_deref() == Some(name));
        peer.and_then(|peer| peer.last_contact).expect("it was heard")
    };
    assert!(heard(&far) >= 2 * SECOND && heard(&near) <= 500 * MS, "{:?}", status.peers);

    let other = world.status(&near);
    assert_eq!(other.tolerates, None, "only the leader knows");
    assert!(other.peers.iter().all(|peer| peer.progress.is_none()));
    assert_eq!(other.peers.len(), 2);
}

/// Runs until the node has emitted a matching event.
fn wait_for_event(world: &mut World, name: &str, what: &str, is_it: impl Fn(&Event) -> bool) {
    world.until(what, |world| world.events(name).iter().any(&is_it));
}

#[test]
fn leader_changes_and_peer_connections_emit_events() {
    let mut world = World::of_three();
    let first = world.elect();
    let term = world.status(&first).term;
    let others = followers(&world, &first);
    for (name, other) in [(&others[0], &others[1]), (&others[1], &others[0])] {
        for peer in [&first, other] {
            let is_it = |event: &Event| matches!(event, Event::PeerConnected(it) if it.name.as_ref() == Some(peer));
            wait_for_event(&mut world, name, "a peer", is_it);
        }
        let is_it = |event: &Event| matches!(event, Event::LeaderChanged { leader: Some(it), term: of } if it.name == first && *of == term);
        wait_for_event(&mut world, name, "the first leader", is_it);
    }
    world.crash(&first);
    let second = world.elect_among(|name| *name != first);
    let terms = |name: &str, wanted: Option<&String>| -> Vec<_> {
        let changes = world.events(name).iter().filter_map(|event| match event {
            Event::LeaderChanged { leader, term } => Some((leader.as_ref(), *term)),
            _ => None,
        });
        let changes = changes.filter(|(leader, _)| leader.map(|one| &one.name) == wanted);
        changes.map(|(_, term)| term).collect()
    };
    assert!(terms(&second, None).last() >= Some(&term), "it followed nobody in between");
    assert_eq!(terms(&second, Some(&second)), [world.status(&second).term]);
}

#[test]
fn snapshot_transfer_emits_start_and_end_events() {
    let mut world = World::new();
    for name in ["a", "b", "c"] {
        world.add(name, Spec { snapshots: Some(5), ..Spec::peers(&["a", "b", "c"]) });
    }
    let leader = world.elect();
    let far = followers(&world, &leader).remove(0);
    let node = world.status(&far).node;
    world.crash(&far);
    for by in 1..=20 {
        let call = world.command(&leader, by);
        assert!(matches!(world.wait(&call), Answer::Response(_)));
    }
    world.start(&far);
    world.until("the state", |world| world.value(&far) == 210);
    let is_it = |event: &Event| matches!(event, Event::SnapshotSent { .. });
    wait_for_event(&mut world, &leader, "the end", is_it);
    let reported = world.events(&leader).iter().filter_map(|event| match event {
        Event::SnapshotSending { node, position } => Some(("begins", *node, *position)),
        Event::SnapshotSent { node, position } => Some(("ends", *node, *position)),
        _ => None,
    });
    let installed = world.events(&far).iter().find_map(|event| match event {
        Event::SnapshotInstalled { position } => Some(*position),
        _ => None,
    });
    let position = installed.expect("it was told");
    assert_eq!(
        reported.collect::<Vec<_>>(),
        [("begins", node, position), ("ends", node, position)]
    );
}

/// All nodes are restarted, so the leader must read from its log the entries that a follower lacks.
#[test]
fn failed_log_read_is_reported_and_retried() {
    let mut world = World::of_three();
    let leader = world.elect();
    let far = followers(&world, &leader).remove(0);
    world.crash(&far);
    for by in 1..=3 {
        let call = world.command(&leader, by);
        assert!(matches!(world.wait(&call), Answer::Response(_)));
    }
    let both: Vec<String> = world.names().into_iter().filter(|name| *name != far).collect();
    both.iter().for_each(|name| world.crash(name));
    both.iter().for_each(|name| world.start(name));
    let leader = world.elect();
    world.until("the state", |world| world.value(&leader) == 6);
    world.spec(&leader).unreadable = true;
    world.start(&far);
    world.until("the state", |world| world.value(&far) == 6);
    let is_it = |event: &&Event| matches!(event, Event::LoadFailed { .. });
    assert_eq!(world.events(&leader).iter().filter(is_it).count(), 1);
}
