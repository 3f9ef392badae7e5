//! Overlapping snapshot transfers.

use bytes::Bytes;
use skiff_core::{Membership, NodeId, Position};
use skiff_replica::{Event, Index, LinkId, Term};
use skiff_transport::{Body, Got, Offer, Progress, SnapshotPiece};

use crate::world::{MS, Spec, World, stranger::Stranger};

/// Starts a follower of a mock leader.
fn follower() -> (World, Stranger, LinkId) {
    let b = Spec { disk: 20 * MS, ..Spec::peers(&["a", "b"]) };
    Stranger::leads(b, Term(9), 300 * MS)
}

/// Returns snapshot content with the numbers from 1 to `count`.
fn content(count: i64) -> Bytes {
    let numbers = (1..=count).flat_map(i64::to_le_bytes);
    [0; 8].into_iter().chain(numbers).collect()
}

fn offer(world: &World, transfer: u64, index: u64, content: &Bytes) -> Body {
    let me = world.status("b").node;
    Body::Offer(Box::new(Offer {
        transfer,
        position: Position::new(9, index),
        membership: Membership::of([NodeId(5), me]),
        terms: vec![(Index(1), Term(1)), (Index(2), Term(9))],
        codec: "own".into(),
        size: content.len() as u64,
        checksum: checksum(content),
        ..Offer::default()
    }))
}

fn checksum(content: &Bytes) -> u32 {
    let rest = |at: u64| {
        let at = usize::try_from(at).expect("a short content");
        Ok::<_, std::convert::Infallible>(content.slice(at..))
    };
    let Ok((_, checksum)) = skiff_storage::measure(rest);
    checksum
}

fn chunk(transfer: u64, content: &Bytes, from: usize, to: usize) -> Body {
    let offset = from as u64;
    let bytes = content.slice(from..to);
    Body::Piece(Box::new(SnapshotPiece { transfer, offset, bytes }))
}

fn ends(world: &World, link: LinkId) -> Vec<(u64, Progress)> {
    let outgoing = world.sent_to("b", link).iter();
    let got = outgoing.filter_map(|envelope| match &envelope.body {
        Body::Got(got) => Some(Got::clone(got)),
        _ => None,
    });
    let is_end = |got: &Got| !matches!(got.progress, Progress::Going | Progress::Gap);
    got.filter(is_end).map(|got| (got.transfer, got.progress)).collect()
}

/// The leader takes the same snapshot again, and the new file is shorter. A stored chunk of the
/// first must not count as the end of the second, or the log would be discarded for a snapshot that
/// does not exist.
#[test]
fn chunk_of_one_snapshot_does_not_complete_another() {
    let (mut world, leader, link) = follower();
    let old = content(80);
    let new = content(20);
    let send = |world: &mut World, body| world.strange("b", link, leader.wrap(body));
    let body = offer(&world, 1, 50, &old);
    send(&mut world, body);
    world.run(30 * MS);
    send(&mut world, chunk(1, &old, 0, 300));
    world.run(MS);
    let body = offer(&world, 2, 50, &new);
    send(&mut world, body);
    world.run(50 * MS);
    assert_eq!(ends(&world, link), [], "nothing of the second has come");
    send(&mut world, chunk(2, &new, 0, new.len()));
    world.run(200 * MS);
    assert_eq!(world.stopped("b"), None);
    assert_eq!(ends(&world, link), [(2, Progress::Done)]);
    assert_eq!(world.value("b"), (1..=20).sum::<i64>());
}

/// Pitfall: after a leader was deposed and re-elected, a second transfer deleted the first one's
/// file before it was used, or assumed that no transfer was running. Here the first transfer ends
/// before the second, after it, or never. The second snapshot is always installed.
#[test]
fn two_snapshots_in_flight() {
    for order in 0..3 {
        let (mut world, leader, link) = follower();
        let old = content(40);
        let new = content(80);
        let send = |world: &mut World, body| world.strange("b", link, leader.wrap(body));
        let body = offer(&world, 1, 50, &old);
        send(&mut world, body);
        world.run(30 * MS);
        send(&mut world, chunk(1, &old, 0, 100));
        if order == 0 {
            // The first snapshot is complete, but not yet durable, when the second is offered.
            send(&mut world, chunk(1, &old, 100, old.len()));
        }
        world.run(MS);
        let body = offer(&world, 2, 90, &new);
        send(&mut world, body);
        world.run(MS);
        send(&mut world, chunk(2, &new, 0, 300));
        if order == 1 {
            send(&mut world, chunk(1, &old, 100, old.len()));
        }
        send(&mut world, chunk(2, &new, 300, new.len()));
        world.run(200 * MS);
        assert_eq!(world.stopped("b"), None, "order {order}");
        assert!(
            ends(&world, link).contains(&(2, Progress::Done)),
            "order {order}: {:?}",
            ends(&world, link)
        );
        assert_eq!(world.value("b"), (1..=80).sum::<i64>(), "order {order}");
        let is_it = |event: &&Event| matches!(event, Event::SnapshotInstalled { .. });
        let last = world.events("b").iter().rfind(is_it);
        let position = Position::new(9, 90);
        assert_eq!(last, Some(&Event::SnapshotInstalled { position }), "order {order}");
        // Late chunks of the first snapshot change nothing, and a new offer of it is refused.
        send(&mut world, chunk(1, &old, 100, old.len()));
        let body = offer(&world, 3, 50, &old);
        send(&mut world, body);
        world.run(100 * MS);
        assert!(ends(&world, link).contains(&(3, Progress::Refused)), "order {order}");
        assert_eq!(world.value("b"), (1..=80).sum::<i64>(), "order {order}");
    }
}
