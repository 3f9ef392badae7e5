//! A host of durable groups, built on openraft with the journal and the network of the raft-rs loop.
//!
//! Each group is a `Raft` with its own tasks, on the callers' runtime. One [thread](io) writes the
//! messages and the entries of all groups in rounds, with one sync per round. Like the raft-rs loop,
//! the host has no timers, recovery or transfers of snapshots.

mod io;
mod link;
// These modules are shared with the main program.
#[path = "../../libraries/openraft/log.rs"]
mod log;
#[path = "../../libraries/openraft/machine.rs"]
mod machine;
#[path = "../../libraries/openraft/types.rs"]
mod types;

use std::{collections::BTreeSet, net::TcpListener, sync::Arc, time::Duration};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use openraft::{Config, async_runtime::WatchReceiver};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use self::{
    io::Writer,
    link::Links,
    log::Log,
    machine::Machine,
    types::{Command, Raft, Types, base_config},
};
use crate::{
    callers::{self, Replica},
    journal::Journal,
    network::Network,
    protocol::{NAMES, Placement},
    requests::Handler,
};

/// Longer than any run, in milliseconds. Without heartbeats, a leader's lease would otherwise end.
const NEVER: u64 = 24 * 3_600_000;
const ELECTION_TIME: Duration = Duration::from_secs(60);

pub(crate) struct OpenraftHost {
    placement: Placement,
    listener: TcpListener,
    groups: Vec<Raft>,
}

impl Replica for Raft {
    fn is_leader(&self) -> bool {
        self.is_leader()
    }

    async fn propose(&self, command: Bytes) -> Result<u64> {
        Ok(self.client_write(Command(command)).await?.data)
    }
}

impl Handler for OpenraftHost {
    async fn handle(&mut self, command: &str, numbers: &[usize]) -> Result<Value> {
        Ok(match (command, numbers) {
            ("start", &[groups]) => json!(self.start(groups).await?),
            ("settle", _) => Value::Null,
            ("load", &[groups, callers, millis]) => {
                json!(callers::run(&self.groups[..groups], callers, millis).await?)
            }
            ("terms", &[groups]) => {
                let term = |group: &Raft| group.metrics().borrow_watched().current_term;
                json!(self.groups[..groups].iter().map(term).sum::<u64>())
            }
            ("tallies", []) => {
                let mut tallies = Vec::new();
                for group in &self.groups {
                    let tally = group.with_state_machine(|it| Box::pin(async { it.tally() }));
                    tallies.push(tally.await?);
                }
                json!(tallies)
            }
            _ => bail!("unknown command {command:?} with {numbers:?}; rebuild group-host"),
        })
    }
}

impl OpenraftHost {
    pub(crate) fn listen(placement: Placement) -> Result<Self> {
        let listener = TcpListener::bind(&placement.listen)?;
        Ok(Self { placement, listener, groups: Vec::new() })
    }

    async fn start(&mut self, count: usize) -> Result<()> {
        let config = Config {
            enable_tick: false,
            // The heartbeat interval is also the timeout of an append.
            heartbeat_interval: NEVER,
            election_timeout_min: 2 * NEVER,
            election_timeout_max: 4 * NEVER,
            max_payload_entries: 4096,
            ..base_config()
        };
        let config = Arc::new(config.validate()?);
        let position = self.placement.position;

        // The peers' frames wait in this channel until all groups exist.
        let (received, frames) = mpsc::unbounded_channel();
        let deliver = move |frame| received.send(frame).context("the host has stopped");
        let network = Network::connect(&self.placement, &self.listener, deliver)?;
        let writer = Writer::start(network, Journal::create(&self.placement.dir)?);
        let links = Links::new(position, writer.clone());
        for group in 0..count {
            let log = Log::new(writer.disk_of(group));
            let id = position as u64;
            let raft = Raft::new(id, Arc::clone(&config), links.of(group), log, Machine::default());
            self.groups.push(raft.await?);
        }
        tokio::spawn(links.receive(frames, self.groups.clone()));

        let members: BTreeSet<u64> = (0..NAMES.len() as u64).collect();
        for group in self.groups.iter().skip(position).step_by(NAMES.len()) {
            group.initialize(members.clone()).await?;
        }
        for group in &self.groups {
            let wait = group.wait(Some(ELECTION_TIME));
            wait.applied_index_at_least(Some(1), "the leader's first entry").await?;
        }
        Ok(())
    }
}
