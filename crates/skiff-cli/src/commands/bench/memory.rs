//! Benchmark of three in-memory nodes that share a runtime with the clients.

use std::time::{Duration, Instant};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skiff::{At, Node, Raw, Role, StateMachine, transport::MemoryNetwork};

use super::{
    args::Bench,
    closed_loop, floor,
    row::{Report, Row},
};
use crate::error::Failure;

const COMMAND_BYTES: usize = 64;
pub(super) const NAMES: [&str; 3] = ["n1", "n2", "n3"];
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(20);

/// Counts commands.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Counter {
    pub(super) count: u64,
}

impl StateMachine for Counter {
    type Command = Raw;
    type Response = u64;

    fn apply(&mut self, _: Raw, _: At) -> u64 {
        self.count += 1;
        self.count
    }
}

pub(crate) async fn measure(args: &Bench, report: Report<'_>) -> Result<(), Failure> {
    for clients in &args.clients {
        let floor = floor::task_wakeup().await?;
        // Use a new cluster for each measurement, because an in-memory log only grows.
        let nodes = start().await?;
        let leader = leader(&nodes).await?;
        let call = move |_| {
            let leader = leader.clone();
            async move {
                let command = Raw(Bytes::copy_from_slice(&[7; COMMAND_BYTES]));
                leader.command(command).await.map(drop).map_err(|error| error.to_string())
            }
        };
        let me = [std::process::id()];
        let measurement = closed_loop::measure(*clients, args.seconds, &me, call).await?;
        report(Row::new("memory", *clients, floor, &measurement))?;
        for node in &nodes {
            node.stop().await.map_err(Failure::failed)?;
        }
    }
    Ok(())
}

async fn start() -> Result<Vec<Node<Counter>>, Failure> {
    let network = MemoryNetwork::new();
    let mut nodes = Vec::new();
    for name in NAMES {
        let builder = Node::builder().state_machine(Counter::default()).id(name);
        let builder = builder.transport(network.transport()).peers(NAMES);
        nodes.push(builder.start().await.map_err(Failure::start)?);
    }
    for node in &nodes {
        let ready = tokio::time::timeout(START_TIMEOUT, node.ready()).await;
        ready.map_err(Failure::failed)?.map_err(Failure::failed)?;
    }
    Ok(nodes)
}

pub(super) async fn leader(nodes: &[Node<Counter>]) -> Result<Node<Counter>, Failure> {
    let deadline = Instant::now() + START_TIMEOUT;
    while Instant::now() < deadline {
        if let Some(leader) = nodes.iter().find(|node| node.role() == Role::Leader) {
            return Ok(leader.clone());
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Err(Failure::failed("no leader was elected"))
}
