//! A Skiff host that reads a command from each line of its input, and prints one line of figures.

use std::{
    io,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use futures_util::{StreamExt, TryStreamExt, future::try_join_all, stream};
use serde::{Deserialize, Serialize};
use skiff::{At, Bytes, Host, Node, Raw, Role, StateMachine};
use tokio::{runtime::Builder, time::sleep};

use super::NAMES;
use crate::load::percentile_ms;

const VALUE: &[u8] = &[7; 256];
const POLL: Duration = Duration::from_millis(20);

#[derive(Clone, Default, Serialize, Deserialize)]
struct Count(u64);

impl StateMachine for Count {
    type Command = Raw;
    type Response = u64;

    fn apply(&mut self, Raw(command): Raw, _: At) -> u64 {
        match &command[..] {
            b"block" => thread::sleep(Duration::MAX),
            b"panic" => std::panic::resume_unwind(Box::new("the benchmark asked for a panic")),
            _ => self.0 += 1,
        }
        self.0
    }
}

pub(crate) fn serve(at: usize, peers: &[String], dir: &Path) -> Result<Vec<f64>> {
    Builder::new_current_thread().enable_all().build()?.block_on(async {
        let host = Host::builder().id(NAMES[at]).listen(&peers[at]).data_dir(dir).start().await?;
        let mut nodes: Vec<Node<Count>> = Vec::new();
        while let Some(line) = tokio::task::spawn_blocking(|| io::stdin().lines().next()).await? {
            let line = line?;
            let numbers: Vec<usize> = line.split(' ').filter_map(|it| it.parse().ok()).collect();
            let figures = match (line.split(' ').next().unwrap_or_default(), &numbers[..]) {
                ("start", &[count]) => {
                    let start = |group| {
                        host.group(group)
                            .state_machine(Count(0))
                            .peers(peers)
                            .forward_commands(true)
                            .start()
                    };
                    nodes = stream::iter(1..=count as u64)
                        .map(start)
                        .buffered(64)
                        .try_collect()
                        .await?;
                    for node in &nodes {
                        node.ready().await?;
                    }
                    Vec::new()
                }
                ("settle", quiet) => {
                    let (quiet, mut since) = (*quiet.first().unwrap_or(&0) as u64, Instant::now());
                    loop {
                        if host.status().count(|it| it.running && !(it.asleep && it.ready)) > 0 {
                            since = Instant::now();
                        } else if since.elapsed().as_secs() >= quiet {
                            break;
                        }
                        sleep(10 * POLL).await;
                    }
                    vec![host.status().count(|it| it.leading) as f64]
                }
                ("load", &[groups, callers, millis]) => {
                    load(&nodes[..groups], callers, millis).await?
                }
                ("saturate", &[groups, callers, millis]) => {
                    let (others, hot) = nodes.split_at(groups);
                    tokio::try_join!(load(others, callers, millis), load(&hot[..1], 1024, millis))?
                        .0
                }
                (fault @ ("block" | "panic"), &[group]) => {
                    let _stopped = nodes[group - 1].submit(Raw(fault.to_owned().into()));
                    Vec::new()
                }
                ("failover", []) => failover(&nodes, at).await?,
                _ => bail!("unknown command `{line}`"),
            };
            println!("{figures:?}");
        }
        Ok(Vec::new())
    })
}

/// Runs the callers whose groups this host leads. Returns the rate, p99, and the elections.
async fn load(nodes: &[Node<Count>], callers: usize, millis: usize) -> Result<Vec<f64>> {
    let (length, terms) =
        (Duration::from_millis(millis as u64), || nodes.iter().map(Node::term).sum::<u64>());
    let (start, before) = (Instant::now() + length / 5, terms());
    let led = nodes.iter().cycle().take(callers).filter(|node| node.role() == Role::Leader);
    let callers = led.cloned().map(|node| {
        tokio::spawn(async move {
            let mut latencies = Vec::new();
            while let began = Instant::now()
                && began < start + length
            {
                match node.command(Raw(Bytes::from_static(VALUE))).await {
                    Ok(_) => latencies.extend((began >= start).then(|| began.elapsed())),
                    Err(_) => sleep(POLL).await,
                }
            }
            latencies
        })
    });
    let mut latencies = try_join_all(callers).await?.concat();
    latencies.sort_unstable();
    let p99 = if latencies.is_empty() { 0.0 } else { percentile_ms(&latencies, 99) };
    Ok(vec![latencies.len() as f64 / length.as_secs_f64(), p99, (terms() - before) as f64])
}

/// Follows the third host's death. Returns the p99 until 200 groups have written, and the seconds
/// until all have leaders.
async fn failover(nodes: &[Node<Count>], at: usize) -> Result<Vec<f64>> {
    let start = Instant::now();
    let writes = nodes[at..].iter().step_by(nodes.len().div_ceil(200)).cloned().map(|node| {
        tokio::spawn(async move {
            while node.command(Raw(Bytes::from_static(VALUE))).await.is_err() {
                sleep(POLL).await;
            }
            start.elapsed()
        })
    });
    let mut latencies = try_join_all(writes).await?;
    latencies.sort_unstable();
    for node in nodes {
        while node.leader().is_none_or(|leader| leader.name == NAMES[2]) {
            sleep(POLL).await;
        }
    }
    Ok(vec![percentile_ms(&latencies, 99), start.elapsed().as_secs_f64()])
}
