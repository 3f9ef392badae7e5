//! Three nodes of one Raft library in this process, with memory logs.

pub(crate) mod openraft;
mod pipeline;
pub(crate) mod raft_rs;
pub(crate) mod skiff;

use std::time::Duration;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use tokio::runtime::Builder;

use crate::{
    load::{self, Acknowledged, Caller},
    payload::{self, Encoding, Tally},
    wait,
};

pub(crate) trait Cluster {
    type Caller: Caller;

    /// A caller that sends to the leader.
    fn caller(&self) -> Self::Caller;

    /// The state of each replica.
    async fn tallies(&self) -> Result<Vec<Tally>>;

    fn callers(&self, count: u64) -> Vec<Self::Caller> {
        (0..count).map(|_| self.caller()).collect()
    }

    async fn check(&self, acknowledged: Acknowledged) -> Result<()> {
        let agree = async || payload::check_replicas(&self.tallies().await?, acknowledged);
        wait::until("the replicas to agree", agree).await
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Library {
    Skiff,
    /// One task that keeps `callers` commands in flight.
    SkiffPipelined,
    /// Always sends raw commands.
    Openraft(openraft::Settings),
    RaftRs(raft_rs::Settings),
}

/// The runtime of the callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Runtime {
    TwoWorkers,
    CurrentThread,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Trial {
    pub(crate) library: Library,
    pub(crate) runtime: Runtime,
    pub(crate) encoding: Encoding,
    pub(crate) callers: u64,
    pub(crate) duration: Duration,
}

impl Trial {
    /// Returns commands per second. Leaves the nodes running, so call it in a child process.
    pub(crate) fn run(self) -> Result<f64> {
        let runtime = match self.runtime {
            Runtime::TwoWorkers => {
                Builder::new_multi_thread().worker_threads(2).enable_all().build()
            }
            Runtime::CurrentThread => Builder::new_current_thread().enable_all().build(),
        };
        runtime?.block_on(async {
            match (self.library, self.encoding) {
                (Library::Skiff | Library::SkiffPipelined, Encoding::Raw) => {
                    self.measure_skiff::<skiff::RawTally>().await
                }
                (Library::Skiff | Library::SkiffPipelined, Encoding::Serde) => {
                    self.measure_skiff::<skiff::SerdeTally>().await
                }
                (Library::Openraft(settings), _) => {
                    self.measure(openraft::Nodes::start(settings).await?).await
                }
                (Library::RaftRs(settings), encoding) => {
                    self.measure(raft_rs::Nodes::start(settings, encoding).await?).await
                }
            }
        })
    }

    async fn measure_skiff<M: skiff::Machine>(self) -> Result<f64> {
        let nodes = skiff::Nodes::<M>::start(1).await?;
        if matches!(self.library, Library::Skiff) {
            return self.measure(nodes).await;
        }
        let task = pipeline::run(nodes.caller(), self.callers as usize, self.duration);
        let (per_second, acknowledged) = tokio::spawn(task).await??;
        nodes.check(acknowledged).await?;
        Ok(per_second)
    }

    async fn measure(self, cluster: impl Cluster) -> Result<f64> {
        let outcome = load::for_duration(cluster.callers(self.callers), self.duration).await?;
        cluster.check(outcome.acknowledged).await?;
        Ok(outcome.per_second)
    }
}
