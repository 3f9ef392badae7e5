//! Ordered submission, and batching on a multi-thread runtime.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use skiff::{
    CommandError, Consistency, Node, Outcome,
    transport::{Body, Envelope, MemoryNetwork},
};
use skiff_test_support::free_address;
use tokio::task::JoinSet;

use crate::common::{leader, soon, start, three};

#[tokio::test(start_paused = true)]
async fn submitted_commands_run_in_order_even_if_their_results_are_dropped() {
    let nodes = three(&MemoryNetwork::new()).await;
    let leader = leader(&nodes).await;
    let results: Vec<_> = (0..10_000).map(|_| leader.submit(1).unwrap()).collect();
    (0..5_000).for_each(|_| drop(leader.submit(1).unwrap()));
    for (result, count) in results.into_iter().zip(1..) {
        assert_eq!(result.await.unwrap(), count);
    }
    assert_eq!(leader.command(0).await.unwrap(), 15_000);
    leader.stop().await.unwrap();
    let refused = leader.submit(1).unwrap_err();
    assert!(matches!(refused, CommandError::Stopped { outcome: Outcome::NotApplied, .. }));
}

#[tokio::test]
async fn a_full_queue_refuses_a_submission_without_effect() {
    let nodes = start(&MemoryNetwork::new(), &["a"], |b| b.bootstrap().max_queue_bytes(4096)).await;
    nodes[0].command(0).await.unwrap();
    let mut results = Vec::new();
    let refused = loop {
        match nodes[0].submit(1) {
            Ok(result) => results.push(result),
            Err(error) => break error,
        }
    };
    assert!(matches!(refused, CommandError::Busy { .. }), "{refused}");
    let mut last = 0;
    for result in results {
        last = result.await.unwrap();
    }
    assert!(last > 100);
    assert_eq!(nodes[0].read(Consistency::Linearizable, |sum| sum.value).await.unwrap(), last);
}

/// TCP sends large commands on another socket, and each transfer changes the path.
#[tokio::test]
async fn the_order_holds_through_a_follower_with_mixed_sizes_and_transfers() {
    let addresses = [(); 3].map(|()| free_address());
    let mut nodes = Vec::new();
    for (at, address) in addresses.iter().enumerate() {
        let builder =
            Node::builder().id(format!("n{at}")).listen(address).in_memory().forward_commands(true);
        nodes.push(builder.peers(addresses.clone()).start().await.unwrap());
    }
    soon("ready", nodes[0].ready()).await.unwrap();
    let mut window = VecDeque::new();
    let mut last = 0;
    let mut successes = 0;
    let mut transfers = JoinSet::new();
    for number in 0..3_000 {
        if number % 300 == 0 {
            for node in nodes.iter().filter(|node| node.role() == skiff::Role::Leader) {
                let node = node.clone();
                let to = format!("n{}", number / 300 % 3);
                transfers.spawn(async move { node.transfer_leadership(Some(&to)).await });
            }
        }
        let size = if number % 50 == 0 { 100_000 } else { 10 };
        window.push_back(nodes[0].submit(vec![0; size]).unwrap());
        if window.len() > 100
            && let Ok(index) = window.pop_front().unwrap().await
        {
            assert!(index > last, "command {number} was applied at {index}, before {last}");
            last = index;
            successes += 1;
        }
    }
    assert!(successes > 1_000, "{successes}");
}

#[tokio::test]
async fn follower_bounds_in_flight_requests_when_forwarding_a_burst() {
    let network = MemoryNetwork::new();
    let timeout = std::time::Duration::from_secs(5);
    let nodes = start(&network, &["a", "b", "c"], |builder| {
        let builder = builder.min_election_timeout(timeout / 5).max_election_timeout(timeout / 4);
        builder.forward_commands(true).command_timeout(timeout * 12)
    })
    .await;
    let leader = leader(&nodes).await;
    let follower = nodes.iter().find(|node| node.id() != leader.id()).unwrap();
    follower.command(0).await.unwrap();
    let unanswered = Arc::new(AtomicUsize::new(0));
    let most = Arc::new(AtomicUsize::new(0));
    let sent = Arc::clone(&unanswered);
    let peak = Arc::clone(&most);
    network.lose(follower.id(), leader.id(), move |envelope: &Envelope| {
        if let Body::Request(_) = envelope.body {
            peak.fetch_max(sent.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
        }
        false
    });
    network.lose(leader.id(), follower.id(), move |envelope: &Envelope| {
        unanswered.fetch_sub(matches!(envelope.body, Body::Answer(_)).into(), Ordering::Relaxed);
        false
    });
    let results: Vec<_> = (0..20_000).map(|_| follower.submit(1).unwrap()).collect();
    for (result, count) in results.into_iter().zip(1..) {
        assert_eq!(result.await.unwrap(), count);
    }
    assert_eq!(most.load(Ordering::Relaxed), 2048);
}

/// With one worker the order of tasks is reproducible, and a woken task still runs next.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn concurrent_commands_share_appends_on_a_multi_thread_runtime() {
    let network = MemoryNetwork::new();
    let nodes = three(&network).await;
    let leader = leader(&nodes).await;
    let follower = nodes.iter().find(|node| node.id() != leader.id()).unwrap();
    let appends = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&appends);
    network.lose(leader.id(), follower.id(), move |envelope: &Envelope| {
        counted.fetch_add(envelope.is_bulk().into(), Ordering::Relaxed);
        false
    });
    let caller = |leader: Node<_>| async move {
        for _ in 0..100 {
            leader.command(1).await.unwrap();
        }
    };
    (0..64).map(|_| caller(leader.clone())).collect::<JoinSet<_>>().join_all().await;
    let appends = appends.load(Ordering::Relaxed);
    assert!(appends < 6400 / 8, "{appends} appends for 6,400 commands");
}
