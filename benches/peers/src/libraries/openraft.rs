//! openraft, called through `Raft::client_write`.

mod log;
mod machine;
mod network;
mod types;

use std::{collections::BTreeSet, fmt, io, sync::Arc, time::Duration};

use anyhow::Result;
use openraft::{
    Config,
    storage::IOFlushed,
    type_config::alias::{EntryOf, VoteOf},
};
use serde::{Deserialize, Serialize};
use tokio::runtime::Builder;

use self::{
    log::{Disk, Log},
    machine::Machine,
    network::Network,
    types::{Command, Raft, Types, base_config},
};
use super::{Cluster, Runtime};
use crate::{
    load::Caller,
    payload::{self, Tally},
};

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// Workers of a separate runtime for the nodes. With 0 they share the callers' runtime.
    workers: usize,
    max_payload_entries: u64,
    /// Whether appends are pipelined with `Raft::stream_append`.
    streamed: bool,
    broadcast_on_append: bool,
}

impl Settings {
    pub(crate) fn candidates(runtime: Runtime, tune: bool) -> Vec<Self> {
        let base = Self {
            workers: 0,
            max_payload_entries: 4096,
            streamed: false,
            broadcast_on_append: false,
        };
        let mut all =
            vec![base, Self { broadcast_on_append: true, ..base }, Self { workers: 1, ..base }];
        if tune {
            all.extend([
                Self { workers: 2, ..base },
                Self { max_payload_entries: 300, ..base },
                Self { streamed: true, ..base },
                Self { streamed: true, workers: 1, ..base },
            ]);
        }
        all.retain(|settings| settings.workers == 0 || runtime == Runtime::TwoWorkers);
        all
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.workers {
            0 => write!(f, "shared runtime")?,
            workers => write!(f, "own {workers}-worker runtime")?,
        }
        write!(f, ", payload {}", self.max_payload_entries)?;
        f.write_str(if self.streamed { ", streamed" } else { "" })?;
        f.write_str(if self.broadcast_on_append { ", early broadcast" } else { "" })
    }
}

#[derive(Clone)]
struct NoDisk;

impl Disk for NoDisk {
    async fn save_vote(&self, _: &VoteOf<Types>) -> io::Result<()> {
        Ok(())
    }

    fn append<'a>(&self, _: impl Iterator<Item = &'a EntryOf<Types>>, flushed: IOFlushed<Types>) {
        flushed.io_completed(Ok(()));
    }
}

pub(crate) struct Nodes {
    /// The first is the leader.
    nodes: Vec<Raft>,
}

impl Nodes {
    pub(crate) async fn start(settings: Settings) -> Result<Self> {
        let nodes = if settings.workers == 0 {
            bootstrap(settings).await?
        } else {
            let mut builder = Builder::new_multi_thread();
            let runtime = builder.worker_threads(settings.workers).enable_all().build()?;
            // Runs until the process exits; a runtime cannot be dropped inside another.
            Box::leak(Box::new(runtime)).spawn(bootstrap(settings)).await??
        };
        Ok(Self { nodes })
    }
}

async fn bootstrap(settings: Settings) -> Result<Vec<Raft>> {
    let config = Config {
        // The heartbeat interval is also the timeout of an append.
        heartbeat_interval: 200,
        election_timeout_min: 2000,
        election_timeout_max: 4000,
        max_payload_entries: settings.max_payload_entries,
        broadcast_submitted_on_append: Some(settings.broadcast_on_append),
        ..base_config()
    };
    let config = Arc::new(config.validate()?);
    let network = Network::new(settings.streamed);
    let mut nodes = Vec::new();
    for id in 0..3 {
        let (config, network) = (Arc::clone(&config), network.clone());
        nodes.push(Raft::new(id, config, network, Log::new(NoDisk), Machine::default()).await?);
    }
    network.connect(&nodes);
    nodes[0].initialize(BTreeSet::from([0, 1, 2])).await?;
    for node in &nodes {
        let wait = node.wait(Some(Duration::from_secs(20)));
        wait.applied_index_at_least(Some(1), "the leader's first entry").await?;
    }
    Ok(nodes)
}

impl Cluster for Nodes {
    type Caller = Writer;

    fn caller(&self) -> Writer {
        Writer { leader: self.nodes[0].clone() }
    }

    async fn tallies(&self) -> Result<Vec<Tally>> {
        let mut tallies = Vec::new();
        for node in &self.nodes {
            let tally = node.with_state_machine(|machine| Box::pin(async { machine.tally() }));
            tallies.push(tally.await?);
        }
        Ok(tallies)
    }
}

pub(crate) struct Writer {
    leader: Raft,
}

impl Caller for Writer {
    const TIMED: bool = false;

    async fn call(&mut self, id: u64) -> Result<u64> {
        let command = Command(payload::raw(id));
        let checksum = command.checksum();
        payload::check_response(checksum, self.leader.client_write(command).await?.data)
    }
}
