//! raft-rs, with the event loop, log and response routing that it leaves to the application.

mod log;
mod node;

use std::{fmt, thread, time::Duration};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use self::node::{Input, Node};
use super::{Cluster, Runtime};
use crate::{
    load::Caller,
    payload::{self, Deposit, Encoding, Tally},
    wait,
};

const TICK: Duration = Duration::from_millis(50);

type Inbox = mpsc::UnboundedSender<Input>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Placement {
    /// One task per node, on the callers' runtime.
    Tasks,
    /// One task for all nodes, on the callers' runtime.
    OneTask,
    /// One thread per node.
    Threads,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Settings {
    placement: Placement,
    /// Whether all queued commands are proposed in one message.
    batch_proposals: bool,
    batch_append: bool,
    max_inflight: usize,
    skip_bcast_commit: bool,
}

impl Settings {
    /// No deployment can place its nodes so, and the suite reports it apart.
    pub(crate) fn is_one_task(self) -> bool {
        self.placement == Placement::OneTask
    }

    pub(crate) fn candidates(runtime: Runtime, tune: bool) -> Vec<Self> {
        let base = Self {
            placement: Placement::Tasks,
            batch_proposals: true,
            batch_append: true,
            max_inflight: 256,
            skip_bcast_commit: true,
        };
        let mut all = vec![base, Self { placement: Placement::OneTask, ..base }];
        if tune {
            all.extend([
                Self { placement: Placement::Threads, ..base },
                Self { batch_proposals: false, ..base },
                Self { batch_append: false, ..base },
                Self { max_inflight: 4, ..base },
                Self { skip_bcast_commit: false, ..base },
            ]);
        }
        all.retain(|one| one.placement != Placement::Threads || runtime == Runtime::TwoWorkers);
        all
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.placement {
            Placement::Tasks => "task per node",
            Placement::OneTask => "one task",
            Placement::Threads => "thread per node",
        })?;
        write!(f, ", inflight {}", self.max_inflight)?;
        f.write_str(if self.batch_proposals { "" } else { ", single proposals" })?;
        f.write_str(if self.batch_append { "" } else { ", no batch_append" })?;
        f.write_str(if self.skip_bcast_commit { "" } else { ", commit broadcast" })
    }
}

pub(crate) struct Nodes {
    /// The first belongs to the leader.
    inboxes: Vec<Inbox>,
    encoding: Encoding,
}

impl Nodes {
    pub(crate) async fn start(settings: Settings, encoding: Encoding) -> Result<Self> {
        let (inboxes, receivers): (Vec<_>, Vec<_>) =
            (0..3).map(|_| mpsc::unbounded_channel()).unzip();
        let mut loops = Vec::new();
        for (id, receiver) in (1..).zip(receivers) {
            let node = Node::new(id, settings, encoding, inboxes.clone())?;
            loops.push(async move {
                // The waiting callers fail when the node is dropped.
                if let Err(error) = node.run(receiver).await {
                    eprintln!("raft-rs node {id} failed: {error:#}");
                }
            });
        }
        match settings.placement {
            Placement::Tasks => loops.into_iter().for_each(|run| drop(tokio::spawn(run))),
            Placement::OneTask => drop(tokio::spawn(futures_util::future::join_all(loops))),
            Placement::Threads => {
                for run in loops {
                    let runtime = tokio::runtime::Handle::current();
                    thread::spawn(move || runtime.block_on(run));
                }
            }
        }
        tokio::spawn(tick(inboxes.clone()));
        let is_leader = async || {
            let (reply, answer) = oneshot::channel();
            send(&inboxes[0], Input::IsLeader(reply))?;
            answer.await?.then_some(()).context("the first node is not the leader")
        };
        wait::until("a leader", is_leader).await?;
        Ok(Self { inboxes, encoding })
    }
}

fn send(inbox: &Inbox, input: Input) -> Result<()> {
    inbox.send(input).ok().context("the node has stopped")
}

async fn tick(inboxes: Vec<Inbox>) {
    while inboxes.iter().all(|inbox| inbox.send(Input::Tick).is_ok()) {
        tokio::time::sleep(TICK).await;
    }
}

impl Cluster for Nodes {
    type Caller = Proposer;

    fn caller(&self) -> Proposer {
        Proposer { leader: self.inboxes[0].clone(), encoding: self.encoding }
    }

    async fn tallies(&self) -> Result<Vec<Tally>> {
        let mut tallies = Vec::new();
        for inbox in &self.inboxes {
            let (reply, tally) = oneshot::channel();
            send(inbox, Input::Tally(reply))?;
            tallies.push(tally.await?);
        }
        Ok(tallies)
    }
}

pub(crate) struct Proposer {
    leader: Inbox,
    encoding: Encoding,
}

impl Caller for Proposer {
    const TIMED: bool = false;

    async fn call(&mut self, id: u64) -> Result<u64> {
        let (checksum, command) = match self.encoding {
            Encoding::Raw => {
                let bytes = payload::raw(id);
                (payload::checksum(&bytes), bytes)
            }
            Encoding::Serde => {
                let (deposit, mut bytes) = (Deposit::new(id), Vec::with_capacity(128));
                rmp_serde::encode::write_named(&mut bytes, &deposit)?;
                (deposit.checksum(), bytes.into())
            }
        };
        let (reply, response) = oneshot::channel();
        send(&self.leader, Input::Propose(command, reply))?;
        payload::check_response(checksum, response.await?)
    }
}
