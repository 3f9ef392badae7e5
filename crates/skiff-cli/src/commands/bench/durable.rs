//! Benchmarks of three durable child processes: writes, and reads through followers.

use std::{sync::Arc, time::Duration};

use skiff::{Client, Consistency};
use skiff_kv::{Answer, Command, Kv, Query};

use super::{
    args::Bench,
    closed_loop, floor,
    row::{Measurement, Report, Row},
};
use crate::{
    error::Failure,
    local_cluster::{Extra, LocalCluster, NODES},
    output, platform,
};

/// A command that takes longer than this aborts the benchmark.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of distinct keys that are overwritten.
const KEYS: u32 = 4096;
/// Makes a 64-byte command, with a 4-byte key and 3 bytes of framing.
const VALUE_BYTES: usize = 57;

pub(super) struct Setup {
    pub(super) cluster: LocalCluster,
    pub(super) client: Client<Kv>,
    pub(super) leader: usize,
    /// IDs of the processes whose context switches are counted.
    processes: Vec<u32>,
}

impl Setup {
    /// A client for loading data before a measurement. It retries across node failures.
    pub(super) fn retrying_client(&self) -> Client<Kv> {
        self.client.clone().exactly_once(COMMAND_TIMEOUT)
    }

    /// Measures closed-loop writes. The future does not borrow the cluster.
    pub(super) fn writes(
        &self,
        clients: u32,
        duration: Duration,
    ) -> impl Future<Output = Result<Measurement, Failure>> + use<> {
        let client = self.client.clone();
        let processes = self.processes.clone();
        let call = move |number| put(client.clone(), number);
        async move { closed_loop::measure(clients, duration, &processes, call).await }
    }

    pub(super) async fn start(
        args: &Bench,
        options: &[&str],
        extra: Extra,
    ) -> Result<Self, Failure> {
        let mut cluster = LocalCluster::start(args.dir.as_deref(), false, options, extra).await?;
        let dir = cluster.dir();
        let kind = cluster.file_system();
        output::note(format_args!("started three nodes in {} ({kind})", dir.display()));
        let (leader, _) = cluster.leader().await?;
        let client = cluster.client().clone().with_timeout(COMMAND_TIMEOUT);
        let mut processes = cluster.pids();
        processes.push(std::process::id());
        Ok(Self { cluster, client, leader, processes })
    }
}

pub(crate) async fn measure_writes(args: &Bench, report: Report<'_>) -> Result<(), Failure> {
    let mut setup = Setup::start(args, &[], Extra::Nothing).await?;
    let dir = setup.cluster.dir().to_owned();
    for clients in &args.clients {
        let before = floor::durable_command(&dir)?;
        let measurement = setup.writes(*clients, args.seconds).await?;
        // Disk speed varies, so the floor is the mean of a sample before and one after.
        let after = floor::durable_command(&dir)?;
        report(Row::new("durable", *clients, (before + after) / 2, &measurement))?;
        let (leader, status) = setup.cluster.leader().await?;
        let memory = platform::resident_memory(setup.processes[leader]) >> 20;
        output::note(format_args!("leader: last index {}, {memory} MiB resident", status.last));
    }
    Ok(())
}

async fn put(client: Client<Kv>, number: u32) -> Result<(), String> {
    let command = Command::put(key(number), vec![b'v'; VALUE_BYTES]);
    client.command(command).await.map(drop).map_err(|error| error.to_string())
}

pub(crate) async fn measure_reads(args: &Bench, report: Report<'_>) -> Result<(), Failure> {
    let setup = Setup::start(args, &[], Extra::Nothing).await?;
    let retrying_client = setup.retrying_client();
    for number in 0..KEYS {
        put(retrying_client.clone(), number).await.map_err(Failure::failed)?;
    }
    let followers = (0..NODES).filter(|node| *node != setup.leader);
    let followers: Arc<[String]> =
        followers.map(|node| setup.cluster.address(node).to_owned()).collect();
    for clients in &args.clients {
        // Two round trips: client to follower, and follower to leader.
        let before = 2 * floor::round_trip()?;
        let client = setup.client.clone();
        let followers = Arc::clone(&followers);
        let call = move |number: u32| get(client.clone(), Arc::clone(&followers), number);
        let measurement =
            closed_loop::measure(*clients, args.seconds, &setup.processes, call).await?;
        let after = 2 * floor::round_trip()?;
        report(Row::new("reads", *clients, (before + after) / 2, &measurement))?;
    }
    Ok(())
}

async fn get(client: Client<Kv>, followers: Arc<[String]>, number: u32) -> Result<(), String> {
    let at = &followers[number as usize % followers.len()];
    let query = Query::Get { key: key(number) };
    match client.query_at(Some(at), Consistency::Linearizable, query).await {
        Ok(Answer::Value(Some(_))) => Ok(()),
        Ok(answer) => Err(format!("a written key is missing: {answer:?}")),
        Err(error) => Err(error.to_string()),
    }
}

fn key(number: u32) -> String {
    format!("{:04x}", number % KEYS)
}
