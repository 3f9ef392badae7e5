//! Enables leases on three nodes, and reads on the leader without a round trip.
//!
//! ```text
//! cargo run -p skiff-raft --example lease_reads
//! ```
//!
//! A lease lasts `min_election_timeout` divided by one plus the drift, here 150 ms / 1.1.

use std::{error::Error, time::Duration};

use skiff::{Consistency, Node, transport::MemoryNetwork};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let network = MemoryNetwork::new();
    let names = ["a", "b", "c"];
    let mut nodes = Vec::new();
    for name in names {
        let builder = Node::builder().lease_reads(0.1);
        nodes.push(builder.id(name).transport(network.transport()).peers(names).start().await?);
    }

    // Wait until a leader holds a lease.
    loop {
        for node in &nodes {
            if let Some(left) = node.status().await.lease_ms {
                let index = node.read(Consistency::Lease, |_| node.applied()).await?;
                println!("{} read index {index}; its lease had {left} ms left", node.id());
                return Ok(());
            }
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
