//! Event loops that are delayed by peers, other tasks or callers.

use std::{
    net::TcpListener,
    pin::Pin,
    sync::{Arc, mpsc},
    task::{Context, Waker},
    time::Duration,
};

use skiff::{
    Event, Node,
    core::Message,
    storage::MemoryPersistence,
    transport::{Body, Envelope, MemoryNetwork},
};
use skiff_test_support::free_address;
use tokio::{runtime, sync::watch};

use crate::common::{Counter, NAMES, all_ready, leader, node_on, soon, start, until};

fn is_heartbeat(envelope: &Envelope) -> bool {
    matches!(envelope.body, Body::Raft { message: Message::Append(_), .. })
}

/// Counts the heartbeats from `from` to `to`.
fn count(network: &MemoryNetwork, from: &str, to: &str) -> watch::Receiver<u64> {
    let (counted, count) = watch::channel(0);
    network.lose(from, to, move |envelope| {
        if is_heartbeat(envelope) {
            counted.send_modify(|count| *count += 1);
        }
        false
    });
    count
}

/// Waits for `more` further heartbeats.
async fn so_many_more(count: &mut watch::Receiver<u64>, more: u64) {
    let wanted = *count.borrow() + more;
    soon("heartbeats", count.wait_for(|count| *count >= wanted)).await.unwrap();
}

/// The bug: a starved event loop checked its timer before its queued messages, which caused endless
/// elections on a busy host. Here a follower's driver is blocked for longer than
/// `max_election_timeout` while heartbeats arrive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queue_before_timer() {
    let network = MemoryNetwork::new();
    let own = runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let builder = |name: &str| node_on(&network, name, Counter::default()).peers(NAMES);
    let held = builder("b");
    let held = own.spawn(held.start()).await.unwrap().unwrap();
    let others = [builder("a").start().await.unwrap(), builder("c").start().await.unwrap()];
    let leading = async {
        loop {
            let old = leader(&[held.clone(), others[0].clone(), others[1].clone()]).await;
            if old.id() != held.id() {
                return old;
            }
            // `b` must be a follower, so it is partitioned until it steps down.
            network.cut("b", "a");
            network.cut("b", "c");
            until(&held, |status| status.state != "leader").await;
            network.heal("b", "a");
            network.heal("b", "c");
        }
    };
    let leading = soon("another leads", leading).await;
    until(&held, |status| status.leader.as_deref() == Some(leading.id())).await;

    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
    for to in ["a", "c"] {
        let sender = sender.clone();
        network.lose("b", to, move |envelope| {
            if let Body::Raft { message, .. } = &envelope.body {
                let _gone = sender.send(message.clone());
            }
            false
        });
    }
    let (holding, is_held) = tokio::sync::oneshot::channel();
    let (release, released) = mpsc::channel::<()>();
    own.spawn(async move {
        let _gone = holding.send(());
        let _released = released.recv();
    });
    soon("the loop to stand still", is_held).await.unwrap();
    while receiver.try_recv().is_ok() {}
    let mut events = held.events();
    // Eight heartbeats take at least 350 ms.
    so_many_more(&mut count(&network, leading.id(), "b"), 8).await;
    release.send(()).unwrap();
    loop {
        match soon("a word of it", receiver.recv()).await.unwrap() {
            Message::AppendReply(_) => break,
            Message::PreVote { .. } | Message::Vote { .. } => panic!("it campaigned"),
            _ => {}
        }
    }
    // Any election timeout event was emitted before that reply.
    let mut emitted = std::pin::pin!(async {
        while let Some(event) = events.next().await {
            assert!(!matches!(event, Event::ElectionTimeout), "it thought of campaigning");
        }
    });
    assert!(emitted.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    held.stop().await.unwrap();
    own.shutdown_background();
}

/// The bug: callers' code occupied all threads, and starved the leader's heartbeats. Here twenty
/// thousand callers submit commands and do not poll for the responses, on a single-threaded
/// runtime.
#[tokio::test]
async fn full_executor_keeps_heartbeats() {
    let network = MemoryNetwork::new();
    let nodes = start(&network, &["a", "b", "c"], |builder| {
        let span = Duration::from_secs;
        builder
            .min_election_timeout(span(1))
            .max_election_timeout(span(2))
            .command_timeout(span(60))
    })
    .await;
    all_ready(&nodes).await;
    let leading = soon("a leader", leader(&nodes)).await;
    let term = leading.status().await.term;
    let mut calls: Vec<Pin<Box<_>>> = (0..20_000).map(|_| Box::pin(leading.command(1))).collect();
    for call in &mut calls {
        let mut context = Context::from_waker(Waker::noop());
        assert!(call.as_mut().poll(&mut context).is_pending());
    }
    let other = nodes.iter().find(|node| node.id() != leading.id()).unwrap();
    so_many_more(&mut count(&network, leading.id(), other.id()), 20).await;
    until(&leading, |status| status.applied == status.last).await;
    assert_eq!(soon("one more", leading.command(1)).await.unwrap(), 20_001);
    let mut sums = Vec::new();
    for call in calls {
        sums.push(soon("an answer", call).await.unwrap());
    }
    assert!(sums.into_iter().eq(1..=20_000), "each its own");
    assert_eq!(leading.status().await.term, term);
}

/// The bugs: one event loop waited for a peer request that never returned, and another waited for
/// ever for a peer that refused connections. Here one of three nodes is replaced by a listener that
/// accepts but never reads, then by nothing, and then the node returns.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hung_call_isolated() {
    let addresses: Vec<String> = (0..3).map(|_| free_address()).collect();
    let stores: Vec<_> = (0..3).map(|_| Arc::new(MemoryPersistence::new())).collect();
    let begin = |at: usize| {
        let builder = Node::builder().state_machine(Counter::default()).id(format!("n{at}"));
        let builder = builder.listen(&addresses[at]).persistence(Arc::clone(&stores[at]));
        builder.peers(addresses.iter().cloned()).start()
    };
    let mut nodes = Vec::new();
    for at in 0..3 {
        nodes.push(begin(at).await.unwrap());
    }
    all_ready(&nodes).await;
    let leading = soon("a leader", leader(&nodes)).await;
    let hung = nodes.iter().position(|node| node.id() != leading.id()).unwrap();
    nodes[hung].stop().await.unwrap();

    let listener = TcpListener::bind(&addresses[hung]).unwrap();
    listener.set_nonblocking(true).unwrap();
    let silent = tokio::net::TcpListener::from_std(listener).unwrap();
    let (there, accepted) = tokio::sync::oneshot::channel();
    let silence = tokio::spawn(async move {
        let mut held = vec![silent.accept().await.unwrap()];
        let _gone = there.send(());
        while let Ok(one) = silent.accept().await {
            held.push(one);
        }
    });
    soon("a call that hangs", accepted).await.unwrap();
    for value in 1..=50 {
        assert_eq!(soon("an answer", leading.command(1)).await.unwrap(), value);
    }
    silence.abort();
    assert!(silence.await.unwrap_err().is_cancelled());
    for value in 51..=100 {
        assert_eq!(soon("an answer", leading.command(1)).await.unwrap(), value);
    }
    let back = begin(hung).await.unwrap();
    let last = leading.status().await.committed;
    until(&back, |status| status.applied >= last).await;
    let value = back.read(skiff::Consistency::Local, |machine| machine.value).await.unwrap();
    assert_eq!(value, 100);
}
