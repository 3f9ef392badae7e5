//! More requests than a node can accept.

use std::sync::{
    Arc,
    mpsc::{Receiver, channel},
};

use rustix::process::Signal;
use skiff::{
    Encoded,
    core::NodeId,
    tcp::TcpTransport,
    transport::{
        self, Answer, Ask, Body, Connection, Envelope, Hello, Inbox, Request, Standing, Transport,
    },
};
use skiff_kv::Command;
use tokio::runtime::{self, Runtime};

use crate::{
    cluster::Cluster,
    common::{TIMEOUT, print_line},
};

/// The leader's memory budget. It covers pending remote requests, the cache of recent entries,
/// messages in flight to a follower that does not read, and allocator overhead.
const HELD: usize = 256 << 20;
/// The number of bytes submitted at once, which is four times what a node accepts.
const WAVE: usize = 256 << 20;
const BULK: usize = 64 << 10;
const COUNT: u64 = (WAVE / BULK) as u64;
/// A process that stalls for two seconds loses its connection, possibly before its wave has
/// overloaded the leader. Such a wave proves nothing, so up to this many more follow.
const SPARE_WAVES: usize = 8;

#[test]
fn overloaded_leader_rejects_requests_with_bounded_memory() {
    flood(2);
}

#[test]
#[ignore = "takes a minute"]
fn overloaded_leader_rejects_requests_with_bounded_memory_thirty_times() {
    flood(30);
}

/// One follower is paused throughout, so all messages to it stay queued on the leader.
fn flood(waves: usize) {
    let mut cluster = Cluster::bootstrapped(3);
    let clients = cluster.clients();
    cluster.history.wait_for_more(50);
    let still = (cluster.leader() + 1) % 3;
    let before = [0, 1, 2].map(|node| cluster.resident(node));
    cluster.ask_no_more(still);
    cluster.signal(still, Signal::STOP);
    let mut done = 0;
    let mut busy = 0;
    let mut growth = 0;
    for wave in 0..waves + SPARE_WAVES {
        if wave >= waves && done > 0 && busy > 0 {
            break;
        }
        // On a busy machine, a wave can cost the leader its leadership. Further waves to that node
        // would only be redirected.
        let leader = cluster.until_another_leads(still);
        let crowd = Crowd::before(cluster.address(leader));
        (0..COUNT).for_each(|id| crowd.ask(id));
        for number in 0..COUNT {
            // Every request gets a response, unless an overloaded host loses the connection.
            let answer = match crowd.answers.recv_timeout(2 * TIMEOUT) {
                Ok(Some(answer)) => answer,
                Ok(None) => break,
                Err(_) => {
                    let printed =
                        [0, 1, 2].map(|node| cluster.server(node).lines_so_far().join("\n"));
                    panic!(
                        "silence after {number} answers of wave {wave}: {}",
                        printed.join("\n\n")
                    )
                }
            };
            match answer.result {
                Ok(_) => done += 1,
                Err(refusal) => busy += usize::from(refusal.code == "EBUSY"),
            }
            if number % 64 == 0 {
                growth = growth.max(cluster.resident(leader).saturating_sub(before[leader]));
            }
        }
    }
    cluster.signal(still, Signal::CONT);
    print_line(&format!(
        "{} MiB asked for while a follower stood still: {done} commands done, {busy} refused as too much; the \
         leader's process grew by {} MiB at most",
        (waves * WAVE) >> 20,
        growth >> 20,
    ));
    assert!(done > 0 && busy > 0, "{done} were done, {busy} refused as too much");
    assert!(growth < HELD, "the leader grew by {growth} bytes");
    cluster.verify(clients, "a flood while a follower stood still");
}

/// A connection that sends all its requests at once, without waiting for responses.
struct Crowd {
    connection: Arc<dyn Connection>,
    /// The responses. `None` means that the connection broke.
    answers: Receiver<Option<Answer>>,
    command: bytes::Bytes,
    /// Dropping the transport closes the connection.
    _transport: TcpTransport,
    /// A separate runtime, because the proxies between the nodes run on the cluster's runtime.
    _runtime: Runtime,
}

impl Crowd {
    fn before(address: &str) -> Self {
        let runtime = runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.unwrap();
        let transport = TcpTransport::builder().queue(2 * WAVE).runtime(runtime.handle().clone());
        let transport = transport.build().unwrap();
        let connection = transport.connect(address).unwrap();
        let (sender, answers) = channel();
        let (greet, greeted) = channel();
        connection.listen(Inbox::new(move |signal| match signal {
            transport::Signal::Up => drop(greet.send(())),
            transport::Signal::Received(Envelope { body: Body::Answer(answer), .. }) => {
                drop(sender.send(Some(*answer)));
            }
            transport::Signal::Received(_) => {}
            transport::Signal::Down(_) => drop(sender.send(None)),
        }));
        greeted.recv_timeout(TIMEOUT).unwrap();
        let command = Command::put("flood", vec![7; BULK]).encode().unwrap();
        let _transport = transport;
        let _runtime = runtime;
        let crowd = Self { connection, answers, command, _transport, _runtime };
        let cluster = "skiff".to_owned();
        let standing = Standing::Client;
        crowd.send(Body::Hello(Box::new(Hello { cluster, standing, ..Hello::default() })));
        crowd
    }

    fn send(&self, body: Body) {
        let from = NodeId(0);
        let to = NodeId(0);
        // A broken connection is reported through `answers`.
        let _down = self.connection.send(Envelope { group: 0, from, to, boot: 0, body });
    }

    fn ask(&self, id: u64) {
        let timeout_ms = u64::try_from(TIMEOUT.as_millis()).unwrap();
        let ask = Ask::Command(self.command.clone());
        self.send(Body::Request(Box::new(Request { id, timeout_ms, hops: 0, ask })));
    }
}
