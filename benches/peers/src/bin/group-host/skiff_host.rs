//! A Skiff host with default options.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use futures_util::{
    StreamExt, TryStreamExt,
    future::{join_all, try_join_all},
    stream,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use skiff::{At, Bytes, Consistency, Host, LogTime, Node, Raw, Role, StateMachine};
use tokio::time::sleep;

use crate::{
    callers::{self, Replica},
    load::percentile_ms,
    payload::{self, Tally},
    protocol::{CALLERS, Failover, NAMES, Placement},
    requests::Handler,
    wait,
};

const POLL: Duration = Duration::from_millis(20);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Clone, Default, Serialize, Deserialize)]
struct Machine {
    tally: Tally,
    deadline: Option<LogTime>,
}

impl StateMachine for Machine {
    type Command = Raw;
    type Response = u64;

    fn apply(&mut self, Raw(command): Raw, at: At) -> u64 {
        match &command[..] {
            b"block" => thread::sleep(Duration::MAX),
            b"panic" => std::panic::resume_unwind(Box::new("the benchmark asked for a panic")),
            b"timer" => self.deadline = Some(at.time + DAY),
            _ => {}
        }
        self.tally.apply(payload::checksum(&command))
    }

    fn timer(&self) -> Option<(LogTime, Raw)> {
        Some((self.deadline?, Raw("timer".into())))
    }
}

impl Replica for Node<Machine> {
    fn is_leader(&self) -> bool {
        self.role() == Role::Leader
    }

    async fn propose(&self, command: Bytes) -> Result<u64> {
        Ok(self.command(Raw(command)).await?)
    }
}

pub(crate) struct SkiffHost {
    host: Host,
    placement: Placement,
    nodes: Vec<Node<Machine>>,
}

impl Handler for SkiffHost {
    async fn handle(&mut self, command: &str, numbers: &[usize]) -> Result<Value> {
        Ok(match (command, numbers) {
            ("start", &[groups]) => json!(self.start(groups as u64).await?),
            ("settle", &[seconds]) => json!(self.settle(seconds as u64).await),
            ("load", &[groups, callers, millis]) => {
                json!(callers::run(&self.nodes[..groups], callers, millis).await?)
            }
            ("saturate", &[groups, callers, millis]) => {
                let measured = callers::run(&self.nodes[..groups], callers, millis);
                let neighbour = callers::run(&self.nodes[groups..=groups], CALLERS, millis);
                json!(tokio::try_join!(measured, neighbour)?.0)
            }
            ("crowd", &[groups, millis]) => self.crowd(groups, millis as u64).await,
            ("terms", &[groups]) => json!(self.nodes[..groups].iter().map(Node::term).sum::<u64>()),
            ("tallies", []) => json!(self.tallies().await?),
            ("timers", []) => json!(self.set_timers().await?),
            ("awake", []) => json!(self.host.status().count(|group| !group.asleep)),
            ("block" | "panic", &[group]) => {
                let _stopped = self.nodes[group - 1].submit(Raw(command.to_owned().into()));
                Value::Null
            }
            ("failover", []) => json!(self.failover().await?),
            _ => bail!("unknown command {command:?} with {numbers:?}; rebuild group-host"),
        })
    }
}

impl SkiffHost {
    pub(crate) async fn listen(placement: Placement) -> Result<Self> {
        let host = Host::builder()
            .id(NAMES[placement.position])
            .listen(&placement.listen)
            .advertise(&placement.peers[placement.position])
            .data_dir(&placement.dir)
            .start()
            .await?;
        Ok(Self { host, placement, nodes: Vec::new() })
    }

    async fn start(&mut self, groups: u64) -> Result<()> {
        let start = |group| {
            self.host
                .group(group)
                .state_machine(Machine::default())
                .peers(&self.placement.peers)
                .forward_commands(true)
                .start()
        };
        self.nodes = stream::iter(1..=groups).map(start).buffered(64).try_collect().await?;
        for node in &self.nodes {
            node.ready().await?;
        }
        Ok(())
    }

    /// Waits until all groups have slept for `seconds`. Returns how many this host leads.
    async fn settle(&self, seconds: u64) -> usize {
        let mut since = Instant::now();
        loop {
            let status = self.host.status();
            if status.count(|group| group.running && !(group.asleep && group.ready)) > 0 {
                since = Instant::now();
            } else if since.elapsed().as_secs() >= seconds {
                return status.count(|group| group.leading);
            }
            sleep(10 * POLL).await;
        }
    }

    /// Keeps two large commands in flight in each of the first groups, and a small one in the others.
    async fn crowd(&self, busy_groups: usize, millis: u64) -> Value {
        let end = Instant::now() + Duration::from_millis(millis);
        let write = async |nodes: &[Node<Machine>], bytes, timeout| {
            let call = async |node: &Node<Machine>| {
                let mut results = Vec::new();
                while Instant::now() < end && node.is_leader() {
                    let command = Raw(payload::padded(0, bytes));
                    results.push(node.command_within(command, timeout).await.is_ok());
                    sleep(POLL).await;
                }
                results
            };
            join_all(nodes.iter().map(call)).await.concat()
        };
        let (busy, quiet) = self.nodes.split_at(busy_groups);
        let busy_twice = [busy, busy].concat();
        let (large, small) = tokio::join!(
            write(&busy_twice, 100_000, Duration::from_secs(60)),
            write(quiet, 16, Duration::from_secs(3))
        );
        let failed = |results: &[bool]| results.iter().filter(|is_ok| !**is_ok).count();
        json!({
            "large": large.len(),
            "large_failed": failed(&large),
            "small": small.len(),
            "small_failed": failed(&small),
        })
    }

    async fn tallies(&self) -> Result<Vec<Tally>> {
        let mut tallies = Vec::new();
        for node in &self.nodes {
            tallies.push(node.read(Consistency::Local, |machine| machine.tally).await?);
        }
        Ok(tallies)
    }

    /// Sets the timers of a third of the groups, and waits for the other hosts to set the rest.
    async fn set_timers(&self) -> Result<()> {
        let own = self.nodes.iter().skip(self.placement.position).step_by(NAMES.len());
        try_join_all(own.map(|node| node.propose("timer".into()))).await?;
        for node in &self.nodes {
            let has_timer = async || {
                let deadline = node.read(Consistency::Local, |machine| machine.deadline).await?;
                deadline.context("a group has no timer")
            };
            wait::until("the timers", has_timer).await?;
        }
        Ok(())
    }

    /// Writes to 200 groups after the third host's death, and then waits for all leaders.
    async fn failover(&self) -> Result<Failover> {
        let start = Instant::now();
        let step = self.nodes.len().div_ceil(200);
        let requested = self.nodes.iter().skip(self.placement.position).step_by(step);
        let writes = requested.cloned().map(|node| {
            tokio::spawn(async move {
                // A command that was forwarded to the dead leader fails.
                while node.propose(callers::command(0)).await.is_err() {
                    sleep(POLL).await;
                }
                start.elapsed()
            })
        });
        let mut latencies = try_join_all(writes).await?;
        latencies.sort_unstable();
        for node in &self.nodes {
            while node.leader().is_none_or(|leader| leader.name == NAMES[2]) {
                sleep(POLL).await;
            }
        }
        Ok(Failover {
            writes_p99_ms: if latencies.is_empty() { 0.0 } else { percentile_ms(&latencies, 99) },
            leaders_seconds: start.elapsed().as_secs_f64(),
        })
    }
}
