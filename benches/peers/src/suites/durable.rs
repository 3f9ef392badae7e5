//! Durable puts to Skiff and etcd: the standard workload, and other shapes of it.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::{CALLERS, ROUNDS, rotated};
use crate::{
    args::Args,
    load::{self, Caller},
    report::{Metric, Report, Row, SKIFF},
    servers::{self, Client, Cluster, ETCD, Environment, Layout, System, Values},
};

pub(super) const KEYS: u64 = 4096;
/// Limits the key space of large values.
const STORE_BYTES: u64 = 32 << 20;
/// Limits the callers of large values.
const IN_FLIGHT_BYTES: u64 = 16 << 20;
pub(super) const SERVER_CPU: Metric = Metric::lower("Server CPU µs");
const SAMPLED_KEYS: usize = 8;

#[derive(Clone, Copy)]
struct Shape {
    name: &'static str,
    nodes: usize,
    value_bytes: u64,
    delay: Duration,
}

const STANDARD: Shape = Shape { name: "", nodes: 3, value_bytes: 256, delay: Duration::ZERO };
const SHAPES: [Shape; 6] = [
    Shape { name: "5 nodes", nodes: 5, ..STANDARD },
    Shape { name: "10 ms link delay", delay: Duration::from_millis(10), ..STANDARD },
    Shape { name: "1 KiB values", value_bytes: 1 << 10, ..STANDARD },
    Shape { name: "16 KiB values", value_bytes: 16 << 10, ..STANDARD },
    Shape { name: "256 KiB values", value_bytes: 256 << 10, ..STANDARD },
    Shape { name: "1 MiB values", value_bytes: 1 << 20, ..STANDARD },
];

pub(super) async fn run(args: &Args, environment: &Environment) -> Report {
    let report = report("durable", "Three processes, durable puts of 256 B");
    let (callers, duration) = (args.callers(&CALLERS), args.duration(2));
    Comparison { args, environment, callers, duration, report }.run(&[STANDARD]).await
}

pub(super) async fn run_shapes(args: &Args, environment: &Environment) -> Report {
    let report = report("shapes", "Durable puts; three nodes and 256 B unless stated");
    let (callers, duration) = (args.callers(&[1, 64]), args.duration(1));
    let shapes = if args.smoke { &SHAPES[..3] } else { &SHAPES };
    Comparison { args, environment, callers, duration, report }.run(shapes).await
}

fn report(name: &'static str, title: &str) -> Report {
    const METRICS: [Metric; 4] =
        [Metric::higher("Puts/s"), Metric::lower("p50 ms"), Metric::lower("p99 ms"), SERVER_CPU];
    let (title, systems) = (title.to_owned(), &[SKIFF, ETCD]);
    Report { name, title, axis: "Callers", systems, metrics: &METRICS, ..Report::default() }
}

struct Comparison<'a> {
    args: &'a Args,
    environment: &'a Environment,
    callers: Vec<u64>,
    duration: Duration,
    report: Report,
}

impl Comparison<'_> {
    async fn run(mut self, shapes: &[Shape]) -> Report {
        for round in 0..self.args.rounds(ROUNDS) {
            for shape in shapes {
                for system in rotated(System::ALL, round) {
                    if let Err(error) = self.measure_cluster(system, *shape).await {
                        self.report.fail(&format!("{} {}", system.name(), shape.name), &error);
                    }
                }
            }
        }
        self.report
    }

    /// Starts a new cluster and measures it with each number of callers.
    async fn measure_cluster(&mut self, system: System, shape: Shape) -> Result<()> {
        let layout = Layout { nodes: shape.nodes, delay: shape.delay, for_restart: false };
        let mut cluster = Cluster::create(self.environment, system, layout)?;
        cluster.start()?;
        let most = IN_FLIGHT_BYTES / shape.value_bytes;
        let mut counts: Vec<u64> = self.callers.iter().map(|count| most.min(*count)).collect();
        counts.dedup();
        for (seed, callers) in (0..).step_by(100).zip(counts) {
            let (row, tune) = (Row::new(shape.name, callers), self.args.tune);
            let candidates = system.connections(callers, tune);
            let shortlist = self.report.shortlist(&row, system.name(), candidates, tune);
            for (seed, connections) in (seed..).zip(shortlist) {
                let values = Values::new(shape.value_bytes as usize, seed);
                let clients = cluster.connect_to_leader(connections.0).await?;
                let result = trial(&cluster, &clients, callers, values, self.duration).await;
                self.report.record(&row, system.name(), &connections.to_string(), result);
            }
        }
        Ok(())
    }
}

/// Measures puts, and checks that every replica has them. Returns the rate, p50, p99, the CPU
/// time per put over all nodes, and the bytes that a node wrote per byte of value.
pub(super) async fn trial(
    cluster: &Cluster,
    clients: &[Client],
    callers: u64,
    values: Values,
    duration: Duration,
) -> Result<Vec<f64>> {
    // With a multiple of the callers, each key has one writer and so a known final value.
    let keys = KEYS.min(STORE_BYTES / values.bytes() as u64).next_multiple_of(callers);
    let writer = |client: &Client| Writer { client: client.clone(), keys, values: values.clone() };
    let writers = clients.iter().cycle().take(callers as usize).map(writer).collect();
    let before = cluster.agreed_state().await?;
    let (cpu, written) = (cluster.cpu_micros()?, cluster.mean_written_bytes()?);
    let outcome = load::for_duration(writers, duration).await?;
    let (cpu, written) = (cluster.cpu_micros()? - cpu, cluster.mean_written_bytes()? - written);
    let applied = cluster.agreed_state().await?.writes - before.writes;
    let acknowledged = outcome.acknowledged.count;
    ensure!(applied >= acknowledged, "{acknowledged} puts acknowledged, {applied} applied");
    for id in outcome.last_ids.iter().take(SAMPLED_KEYS) {
        cluster.check_value(&servers::key(id % keys), &values.get(*id)).await?;
    }
    let [cpu, written] =
        [cpu, written / values.bytes() as f64].map(|all| all / acknowledged as f64);
    Ok(vec![outcome.per_second, outcome.latency_ms(50), outcome.latency_ms(99), cpu, written])
}

struct Writer {
    client: Client,
    keys: u64,
    values: Values,
}

impl Caller for Writer {
    const TIMED: bool = true;

    async fn call(&mut self, id: u64) -> Result<u64> {
        self.client.put(servers::key(id % self.keys), self.values.get(id)).await.map(|()| id)
    }
}
