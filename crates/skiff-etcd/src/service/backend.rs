//! The node, as the services use it: commands, reads and response headers.

use std::{sync::Arc, time::Duration};

use metrics::Counter;
use skiff::{CommandError, Consistency, Index, Node, ReadError, Role};
use tokio::{
    sync::SetOnce,
    time::{Instant, sleep, timeout},
};
use tonic::Code;
use xxhash_rust::xxh3::xxh3_64;

use super::{User, call_metrics::described_counter, roster::Roster};
use crate::{
    Store,
    error::Error,
    proto::{Command, Outcome, Rejection, ResponseHeader, command::Kind},
    store::{Auth, ROOT, validate},
};

/// The pause before a request that had no effect is tried again.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(10);
const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Ids {
    pub(crate) cluster: u64,
    pub(crate) member: u64,
}

/// Derives a cluster or member ID from an instance or node ID. It is never 0, and fits an `i64`.
pub(crate) fn short_id(id: u128) -> u64 {
    (xxh3_64(&id.to_le_bytes()) >> 1).max(1)
}

#[derive(Debug)]
pub(crate) struct Backend {
    pub(crate) node: Node<Store>,
    /// Set once the node has caught up with its cluster.
    ids: SetOnce<Ids>,
    failures: Counter,
}

impl Backend {
    pub(crate) fn new(node: Node<Store>) -> Self {
        let failures =
            described_counter("etcd_server_proposals_failed_total", "Commands that failed");
        Self { node, ids: SetOnce::new(), failures }
    }

    /// Starts serving clients.
    pub(crate) fn open(&self, ids: Ids) {
        let _already_open = self.ids.set(ids);
    }

    pub(crate) fn is_open(&self) -> bool {
        self.ids.initialized()
    }

    pub(crate) async fn opened(&self) {
        self.ids.wait().await;
    }

    /// Whether the node is outside its cluster, so that waiting for a leader is useless.
    pub(super) fn is_out(&self) -> bool {
        self.node.role() == Role::Idle
    }

    /// Waits until the node can serve. A node that is new, has lost its data or was removed has an
    /// empty or outdated store, so it must not answer even a serializable read.
    pub(crate) async fn check_serving(&self) -> Result<(), Error> {
        if !self.is_open() {
            timeout(self.timeout(), self.ids.wait()).await.map_err(|_| Error::NoLeader)?;
        }
        match self.node.role() {
            Role::Stopped => Err(Error::Stopped),
            Role::Idle => Err(Error::NoLeader),
            _ => Ok(()),
        }
    }

    pub(crate) fn ids(&self) -> Ids {
        self.ids.get().copied().unwrap_or_default()
    }

    pub(crate) fn header(&self, revision: i64) -> Option<ResponseHeader> {
        let Ids { cluster: cluster_id, member: member_id } = self.ids();
        Some(ResponseHeader { cluster_id, member_id, revision, raft_term: self.node.term() })
    }

    /// The header of a response that reads no keys.
    pub(crate) async fn local_header(&self) -> Result<Option<ResponseHeader>, Error> {
        Ok(self.header(self.local().await?.revision()))
    }

    /// The node's current membership, with the reservations in `store`.
    pub(super) async fn roster(&self, store: Store) -> Roster {
        let cluster_id = self.node.instance().map_or(0, |instance| short_id(instance.0));
        Roster { store, status: self.node.status().await, cluster_id }
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.node.options().command_timeout
    }

    /// A clone of this node's store, which may be stale.
    pub(crate) async fn local(&self) -> Result<Store, Error> {
        self.read(Consistency::Local).await
    }

    /// This node's users and roles, which may be stale.
    pub(crate) async fn local_auth(&self) -> Result<Arc<Auth>, Error> {
        Ok(self.node.read(Consistency::Local, |store| Arc::clone(store.auth())).await?)
    }

    /// A clone of the store with every write that was acknowledged before the call.
    pub(crate) async fn latest(&self) -> Result<Store, Error> {
        self.read(Consistency::Linearizable).await
    }

    pub(crate) async fn view(&self, is_serializable: bool) -> Result<Store, Error> {
        self.read(if is_serializable { Consistency::Local } else { Consistency::Linearizable })
            .await
    }

    /// A clone of the store that includes a command. Every failure has an unknown outcome.
    pub(crate) async fn after(&self, outcome: &Outcome) -> Result<Store, Error> {
        // A removed node receives no further entries.
        let removed = async {
            while !self.is_out() {
                sleep(REMOVAL_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            store = self.read(Consistency::AtLeast(Index(outcome.index))) => {
                store.map_err(|_| Error::Timeout)
            }
            () = removed => Err(Error::Timeout),
        }
    }

    /// Clones the store. Retries during a change of leader, for at most the command timeout.
    async fn read(&self, consistency: Consistency) -> Result<Store, Error> {
        let began = Instant::now();
        let mut left = self.timeout();
        loop {
            match self.node.read_within(consistency, left, Store::clone).await {
                Err(ReadError::NotLeader { .. } | ReadError::Disconnected)
                    if left > RETRY_INTERVAL && !self.is_out() => {}
                result => return Ok(result?),
            }
            sleep(RETRY_INTERVAL).await;
            left = self.timeout().saturating_sub(began.elapsed());
        }
    }

    /// Executes a command, and waits until this node has applied it too. Otherwise the client's
    /// next serializable read or new watch could precede its own write.
    pub(crate) async fn execute(&self, user: &User, command: Kind) -> Result<Outcome, Error> {
        let outcome = self.commit(user, command).await?;
        self.conclude(outcome).await
    }

    /// Returns a command's outcome on the leader. This node may not have applied the command yet.
    async fn commit(&self, user: &User, command: Kind) -> Result<Outcome, Error> {
        validate::command(&command)?;
        let command = Command { kind: Some(command), user: user.clone() };
        self.propose(command).await.inspect_err(|_| self.failures.increment(1))
    }

    /// Waits until this node has applied a command, and turns a rejection into an error.
    async fn conclude(&self, outcome: Outcome) -> Result<Outcome, Error> {
        if self.node.applied().0 < outcome.index {
            // A removed node never applies the command, but it serves no later read either.
            let applied = Box::pin(self.after(&outcome)).await.map(drop);
            applied.or_else(|error| if self.is_out() { Ok(()) } else { Err(error) })?;
        }
        match outcome.rejection() {
            Rejection::Accepted => Ok(outcome),
            rejection => Err(rejection.into()),
        }
    }

    /// Executes a command of the node itself, or one whose permissions it has checked.
    pub(crate) async fn execute_as_root(&self, command: Kind) -> Result<Outcome, Error> {
        let outcome = self.commit_as_root(command).await?;
        self.conclude(outcome).await
    }

    /// Like [`Self::execute_as_root`], but returns an accepted command's outcome without waiting
    /// until this node has applied the command.
    pub(super) async fn commit_as_root(&self, command: Kind) -> Result<Outcome, Error> {
        loop {
            let root = self.local_auth().await?.principal(ROOT, None);
            let outcome = self.commit(&root, command.clone()).await?;
            if outcome.rejection() == Rejection::Accepted {
                return Ok(outcome);
            }
            match self.conclude(outcome).await {
                // The secrets were outdated, and this node has now applied the new ones.
                Err(Error::Rejected(Rejection::UserEmpty | Rejection::InvalidToken))
                    if !self.is_out() => {}
                result => return result,
            }
        }
    }

    /// Repeats a command only if it certainly had no effect.
    async fn propose(&self, command: Command) -> Result<Outcome, Error> {
        let began = Instant::now();
        let mut left = self.timeout();
        loop {
            match self.node.command_within(command.clone(), left).await {
                Err(CommandError::NotLeader { .. }) if left > RETRY_INTERVAL && !self.is_out() => {}
                // A node whose files are gone refuses writes as if its disk were full.
                Err(CommandError::Full { reason })
                    if self.node.status().await.unready.is_some() =>
                {
                    return Err(Error::other(Code::Unavailable, format_args!("skiff: {reason}")));
                }
                result => return Ok(result?),
            }
            sleep(RETRY_INTERVAL).await;
            left = self.timeout().saturating_sub(began.elapsed());
        }
    }
}
