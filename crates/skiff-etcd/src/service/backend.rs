//! The node, as the services use it: commands, reads and response headers.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use metrics::Counter;
use prost::Message;
use skiff::{CommandError, Consistency, Index, Node, ReadError, Role, StateMachine};
use tokio::{
    sync::SetOnce,
    time::{Instant, sleep, timeout},
};
use xxhash_rust::xxh3::xxh3_64;

use super::{User, call_metrics::described_counter, roster::Roster};
use crate::{
    Store,
    error::Error,
    lock,
    proto::{
        Command, KeeperRequest, KeeperResponse, Outcome, Rejection, ResponseHeader, command::Kind,
    },
    store::{Auth, ROOT, validate},
};

/// The pause before a request that had no effect is tried again.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// A command outlasts its call by this much, so that the call ends with gRPC's error for its deadline.
const DEADLINE_SLACK: Duration = Duration::from_millis(30);
/// For this time after a refusal as overload, a follower checks its own lag before each command.
const OVERLOAD_MEMORY: Duration = Duration::from_secs(20);
/// That check takes a round trip, so it allows at least this lag.
const LAG_LIMIT_MIN: Duration = Duration::from_millis(250);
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
    /// When a command was last refused as overload.
    overloaded_at: Mutex<Option<Instant>>,
}

impl Backend {
    pub(crate) fn new(node: Node<Store>) -> Self {
        let failures =
            described_counter("etcd_server_proposals_failed_total", "Commands that failed");
        Self { node, ids: SetOnce::new(), failures, overloaded_at: Mutex::default() }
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
        self.execute_until(user, command, None).await
    }

    /// Like [`Self::execute`], for a call with a deadline. The leader refuses a command that would
    /// miss it.
    pub(crate) async fn execute_until(
        &self,
        user: &User,
        command: Kind,
        deadline: Option<Instant>,
    ) -> Result<Outcome, Error> {
        let left = || {
            let left = deadline.map_or(Duration::MAX, |at| at - Instant::now() + DEADLINE_SLACK);
            left.min(self.timeout())
        };
        let overloaded_at = *lock(&self.overloaded_at);
        let frees_space = || Store::frees_space(&command.clone().into());
        if overloaded_at.is_some_and(|at| at.elapsed() < OVERLOAD_MEMORY) && !frees_space() {
            Box::pin(self.check_lag(LAG_LIMIT_MIN.max(left() / 4))).await?;
        }
        let outcome = self.commit(user, command, left()).await?;
        self.conclude(outcome).await
    }

    /// Refuses a command on a follower that lags by more than `limit`. TCP shares a full link unevenly,
    /// so under overload one follower can fall seconds behind the quorum. The leader would admit its
    /// commands, which would use the capacity and then time out while they wait for this node.
    async fn check_lag(&self, limit: Duration) -> Result<(), Error> {
        if self.node.role() == Role::Leader {
            return Ok(());
        }
        match self.node.read_within(Consistency::max_age(limit), limit, |_| ()).await {
            Err(ReadError::Timeout) => Err(Error::TooManyRequests),
            // The command meets any other failure itself.
            _ => Ok(()),
        }
    }

    /// Returns a command's outcome on the leader. This node may not have applied the command yet.
    async fn commit(&self, user: &User, command: Kind, limit: Duration) -> Result<Outcome, Error> {
        validate::command(&command)?;
        let command = Command { kind: Some(command), user: user.clone() };
        self.propose(command, limit).await.inspect_err(|_| self.failures.increment(1))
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
            let outcome = self.commit(&root, command.clone(), self.timeout()).await?;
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

    /// Calls the keeper of the leases. The response is empty if the leader is no keeper yet.
    pub(super) async fn ask_keeper(&self, request: KeeperRequest) -> Result<KeeperResponse, Error> {
        let request = Bytes::from(request.encode_to_vec());
        let began = Instant::now();
        let mut left = self.timeout();
        loop {
            match self.node.call_leader(request.clone(), left).await {
                Err(CommandError::NotLeader { .. }) if left > RETRY_INTERVAL && !self.is_out() => {}
                Err(CommandError::Unsupported { .. }) => return Ok(KeeperResponse::default()),
                result => return Ok(KeeperResponse::decode(result?).unwrap_or_default()),
            }
            sleep(RETRY_INTERVAL).await;
            left = self.timeout().saturating_sub(began.elapsed());
        }
    }

    /// Repeats a command only if it certainly had no effect.
    async fn propose(&self, command: Command, limit: Duration) -> Result<Outcome, Error> {
        let began = Instant::now();
        let mut left = limit;
        loop {
            match self.node.command_within(command.clone(), left).await {
                Err(CommandError::NotLeader { .. }) if left > RETRY_INTERVAL && !self.is_out() => {}
                Err(busy @ CommandError::Busy { .. }) => {
                    *lock(&self.overloaded_at) = Some(Instant::now());
                    return Err(busy.into());
                }
                result => return Ok(result?),
            }
            sleep(RETRY_INTERVAL).await;
            left = limit.saturating_sub(began.elapsed());
        }
    }
}
