//! One interface to a node of either system.

use std::net::SocketAddr;

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use futures_util::future::try_join_all;
use skiff::Consistency;
use skiff_kv::{Answer, Command, Kv, Query};

use super::{System, etcd::Etcd};

#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    pub(super) is_leader: bool,
    pub(super) applied: u64,
}

/// A summary of one replica's contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct State {
    /// Grows by one with each put: etcd's revision, or Skiff's applied index.
    pub(crate) writes: u64,
    pub(crate) keys: u64,
    pub(super) digest: u64,
}

/// Clones share one connection.
#[derive(Clone)]
pub(crate) enum Client {
    Skiff(Skiff),
    Etcd(Etcd),
}

impl Client {
    pub(super) fn new(system: System, cluster: &str, address: SocketAddr) -> Result<Self> {
        Ok(match system {
            System::Skiff => {
                let address = address.to_string();
                Self::Skiff(Skiff { client: skiff::Client::new(cluster, [&address])?, address })
            }
            _ => Self::Etcd(Etcd::new(address)?),
        })
    }

    pub(crate) async fn put(&mut self, key: String, value: Bytes) -> Result<()> {
        match self {
            Self::Skiff(skiff) => skiff.put(key, value).await,
            Self::Etcd(etcd) => etcd.put(key, value).await,
        }
    }

    /// Loads data: with concurrent puts for Skiff, and one transaction for etcd.
    pub(crate) async fn put_all(&mut self, pairs: Vec<(String, Bytes)>) -> Result<()> {
        match self {
            Self::Skiff(skiff) => {
                let puts = pairs.into_iter().map(|(key, value)| skiff.put(key, value));
                try_join_all(puts).await.map(drop)
            }
            Self::Etcd(etcd) => etcd.put_all(pairs).await,
        }
    }

    /// Reads this node's own copy.
    pub(super) async fn get_local(&mut self, key: String) -> Result<Option<Bytes>> {
        match self {
            Self::Skiff(skiff) => match skiff.query(Query::Get { key }).await? {
                Answer::Value(value) => Ok(value),
                answer => bail!("unexpected answer {answer:?}"),
            },
            Self::Etcd(etcd) => etcd.get(key, true).await,
        }
    }

    pub(super) async fn progress(&mut self) -> Result<Progress> {
        match self {
            Self::Skiff(skiff) => skiff.progress().await,
            Self::Etcd(etcd) => etcd.progress().await,
        }
    }

    pub(super) async fn state(&mut self) -> Result<State> {
        match self {
            Self::Skiff(skiff) => skiff.state().await,
            Self::Etcd(etcd) => etcd.state().await,
        }
    }
}

#[derive(Clone)]
pub(crate) struct Skiff {
    client: skiff::Client<Kv>,
    address: String,
}

impl Skiff {
    async fn put(&self, key: String, value: Bytes) -> Result<()> {
        let response = self.client.command(Command::put(key, value)).await?;
        ensure!(response.is_done(), "the put was rejected: {response:?}");
        Ok(())
    }

    async fn query(&self, query: Query) -> Result<Answer> {
        Ok(self.client.query_at(Some(&self.address), Consistency::Local, query).await?)
    }

    async fn progress(&self) -> Result<Progress> {
        let status = self.client.status(&self.address).await?;
        ensure!(status.is_ready(), "{} is not ready", status.id);
        Ok(Progress { is_leader: status.state == "leader", applied: status.applied })
    }

    async fn state(&self) -> Result<State> {
        let writes = self.progress().await?.applied;
        match (self.query(Query::Len).await?, self.query(Query::Digest).await?) {
            (Answer::Len(keys), Answer::Digest(digest)) => Ok(State { writes, keys, digest }),
            answers => bail!("unexpected answers {answers:?}"),
        }
    }
}
