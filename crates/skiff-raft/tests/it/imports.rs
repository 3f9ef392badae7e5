//! Nodes that start with imported data create a cluster only if that data is equal.

use std::{num::NonZeroU64, time::Duration};

use skiff::{Node, transport::MemoryNetwork};
use tokio::time::{sleep, timeout};

const NAMES: [&str; 3] = ["a", "b", "c"];

/// Starts three nodes with these hashes of their imports. 0 means no import.
async fn start(hashes: [u64; 3]) -> Vec<Node> {
    let network = MemoryNetwork::new();
    let mut nodes = Vec::new();
    for (name, hash) in NAMES.into_iter().zip(hashes) {
        let mut builder = Node::builder().id(name).peers(NAMES).transport(network.transport());
        if let Some(hash) = NonZeroU64::new(hash) {
            builder = builder.imported_state(hash);
        }
        nodes.push(builder.start().await.unwrap());
    }
    nodes
}

#[tokio::test(start_paused = true)]
async fn equal_imports_create_one_cluster() {
    for node in start([7; 3]).await {
        timeout(Duration::from_secs(60), node.ready()).await.unwrap().unwrap();
        assert_eq!(node.status().await.voters, 3);
    }
}

#[tokio::test(start_paused = true)]
async fn unequal_or_missing_imports_create_none() {
    // The node `a` would create the cluster.
    for hashes in [[7, 7, 8], [8, 7, 7], [0, 7, 7], [7, 0, 7], [0, 0, 7]] {
        let nodes = start(hashes).await;
        sleep(Duration::from_secs(60)).await;
        for node in &nodes {
            let status = node.status().await;
            assert_eq!(status.instance, None, "{hashes:?}");
            let reasons = status.waiting_for.join("\n");
            assert!(reasons.contains("do not start from the same data"), "{hashes:?}: {reasons}");
        }
    }
}
