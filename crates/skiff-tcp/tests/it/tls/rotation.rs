//! New credentials on open connections.

use std::{
    io::{Read, Write},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use skiff_tcp::tls::{Mode, Tls};
use skiff_test_support::{Relay, pki::Ca};
use skiff_transport::{Connection, Signal, Standing, Transport};

use super::{RENEWAL, SINGLE, eventually, flagged_preamble, hello, party, raw_tls, reports};
use crate::support::{
    Node, bulk, chunk, frame, framed, heartbeat, number,
    pki::{CaExt, HolderExt},
    raw,
};

/// Waits until every link of each node has a remote certificate from this CA, or none.
#[track_caller]
fn issued_by(nodes: &[&Node], issuer: Option<&str>) {
    eventually(&format!("links from {issuer:?}"), || {
        nodes.iter().all(|node| {
            let links = node.transport.tls_status().unwrap().links;
            let mut issuers =
                links.iter().map(|link| link.certificate.as_ref().map(|one| &*one.issuer));
            !links.is_empty() && issuers.all(|one| one == issuer)
        })
    });
}

/// Sends numbers on all lanes until `stop`, and returns how many.
fn pump(connection: &dyn Connection, stop: &AtomicBool) -> u64 {
    let mut sent = 0;
    while !stop.load(Ordering::Relaxed) {
        for envelope in [heartbeat(sent), bulk(sent + 1, 3000), chunk(sent + 2, 3000)] {
            connection.send(envelope).unwrap();
        }
        sent += 3;
        thread::sleep(Duration::from_millis(1));
    }
    sent
}

struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn migration_and_rotation_lose_no_message_and_end_no_connection() {
    let old = Ca::new("old");
    let new = Ca::new("new");
    let mut holders = ["peer/a", "peer/b"].map(|path| old.issue(path));
    let tls =
        holders.each_ref().map(|one| Tls::from_pem(one.pem(&[&old]).mode(Mode::Accept)).unwrap());
    let a = party(&tls[0]);
    let b = party(&tls[1]);
    let outgoing = a.dial(&Relay::to(&[&b.address]).address);
    a.wait_up();
    b.wait_up();
    let incoming = b.accepted().remove(0);
    let stop = AtomicBool::new(false);
    let sent = thread::scope(|scope| {
        let pumps =
            [&incoming, &outgoing].map(|connection| scope.spawn(|| pump(&**connection, &stop)));
        let stop = StopOnDrop(&stop);
        for (mode, issuer) in [
            (Mode::Dial, Some("CN=old")),
            (Mode::Accept, None),
            (Mode::Dial, Some("CN=old")),
            (Mode::Require, Some("CN=old")),
        ] {
            for (tls, holder) in tls.iter().zip(&holders) {
                assert_eq!(tls.replace(holder.pem(&[&old, &new]).mode(mode)), Ok(true));
            }
            issued_by(&[&a, &b], issuer);
        }
        // The listener's certificate first: it has to ask the dialler for new sockets.
        for (at, path, remote) in [(1, "peer/b", &a), (0, "peer/a", &b)] {
            holders[at] = new.issue(path);
            tls[at].replace(holders[at].pem(&[&old, &new])).unwrap();
            issued_by(&[remote], Some("CN=new"));
        }
        for (tls, holder) in tls.iter().zip(&holders) {
            tls.replace(holder.pem(&[&new])).unwrap();
        }
        thread::sleep(Duration::from_millis(300));
        drop(stop);
        pumps.map(|pump| pump.join().unwrap())
    });
    for (node, sent) in [&a, &b].into_iter().zip(sent) {
        node.wait("all messages", |recorded| (recorded.len() as u64 > sent).then_some(()));
        let numbers: Vec<u64> =
            node.recorded()[1..].iter().map(|one| number(one).expect("no Down")).collect();
        for lane in 0..3 {
            let got = numbers.iter().copied().filter(|number| number % 3 == lane);
            assert!(got.eq((lane..sent).step_by(3)), "lane {lane} lost or reordered messages");
        }
    }
}

#[test]
fn a_client_renews_its_socket_through_a_load_balancer() {
    let old = Ca::new("old");
    let new = Ca::new("new");
    let tls = |path| Tls::from_pem(old.issue(path).pem(&[&old, &new])).unwrap();
    let own = tls("read/x");
    let [a, b, c] = ["peer/a", "peer/b", "peer/c"].map(|path| party(&tls(path)));
    let client = party(&own);
    let balancer = Relay::to(&[&a.address, &b.address, &c.address]);
    let _connection = client.dial(&balancer.address);
    issued_by(&[&a], Some("CN=old"));
    own.replace(new.issue("read/x").pem(&[&old, &new])).unwrap();
    issued_by(&[&a], Some("CN=new"));
    assert_eq!(
        [client.recorded(), a.recorded(), b.recorded()],
        [vec![Signal::Up], vec![Signal::Up], vec![]]
    );
}

#[test]
fn revocation_distrust_and_require_end_open_connections() {
    let ca = Ca::new("CA");
    let other = Ca::new("other");
    let own = ca.issue("peer/a");
    let revoked = ca.issue("peer/b");
    let both = [&ca, &other];
    for (remote, after, reason) in [
        (revoked.pem(&both), own.pem(&[&ca]).crl(ca.crl(&[&revoked])), "is revoked"),
        (other.issue("admin/x").pem(&both), own.pem(&[&ca]), "unknown CA"),
        (ca.issue("peer/b").pem(&both).mode(Mode::Accept), own.pem(&both), "TLS is now required"),
    ] {
        let tls = Tls::from_pem(own.pem(&both).mode(Mode::Dial)).unwrap();
        let server = party(&tls);
        let remote = party(&Tls::from_pem(remote).unwrap());
        let bystander = party(&ca.tls("peer/c"));
        let connections = [&remote, &bystander].map(|node| node.dial(&server.address));
        remote.wait_up();
        bystander.wait_up();
        tls.replace(after).unwrap();
        assert!(server.wait_down().contains(reason), "{}", server.wait_down());
        remote.wait_down();
        connections[1].send(heartbeat(1)).unwrap();
        server.wait_received(&heartbeat(1));
        assert_eq!(bystander.recorded(), [Signal::Up]);
    }
}

#[test]
fn a_plaintext_claim_does_not_survive_the_move_to_tls() {
    let ca = Ca::new("CA");
    let server = ca.issue("peer/a").pem(&[&ca]).mode(Mode::Dial);
    let holder = ca.issue("read/x");
    let tls = Tls::from_pem(holder.pem(&[&ca]).mode(Mode::Accept)).unwrap();
    let server = party(&Tls::from_pem(server).unwrap());
    let client = party(&tls);
    let connection = client.dial(&server.address);
    client.wait_up();
    connection.send(hello("orders", "b", Standing::Member)).unwrap();
    connection.send(hello("orders", "", Standing::Client)).unwrap();
    server.wait_received(&hello("orders", "", Standing::Client));
    tls.replace(holder.pem(&[&ca]).mode(Mode::Dial)).unwrap();
    assert!(server.wait_down().contains("claimed to be the node"));
}

#[test]
fn a_plaintext_socket_from_before_require_delivers_nothing_after_it() {
    let ca = Ca::new("CA");
    let own = ca.issue("peer/a").pem(&[&ca]);
    let tls = Tls::from_pem(own.clone().mode(Mode::Dial)).unwrap();
    let server = party(&tls);
    let mut secured = raw_tls(&server.address, &ca, Some(&ca.issue("read/x")));
    secured.write_all(&flagged_preamble(SINGLE)).unwrap();
    secured.read_exact(&mut [0; 20]).unwrap();
    server.wait_up();
    let mut parked = raw(&server.address);
    parked.write_all(&flagged_preamble(SINGLE | RENEWAL)).unwrap();
    parked.read_exact(&mut [0; 20]).unwrap();
    parked.write_all(&framed(&heartbeat(1))).unwrap();
    tls.replace(own).unwrap();
    secured.write_all(&frame(&[0, 1])).unwrap();
    assert_eq!(server.wait_down(), "TLS is now required");
    assert_eq!(server.recorded().iter().filter_map(number).count(), 0);
}

#[test]
fn a_plaintext_client_stays_listed_after_it_has_left() {
    let ca = Ca::new("CA");
    let server = party(&Tls::from_pem(ca.issue("peer/a").pem(&[&ca]).mode(Mode::Dial)).unwrap());
    let client = Node::client(skiff_tcp::TcpTransport::builder());
    let connection = client.dial(&server.address);
    client.wait_up();
    connection.send(hello("orders", "", Standing::Client)).unwrap();
    server.wait_received(&hello("orders", "", Standing::Client));
    drop(connection);
    eventually("the departed client", || {
        let links = server.transport.tls_status().unwrap().links;
        links.iter().any(|link| link.client && link.certificate.is_none() && link.count == 0)
    });
}

#[test]
fn expiry_ends_a_client_connection_but_not_a_member_connection() {
    let ca = Ca::new("CA");
    let server = party(&ca.tls("peer/a"));
    let brief = |uri| Tls::from_pem(ca.issue_with(&[uri], 5).pem(&[&ca])).unwrap();
    let member = party(&brief("skiff://orders/peer/b"));
    let tls = brief("skiff://orders/read/x");
    let client = party(&tls);
    let connections = [&member, &client].map(|node| node.dial(&server.address));
    assert!(server.wait_down().contains("skiff://orders/read/x expired at"));
    reports(&client, "it is expired or not yet valid");
    connections[0].send(heartbeat(1)).unwrap();
    server.wait_received(&heartbeat(1));
    assert_eq!(member.recorded(), [Signal::Up]);
    tls.replace(ca.issue("read/x").pem(&[&ca])).unwrap();
    client.wait("the repair", |recorded| {
        (recorded.len() == 3 && recorded[2] == Signal::Up).then_some(())
    });
}
