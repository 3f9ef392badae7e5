//! The library's `lock_service` example, as real processes under kills and pauses.

mod clients;
mod history;
mod http;
mod service;

use std::{
    thread,
    time::{Duration, Instant},
};

use rustix::process::Signal;
use serde_json::{Value, json};

use self::{
    clients::{Clients, StopOnDrop},
    http::request,
    service::Service,
};
use crate::common::{eventually, output_text, rng, skiff};

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Pause,
}

#[test]
fn locks_and_feeds_stay_correct_under_kills_and_pauses() {
    let mut service = Service::start(3);
    let clients = &Clients::new(&service.http);
    let mut rng = rng();
    let mut fork = || rng.fork();
    let mut feeds = thread::scope(|scope| {
        let stop = StopOnDrop(clients);
        for (client, rng) in (0..6).map(|client| (client, fork())) {
            scope.spawn(move || clients.compete(client, rng));
        }
        let consumers = [fork(), fork(), fork()].map(|rng| scope.spawn(|| clients.consume(rng)));
        wait_for_grants(clients);
        for after_leader in [0, 1, 0] {
            for fault in [Fault::Kill, Fault::Pause] {
                inject(&mut service, clients, fault, after_leader);
            }
        }
        drop(stop);
        consumers.map(|consumer| consumer.join().unwrap()).to_vec()
    });
    assert!(feeds.iter().all(|feed| !feed.is_empty()), "a consumer received nothing");

    abandon_a_lock(&mut service, clients);

    let release = json!({ "release": { "token": 0 } });
    let last = eventually("the last command", || clients.send(0, "last", &release)).index;
    // Each node completes one consumer's feed, and delivers a whole feed of its own.
    feeds.resize(6, Vec::new());
    for (number, feed) in feeds.iter_mut().enumerate() {
        clients.complete(number % 3, feed, last);
    }
    for (number, feed) in feeds.iter().enumerate() {
        let difference = feed.iter().zip(&feeds[5]).find(|(one, other)| one != other);
        assert_eq!((difference, feed.len()), (None, feeds[5].len()), "feed {number}");
    }
    clients.history().check(&feeds[5]);
    assert!(service.leaderships().len() >= 6, "each of five faults ends a leadership");
}

/// Fails the leader, or the node that many places after it. The service must make progress both
/// during the fault and after it.
fn inject(service: &mut Service, clients: &Clients, fault: Fault, after_leader: usize) {
    let (token, leader) = service.leader();
    let node = (leader + after_leader) % 3;
    println!("{fault:?} node {node}; node {leader} leads with token {token}");
    match fault {
        Fault::Kill => service.kill(node),
        Fault::Pause => service.nodes.signal(node, Signal::STOP),
    }
    if node == leader {
        wait_for_successor(service, token);
    }
    wait_for_grants(clients);
    match fault {
        Fault::Kill => service.restart(node),
        // The node finds this read when it resumes, and must not answer it from its old lease.
        Fault::Pause => {
            drop(clients.inspect(node, "lock-0", || service.nodes.signal(node, Signal::CONT)))
        }
    }
    service.wait_until_serving(node);
    wait_for_grants(clients);
}

/// With no other commands, only the timer of the next leader can free the lock.
fn abandon_a_lock(service: &mut Service, clients: &Clients) {
    const TTL_MS: u64 = 1_500;
    let acquire = json!({ "acquire": { "owner": "gone", "ttl_ms": TTL_MS } });
    let started = Instant::now();
    let granted = eventually("a grant", || clients.send(0, "abandoned", &acquire));
    assert_eq!(granted.holder.unwrap().owner, "gone");
    let (token, leader) = service.leader();
    service.kill(leader);
    wait_for_successor(service, token);
    let inspect = |node| clients.inspect(node, "abandoned", || ());
    eventually("the expiry", || inspect((leader + 1) % 3).filter(|seen| seen.holder.is_none()));
    assert!(started.elapsed() >= Duration::from_millis(TTL_MS), "the lock expired early");
    service.restart(leader);
    assert_eq!(eventually("a read", || inspect(leader)).holder, None);
}

fn wait_for_successor(service: &mut Service, token: u64) {
    eventually("a higher leadership token", || (service.leader().0 > token).then_some(()));
}

fn wait_for_grants(clients: &Clients) {
    let before = clients.history().grants();
    eventually("new grants", || (clients.history().grants() >= before + 5).then_some(()));
}

#[test]
fn bad_input_gets_a_client_error() {
    let service = Service::start(1);
    let call = |path: &str, body: Option<&Value>| {
        let reply = eventually(path, || request(&service.http[0], path, body));
        (reply.status, reply.body)
    };
    let acquire = |owner, ttl: Value| Some(json!({ "acquire": { "owner": owner, "ttl_ms": ttl } }));
    let long = "x".repeat(257);
    for (path, body, status, reason) in [
        ("/locks/a", acquire("ann", json!(0)), 400, "ttl_ms must be from 1 to"),
        ("/locks/a", acquire("ann", json!(u64::MAX)), 400, "ttl_ms must be from 1 to"),
        ("/locks/a", acquire("ann", json!(-1)), 422, "ttl_ms"),
        ("/locks/a", Some(json!({ "renew": { "token": 3, "ttl_ms": 0 } })), 400, "ttl_ms"),
        ("/locks/a", acquire("", json!(1)), 400, "the owner must have"),
        ("/locks/a", acquire(&long, json!(1)), 400, "the owner must have"),
        (&format!("/locks/{long}"), acquire("ann", json!(1)), 400, "the name must have"),
        ("/locks/a", Some(json!({ "steal": {} })), 422, "unknown variant `steal`"),
        ("/feed/-1", None, 400, "Cannot parse `-1`"),
        ("/feed/18446744073709551616", None, 400, "Cannot parse"),
    ] {
        let reply = call(path, body.as_ref());
        assert!(reply.0 == status && reply.1.contains(reason), "{path} {body:?}: {reply:?}");
    }

    // The example keeps 1,000 entries before a snapshot.
    let release = json!({ "release": { "token": 0 } });
    thread::scope(|scope| {
        for _ in 0..16 {
            scope.spawn(|| {
                (0..70).for_each(|_| assert_eq!(call("/locks/a", Some(&release)).0, 200))
            });
        }
    });
    let snapshot =
        skiff(&["snapshot", "take", "--nodes", &service.nodes.addresses[0], "--timeout", "25s"]);
    assert!(snapshot.status.success(), "{}", output_text(&snapshot));
    let (status, reason) = call("/feed/0", None);
    assert!(status == 410 && reason.contains("is compacted"), "{status}: {reason}");
}
