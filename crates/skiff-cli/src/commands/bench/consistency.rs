//! Compares the cost of `Node::read` at each consistency level, on the leader of three in-memory
//! nodes that are connected over TCP.

use std::{
    hint::black_box,
    time::{Duration, Instant},
};

use serde::Serialize;
use skiff::{Consistency, Node, ReadError};

use super::{
    args::Bench,
    memory::{Counter, NAMES, START_TIMEOUT, leader},
};
use crate::{error::Failure, output};

/// The first level is the baseline.
const LEVELS: [(&str, Consistency); 4] = [
    ("local", Consistency::Local),
    ("lease", Consistency::Lease),
    ("bounded-stale", Consistency::BoundedStale(100)),
    ("linearizable", Consistency::Linearizable),
];
const MAX_CLOCK_DRIFT: f64 = 0.1;
/// The levels take turns this often, so that changes in the machine's speed affect them all.
const TURN: Duration = Duration::from_millis(5);
/// Reads between two looks at the clock, which costs about as much as a local read.
const BATCH: u32 = 64;

/// The result for one level. The field names are a stable JSON interface.
#[derive(Debug, Serialize)]
struct Cost {
    consistency: &'static str,
    rounds: usize,
    /// The median over all rounds.
    ns_per_read: f64,
    ratio_to_local: f64,
}

pub(super) async fn measure(args: &Bench) -> Result<(), Failure> {
    let started = tokio::time::timeout(START_TIMEOUT, start()).await;
    let nodes =
        started.map_err(|_| Failure::failed("the three nodes did not form a cluster"))??;
    // Warm up, and discard the result.
    rounds(&nodes, args.seconds / 5).await?;
    let rounds = rounds(&nodes, args.seconds).await?;
    let median = |level: usize| {
        let mut all: Vec<f64> = rounds.iter().map(|round| round[level]).collect();
        all.sort_by(f64::total_cmp);
        all[all.len() / 2]
    };
    let mut costs = LEVELS.iter().enumerate().map(|(level, (consistency, _))| Cost {
        consistency,
        rounds: rounds.len(),
        ns_per_read: median(level).round(),
        ratio_to_local: (median(level) / median(0) * 1e2).round() / 1e2,
    });
    if args.json {
        return costs.try_for_each(|cost| output::json(&cost));
    }
    let rows = costs.map(|Cost { consistency, rounds, ns_per_read, ratio_to_local }| {
        let ratio = format!("{ratio_to_local:.2}");
        [consistency.to_owned(), rounds.to_string(), ns_per_read.to_string(), ratio]
    });
    let header = ["CONSISTENCY", "ROUNDS", "NS/READ", "RATIO TO LOCAL"];
    output::line(output::table(header, 1..4, rows).trim_fmt());
    Ok(())
}

/// Starts one node, which invites the others, so that the system can choose all ports.
async fn start() -> Result<Vec<Node<Counter>>, Failure> {
    let mut nodes: Vec<Node<Counter>> = Vec::new();
    for name in NAMES {
        let builder = Node::builder().state_machine(Counter::default()).id(name);
        let builder = builder.listen("127.0.0.1:0").in_memory().lease_reads(MAX_CLOCK_DRIFT);
        let builder = if nodes.is_empty() { builder.bootstrap() } else { builder };
        let node = builder.start().await.map_err(Failure::start)?;
        if let Some((first, address)) = nodes.first().zip(node.address()) {
            first.add_voter(address).await.map_err(Failure::failed)?;
        }
        node.ready().await.map_err(Failure::failed)?;
        nodes.push(node);
    }
    Ok(nodes)
}

/// The nanoseconds per read of each level, for at least one round. A round counts only if one node
/// leads throughout.
async fn rounds(
    nodes: &[Node<Counter>],
    duration: Duration,
) -> Result<Vec<[f64; LEVELS.len()]>, Failure> {
    let started = Instant::now();
    let mut rounds = Vec::new();
    while rounds.is_empty() || started.elapsed() < duration {
        let leader = leader(nodes).await?;
        let term = leader.term();
        let mut round = [0.0; LEVELS.len()];
        // Each round starts with another level.
        for level in (0..LEVELS.len()).map(|turn| (turn + rounds.len()) % LEVELS.len()) {
            round[level] = turn(&leader, LEVELS[level].1).await.map_err(Failure::failed)?;
        }
        if leader.term() == term {
            rounds.push(round);
        }
    }
    Ok(rounds)
}

/// Reads for one `TURN`, and returns the nanoseconds per read.
async fn turn(leader: &Node<Counter>, consistency: Consistency) -> Result<f64, ReadError> {
    let started = Instant::now();
    let mut reads = 0;
    loop {
        for _ in 0..BATCH {
            black_box(leader.read(black_box(consistency), |counter| counter.count).await?);
        }
        reads += BATCH;
        let elapsed = started.elapsed();
        if elapsed >= TURN {
            return Ok(elapsed.as_secs_f64() * 1e9 / f64::from(reads));
        }
    }
}
