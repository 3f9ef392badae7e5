//! The least that a host of durable groups must do, built on raft-rs.
//!
//! One thread steps all groups in rounds. For example, if commands for 300 groups are waiting, a
//! round sends one frame of 300 appends to each peer, and stores the 300 entries with one sync.
//!
//! Frames and the journal have checksums. There are no timers, recovery, snapshots, backpressure or
//! isolation of state machines, so the rate is an upper bound for a real host.

mod engine;
mod group;

use std::{
    net::TcpListener,
    sync::mpsc::{self, Sender},
    thread,
};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use serde_json::{Value, json};
use tokio::sync::oneshot;

use self::{
    engine::{Engine, Input},
    group::{Group, Status},
};
use crate::{
    callers::{self, Replica},
    journal::Journal,
    network::Network,
    protocol::{NAMES, Placement},
    requests::Handler,
    wait,
};

const STOPPED: &str = "the raft-rs loop does not run";

pub(crate) struct Floor {
    placement: Placement,
    listener: TcpListener,
    groups: Vec<Handle>,
}

#[derive(Clone)]
struct Handle {
    group: usize,
    /// Without timers, the first leader never changes.
    is_leader: bool,
    engine: Sender<Input>,
}

impl Replica for Handle {
    fn is_leader(&self) -> bool {
        self.is_leader
    }

    async fn propose(&self, command: Bytes) -> Result<u64> {
        let (reply, response) = oneshot::channel();
        self.engine.send(Input::Propose { group: self.group, command, reply }).context(STOPPED)?;
        response.await.context(STOPPED)
    }
}

impl Handler for Floor {
    async fn handle(&mut self, command: &str, numbers: &[usize]) -> Result<Value> {
        Ok(match (command, numbers) {
            ("start", &[groups]) => json!(self.start(groups).await?),
            ("settle", _) => Value::Null,
            ("load", &[groups, callers, millis]) => {
                json!(callers::run(&self.groups[..groups], callers, millis).await?)
            }
            ("terms", &[groups]) => {
                json!(self.status().await?[..groups].iter().map(|group| group.term).sum::<u64>())
            }
            ("tallies", []) => {
                self.status().await?.iter().map(|group| json!(group.tally)).collect()
            }
            _ => bail!("unknown command {command:?} with {numbers:?}; rebuild group-host"),
        })
    }
}

impl Floor {
    pub(crate) fn listen(placement: Placement) -> Result<Self> {
        let listener = TcpListener::bind(&placement.listen)?;
        Ok(Self { placement, listener, groups: Vec::new() })
    }

    async fn start(&mut self, count: usize) -> Result<()> {
        let (sender, inbox) = mpsc::channel();
        let position = self.placement.position;
        let mut groups = Vec::new();
        for group in 0..count {
            let is_leader = group % NAMES.len() == position;
            groups.push(Group::new(group, position, is_leader)?);
            self.groups.push(Handle { group, is_leader, engine: sender.clone() });
        }
        let deliver = move |frame| sender.send(Input::Frame(frame)).context(STOPPED);
        let network = Network::connect(&self.placement, &self.listener, deliver)?;
        let engine = Engine::new(groups, network, Journal::create(&self.placement.dir)?);
        thread::spawn(move || {
            // The waiting callers fail when the engine is dropped.
            if let Err(error) = engine.run(&inbox) {
                eprintln!("the raft-rs loop failed: {error:#}");
            }
        });
        let have_leaders = async || {
            let groups = self.status().await?;
            ensure!(groups.iter().all(|group| group.has_leader), "a group has no leader");
            Ok(())
        };
        wait::until("the elections", have_leaders).await
    }

    async fn status(&self) -> Result<Vec<Status>> {
        let (reply, status) = oneshot::channel();
        let engine = &self.groups.first().context(STOPPED)?.engine;
        engine.send(Input::Status(reply)).context(STOPPED)?;
        status.await.context(STOPPED)
    }
}
