//! Input from a broken or hostile peer. It closes that peer's connection and affects no other peer.

use std::{
    io::{Read, Write},
    net::{Shutdown, TcpListener},
    time::Duration,
};

use skiff_tcp::TcpTransport;
use skiff_test_support::eventually;
use skiff_transport::Signal;

use crate::support::{
    BULK, CONTROL, LANES, Node, RawPeer, bulk, frame, framed, header, heartbeat, preamble, raw,
    read_to_end, welcome,
};

/// A timeout that never expires in these tests.
const NEVER: Duration = Duration::from_secs(600);

fn node() -> Node {
    Node::start(TcpTransport::builder().handshake_timeout(NEVER).idle_timeout(NEVER))
}

#[test]
fn random_bytes_are_refused() {
    let node = node();
    let mut noise = [0; 2000];
    fastrand::Rng::with_seed(1).fill(&mut noise);
    let mut stream = raw(&node.address);
    let _ = stream.write_all(&noise);
    assert_eq!(read_to_end(&mut stream), b"");
    node.wait_counted(|counted| counted.refused_garbage == 1);
    node.check_goes_on();
}

#[test]
fn wrong_magic_is_rejected_at_the_first_mismatched_byte() {
    let node = node();
    for wrong in [&b"G"[..], b"\x89SKIFX"] {
        let mut stream = raw(&node.address);
        stream.write_all(wrong).unwrap();
        assert_eq!(read_to_end(&mut stream), b"", "{wrong:?}");
    }
    node.wait_counted(|counted| counted.refused_garbage == 2);
    node.check_goes_on();
}

#[test]
fn listener_rejects_unknown_version_and_replies_with_supported_versions() {
    let node = node();
    let mut stream = raw(&node.address);
    stream.write_all(&preamble((7, 9), CONTROL, 1)).unwrap();
    assert_eq!(read_to_end(&mut stream), welcome((1, 1), 0));
    node.wait_counted(|counted| counted.refused_version == 1);
    node.check_goes_on();
}

#[test]
fn dialer_rejects_a_listener_with_no_common_version() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let node = node();
    let connection = node.dial(&listener.local_addr().unwrap().to_string());
    let answer = std::thread::spawn(move || {
        for _ in LANES {
            let (mut stream, _) = listener.accept().unwrap();
            let mut preamble = [0; 36];
            stream.read_exact(&mut preamble).unwrap();
            stream.write_all(&welcome((7, 9), 0)).unwrap();
        }
    });
    node.wait_counted(|counted| counted.refused_version >= 1);
    assert_eq!(node.recorded(), []);
    connection.close();
    answer.join().unwrap();
}

#[test]
fn peers_negotiate_a_common_protocol_version() {
    let node = node();
    let mut streams = LANES.map(|lane| {
        let mut stream = raw(&node.address);
        stream.write_all(&preamble((0, 5), lane, 3)).unwrap();
        stream
    });
    for stream in &mut streams {
        let mut answer = [0; 20];
        stream.read_exact(&mut answer).unwrap();
        assert_eq!(answer[..], welcome((1, 1), 1));
    }
}

/// Other implementations kept the version negotiated with a newer build, and a node that was rolled
/// back misread the data. Here a peer is upgraded, upgraded too far, and rolled back. Each
/// connection negotiates again, whichever side dials.
#[test]
fn rolled_back_node_reads() {
    let node = node();
    for (round, (versions, agreed)) in
        [((1, 5), true), ((2, 5), false), ((1, 1), true)].into_iter().enumerate()
    {
        let mut streams = LANES.map(|lane| {
            let mut stream = raw(&node.address);
            stream.write_all(&preamble(versions, lane, 10 + round as u128)).unwrap();
            stream
        });
        for stream in &mut streams {
            let mut answer = [0; 20];
            stream.read_exact(&mut answer).unwrap();
            assert_eq!(answer[..], welcome((1, 1), u16::from(agreed)), "{versions:?}");
        }
        if agreed {
            let number = 100 + round as u64;
            streams[0].write_all(&framed(&heartbeat(number))).unwrap();
            node.wait_received(&heartbeat(number));
        }
    }

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let connection = node.dial(&listener.local_addr().unwrap().to_string());
    for (versions, agreed) in [((1, 5), 1), ((2, 5), 0), ((1, 1), 1)] {
        let mut accepted: Vec<_> = LANES
            .iter()
            .map(|_| {
                let (mut stream, _) = listener.accept().unwrap();
                let mut greeting = [0; 36];
                stream.read_exact(&mut greeting).unwrap();
                assert_eq!(greeting[8..12], preamble((1, 1), CONTROL, 1)[8..12], "what it speaks");
                stream.write_all(&welcome(versions, agreed)).unwrap();
                (greeting[12], stream)
            })
            .collect();
        if agreed == 1 {
            accepted.sort_by_key(|(lane, _)| *lane);
            let number = 200 + u64::from(versions.1);
            accepted[0].1.write_all(&framed(&heartbeat(number))).unwrap();
            node.wait_received(&heartbeat(number));
        }
    }
    connection.close();
}

#[test]
fn corrupt_preamble_and_unknown_lane_are_rejected() {
    let node = node();
    let mut corrupt = preamble((1, 1), CONTROL, 1);
    corrupt[20] ^= 1;
    for bytes in [corrupt, preamble((1, 1), 9, 1)] {
        let mut stream = raw(&node.address);
        stream.write_all(&bytes).unwrap();
        assert_eq!(read_to_end(&mut stream), b"");
    }
    node.wait_counted(|counted| counted.refused_garbage == 2);
    node.check_goes_on();
}

#[test]
fn stalled_handshake_times_out_without_affecting_other_peers() {
    let node = Node::start(TcpTransport::builder().handshake_timeout(Duration::from_millis(50)));
    let mut silent = raw(&node.address);
    let mut half = raw(&node.address);
    half.write_all(&preamble((1, 1), BULK, 5)).unwrap();
    assert_eq!(read_to_end(&mut silent), b"");
    assert_eq!(read_to_end(&mut half), b"");
    node.wait_counted(|counted| counted.handshake_timeouts == 2);
    node.check_goes_on();
}

#[test]
fn frame_of_four_gib_is_refused() {
    let node = node();
    let mut peer = RawPeer::dial(&node.address, 1);
    node.wait_up();
    peer.control.write_all(&header(u32::MAX, 0)).unwrap();
    let reason = node.wait_down();
    assert_eq!(
        reason,
        "invalid data from the peer: frame of 4294967295 bytes exceeds the limit of 33554432"
    );
    peer.is_closed();
    assert_eq!(node.transport.counters().bad_frames, 1);
    node.check_goes_on();
}

#[test]
fn flipped_byte_closes_only_that_connection() {
    for (at, reason) in [
        (2, "invalid data from the peer: frame header checksum mismatch"),
        (20, "invalid data from the peer: frame payload checksum mismatch"),
    ] {
        let node = node();
        let mut peer = RawPeer::dial(&node.address, 1);
        let mut sound = RawPeer::dial(&node.address, 2);
        peer.control.write_all(&framed(&heartbeat(1))).unwrap();
        node.wait_received(&heartbeat(1));
        let mut corrupt = framed(&heartbeat(2));
        corrupt[at] ^= 0x10;
        peer.control.write_all(&corrupt).unwrap();
        assert_eq!(node.wait_down(), reason);
        peer.is_closed();
        sound.control.write_all(&framed(&heartbeat(3))).unwrap();
        node.wait_received(&heartbeat(3));
        let recorded = node.recorded();
        assert!(!recorded.contains(&Signal::Received(heartbeat(2))), "it was delivered");
        assert_eq!(
            recorded.iter().filter(|recorded| matches!(recorded, Signal::Down(_))).count(),
            1
        );
    }
}

#[test]
fn undecodable_envelope_closes_the_connection() {
    let node = node();
    let mut peer = RawPeer::dial(&node.address, 1);
    peer.bulk.write_all(&frame(b"\xff\xff\xff")).unwrap();
    assert!(node.wait_down().starts_with("invalid message from the peer"));
    peer.is_closed();
    assert_eq!(node.transport.counters().bad_frames, 1);
    node.check_goes_on();
}

/// A later version may send envelope kinds that this version does not know.
#[test]
fn unknown_envelope_kind_is_dropped_without_closing_the_connection() {
    let node = node();
    let mut peer = RawPeer::dial(&node.address, 1);
    // An empty body with field number 99.
    peer.control.write_all(&frame(&[0x9a, 0x06, 0])).unwrap();
    peer.control.write_all(&framed(&heartbeat(1))).unwrap();
    node.wait_received(&heartbeat(1));
    assert_eq!(node.recorded(), [Signal::Up, Signal::Received(heartbeat(1))]);
    assert_eq!(node.transport.counters().unknown_envelopes, 1);
}

#[test]
fn listener_rejects_frames_sent_before_the_welcome() {
    let node = node();
    let mut early = raw(&node.address);
    early.write_all(&preamble((1, 1), CONTROL, 1)).unwrap();
    early.write_all(&framed(&heartbeat(1))).unwrap();
    assert_eq!(read_to_end(&mut early), b"");
    node.wait_counted(|counted| counted.refused_garbage == 1);
    assert_eq!(node.recorded(), []);
}

#[test]
fn lanes_of_two_connections_are_not_joined() {
    let node = Node::start(TcpTransport::builder().handshake_timeout(Duration::from_millis(50)));
    let mut control = raw(&node.address);
    control.write_all(&preamble((1, 1), CONTROL, 1)).unwrap();
    let mut stale = raw(&node.address);
    stale.write_all(&preamble((1, 1), BULK, 2)).unwrap();
    assert_eq!(read_to_end(&mut control), b"");
    assert_eq!(read_to_end(&mut stale), b"");
    assert_eq!(node.recorded(), []);
}

#[test]
fn duplicate_lane_closes_both_sockets_and_frees_the_connection_id() {
    let node = node();
    let mut both = [(); 2].map(|()| {
        let mut stream = raw(&node.address);
        stream.write_all(&preamble((1, 1), BULK, 1)).unwrap();
        stream
    });
    both.iter_mut().for_each(|stream| assert_eq!(read_to_end(stream), b""));
    assert_eq!(node.recorded(), []);
    // The connection ID is free again.
    RawPeer::dial(&node.address, 1);
    node.wait_up();
}

#[test]
fn lane_closed_during_the_handshake_is_discarded() {
    let node = node();
    let mut gone = raw(&node.address);
    gone.write_all(&preamble((1, 1), BULK, 1)).unwrap();
    gone.shutdown(Shutdown::Write).unwrap();
    assert_eq!(read_to_end(&mut gone), b"");
    RawPeer::dial(&node.address, 1);
    node.wait_up();
}

#[test]
fn closing_any_lane_closes_the_whole_connection() {
    for lane in LANES {
        let node = node();
        let mut peer = RawPeer::dial(&node.address, 1);
        node.wait_up();
        let dying = match lane {
            CONTROL => &mut peer.control,
            BULK => &mut peer.bulk,
            _ => &mut peer.snapshots,
        };
        dying.shutdown(Shutdown::Both).unwrap();
        assert_eq!(node.wait_down(), "closed by the peer");
        peer.is_closed();
        assert_eq!(node.recorded().len(), 2, "told once: {:?}", node.recorded());
    }
}

/// Peers that each announce a frame of the greatest length, and send nothing more.
fn announce_huge_frames(node: &Node, count: u64) -> Vec<RawPeer> {
    let mut peers = Vec::new();
    for id in 1..=count {
        let mut peer = RawPeer::dial(&node.address, id.into());
        peer.control.write_all(&header(32 << 20, 0)).unwrap();
        peers.push(peer);
    }
    node.check_goes_on();
    peers
}

#[test]
fn slow_senders_of_large_frames_lose_their_memory_to_others() {
    let node = node();
    // Three frames fill the budget, and the fourth has to wait.
    let _slow = announce_huge_frames(&node, 4);

    let huge = bulk(7, 3 << 20);
    let mut waiting = RawPeer::dial(&node.address, 6);
    waiting.control.write_all(&framed(&huge)).unwrap();
    eventually("the huge frame, and the end of a slow sender", || {
        let has_arrived = node.recorded().contains(&Signal::Received(huge.clone()));
        has_arrived && node.transport.counters().stalled > 0
    });
}

#[test]
fn an_ordinary_frame_does_not_queue_behind_huge_ones() {
    const HUGE: u64 = 30;
    let node = node();
    let _slow = announce_huge_frames(&node, HUGE);

    let ordinary = bulk(7, 50_000);
    let mut peer = RawPeer::dial(&node.address, u128::from(HUGE) + 1);
    peer.control.write_all(&framed(&ordinary)).unwrap();
    eventually("the ordinary frame", || {
        node.recorded().contains(&Signal::Received(ordinary.clone()))
    });
    // With a single queue, this frame would wait until nearly all slow senders were closed.
    assert!(node.transport.counters().stalled < HUGE / 2);
}
