//! A client for programs outside the cluster. It finds the leader, and retries when that is safe.

mod admin;
mod backup;
mod balancer;
mod cluster;
mod commands;
mod discovery;
mod forwarding;
mod groups;
mod hedging;
mod instances;
mod link;
pub(crate) mod moves;
mod newest;
mod retry;
mod sessions;

use std::{fmt, marker::PhantomData, sync::Arc, time::Duration};

use skiff_replica::{
    CommandError, Encoded, Malformed, Queries, ReadError, Refused, StateMachine,
    transport::{Ask, ConnectionError, Consistency, Transport, TransportError},
};
use skiff_tcp::{Address, TcpBuilder, TcpTransport};
use tokio::time::Instant;

pub use self::moves::{MoveError, MoveProgress};
use self::{
    cluster::Cluster,
    commands::Command,
    link::Attempt,
    retry::{Policy, Route},
    sessions::CommandRoute,
};
use crate::{
    IntoCommand, Options,
    clock::FOREVER,
    error::StartError,
    key::keyed,
    response::decode_response,
    session_pool::{Pool, SessionRoute},
};

/// A client of a cluster with state machine `M`. Cheap to clone.
///
/// Commands are redirected to the leader. A command is resent only after an explicit rejection, or
/// [in a session](Self::exactly_once). Otherwise, if the connection breaks before the response, its
/// [outcome](CommandError::outcome) is unknown and the caller decides. Queries and status requests
/// have no effect, and are retried until the deadline.
///
/// A client keeps to the instance of the cluster that it meets first. While one of its addresses
/// leads to another instance, calls fail with the code `EOTHERINSTANCE`, except those that name a
/// node. The instance of a [group](Self::group) can be replaced.
pub struct Client<M> {
    /// Requests use [`target`](Self::target) instead, which may choose the successor of this.
    cluster: Arc<Cluster>,
    /// Set for a group's handle that was made while the group's instance was not connected.
    choice: Option<Arc<groups::Choice>>,
    groups: Arc<groups::Groups>,
    timeout: Duration,
    /// Replaces `timeout` for membership changes, which wait until a new member has caught up.
    change_timeout: Duration,
    /// The session pool, if commands use sessions.
    sessions: Option<Arc<Pool>>,
    machine: PhantomData<fn() -> M>,
}

impl<M> Clone for Client<M> {
    fn clone(&self) -> Self {
        Self {
            cluster: Arc::clone(&self.cluster),
            choice: self.choice.clone(),
            groups: Arc::clone(&self.groups),
            sessions: self.sessions.clone(),
            ..*self
        }
    }
}

impl<M> fmt::Debug for Client<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("addresses", &self.cluster.addresses).finish_non_exhaustive()
    }
}

impl<M> Client<M> {
    /// Creates a TCP client, which connects on first use. A subset of the members' addresses is
    /// enough, because they report the leader's address. If the advertised addresses are
    /// unreachable, list a reachable address for every node, or that of a TCP load balancer.
    ///
    /// # Errors
    ///
    /// If `addresses` is empty or holds an invalid [`Address`], there is no tokio runtime, or the
    /// system's random source fails.
    pub fn new<A: Into<String>>(
        cluster: impl Into<String>,
        addresses: impl IntoIterator<Item = A>,
    ) -> Result<Self, StartError> {
        Self::over_tcp(TcpTransport::builder(), cluster.into(), addresses)
    }

    /// Like [`new`](Self::new), with mutual TLS. The certificate names the cluster, and its
    /// [role](crate::tls::Role) limits the requests: others fail with the code `EDENIED`. If every
    /// node refuses the certificate, requests fail early with the code `ETLS`.
    ///
    /// # Errors
    ///
    /// As [`new`](Self::new).
    #[cfg(feature = "tls")]
    pub fn with_tls<A: Into<String>>(
        tls: crate::Tls,
        addresses: impl IntoIterator<Item = A>,
    ) -> Result<Self, StartError> {
        let cluster = tls.identity().cluster.clone();
        Self::over_tcp(TcpTransport::builder().tls(tls), cluster, addresses)
    }

    fn over_tcp<A: Into<String>>(
        tcp: TcpBuilder,
        cluster: String,
        addresses: impl IntoIterator<Item = A>,
    ) -> Result<Self, StartError> {
        if tokio::runtime::Handle::try_current().is_err() {
            return Err(StartError::NoRuntime);
        }
        let addresses: Vec<String> = addresses.into_iter().map(Into::into).collect();
        let addresses = Address::list(&addresses.join(",")).map_err(TransportError::from)?;
        Self::with_transport(tcp.build()?, cluster, addresses)
    }

    /// Why the latest attempt to connect to each unreachable node failed. It explains a timeout.
    #[must_use]
    pub fn connection_errors(&self) -> Vec<ConnectionError> {
        let chosen = self.choice.as_ref().and_then(|choice| choice.cluster.get());
        chosen.unwrap_or(&self.cluster).connection_errors()
    }

    /// Like [`new`](Self::new), with another transport.
    ///
    /// # Errors
    ///
    /// If `addresses` is empty, or the system's random source fails.
    pub fn with_transport<A: Into<String>>(
        transport: impl Transport + 'static,
        cluster: impl Into<String>,
        addresses: impl IntoIterator<Item = A>,
    ) -> Result<Self, StartError> {
        let addresses = addresses.into_iter().map(Into::into).collect();
        let cluster = Cluster::new(Arc::new(transport), cluster.into(), addresses)?;
        let cluster = Arc::new(cluster);
        let groups = groups::Groups::new(Arc::clone(&cluster));
        Ok(Self {
            cluster,
            choice: None,
            groups,
            sessions: None,
            timeout: Duration::from_secs(3),
            change_timeout: Options::default().change_timeout,
            machine: PhantomData,
        })
    }

    /// Sends commands in sessions that expire after this idle time. Each command has exclusive use
    /// of a session, so it is retried until the deadline after any transient failure and still
    /// executes once. A command that finds no idle session takes an extra round trip to open one.
    #[must_use]
    pub fn exactly_once(mut self, session_timeout: Duration) -> Self {
        self.sessions = Some(Pool::new(session_timeout));
        self
    }

    /// Closes the idle sessions. The others are left to expire.
    pub async fn end_sessions(&self) {
        if let Some(sessions) = &self.sessions {
            let deadline = Instant::now() + self.timeout;
            self.target(deadline).await.end_sessions(sessions, deadline).await;
        }
    }

    /// Sets the timeout for each request. Default: 3 s, and 30 s for a membership change. It is
    /// capped at thirty years, so `Duration::MAX` effectively disables it.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout.min(FOREVER);
        self.change_timeout = self.timeout;
        self
    }
}

impl<M: StateMachine> Client<M> {
    /// Replicates and applies a command, and returns the state machine's response.
    ///
    /// A command that was sent may be appended until the client's timeout, even if the caller has
    /// stopped waiting. That timeout starts only when a node reads the command, so a node that was
    /// paused for a minute can still append it. Use [`command_once`](Self::command_once) for a
    /// command that must not run late.
    ///
    /// # Errors
    ///
    /// As [`Node::command`](crate::Node::command). The outcome is unknown if the connection breaks
    /// or the timeout expires after the command was sent. Fails at once if every address is invalid
    /// or belongs to another cluster.
    pub async fn command<By>(
        &self,
        command: impl IntoCommand<M::Command, By>,
    ) -> Result<M::Response, CommandError> {
        let command = Command::of::<M>(&command.into_command()?)?;
        let deadline = Instant::now() + self.timeout;
        let cluster = self.target(deadline).await;
        let response = match &self.sessions {
            Some(sessions) => {
                let route = CommandRoute { cluster, command: &command };
                let result = sessions.command(&route, &command.bytes, deadline).await;
                cluster.or_without_session(result, &command, deadline).await
            }
            None => cluster.command(&command, deadline).await,
        };
        decode_response::<M>(&response.map_err(|error| cluster.explain(error))?)
    }

    /// Like [`command`](Self::command), but retries until the deadline and still executes once. The
    /// command is its own session, which costs one log entry. It is never executed after the
    /// deadline, even by a node that was paused, and the cluster caches its response until then.
    /// For many commands, use [sessions](Self::exactly_once) instead.
    ///
    /// The call costs a second entry if the leader has written nothing for an election timeout. The
    /// deadline is measured in log time, which stops while there is no leader. For example, if the
    /// cluster has no leader for 3 s, the deadline can be extended by 3 s plus one election
    /// timeout.
    ///
    /// # Errors
    ///
    /// As [`command`](Self::command). The outcome is unknown only after a timeout, or if a command
    /// that [frees space](StateMachine::frees_space) had to be sent without a session because the
    /// leader's disk is full.
    pub async fn command_once<By>(
        &self,
        command: impl IntoCommand<M::Command, By>,
    ) -> Result<M::Response, CommandError> {
        let command = Command::of::<M>(&command.into_command()?)?;
        let deadline = Instant::now() + self.timeout;
        let cluster = self.target(deadline).await;
        let result = cluster.single(&command, deadline).await;
        let result = cluster.or_without_session(result, &command, deadline).await;
        decode_response::<M>(&result.map_err(|error| cluster.explain(error))?)
    }

    /// Executes a command once for each key, like [`Node::command_with_key`](crate::Node::command_with_key).
    ///
    /// # Errors
    ///
    /// As that method.
    pub async fn command_with_key<By>(
        &self,
        command: impl IntoCommand<M::Command, By>,
        key: impl AsRef<[u8]>,
    ) -> Result<M::Response, CommandError> {
        let command = command.into_command()?;
        let fingerprint = command.fingerprint();
        let command = Command::of::<M>(&command)?;
        let ask = keyed(key.as_ref(), fingerprint, command.bytes.clone())?;
        let deadline = Instant::now() + self.timeout;
        let cluster = self.target(deadline).await;
        let result = CommandRoute { cluster, command: &command }.send(ask, deadline).await;
        decode_response::<M>(&result.map_err(|error| cluster.explain(error))?)
    }

    /// Sends a query to the presumed leader's state machine. A follower answers it too.
    ///
    /// The client tries other nodes if that node is down or slow. An answer from a follower does
    /// not weaken a linearizable query, but a [local](Consistency::Local) query can return old
    /// data.
    ///
    /// # Errors
    ///
    /// If no node responds in time.
    ///
    /// The code is `EUNSUPPORTED` if the node was built without
    /// [`answer_queries`](crate::Builder::answer_queries).
    pub async fn query(
        &self,
        consistency: Consistency,
        query: M::Query,
    ) -> Result<M::Answer, ReadError>
    where
        M: Queries,
    {
        self.query_at(None, consistency, query).await
    }

    /// Like [`query`](Self::query), but only to the node at `address`, if given. With
    /// [`Consistency::Local`], it reads the state that this node has applied.
    ///
    /// Pass the node's address, not its name. If that node is down, the query fails with
    /// `ETIMEOUT`.
    ///
    /// # Errors
    ///
    /// If the node does not respond in time.
    ///
    /// # Example
    ///
    /// This program asks the cluster for a price, and then asks each node:
    ///
    /// ```
    /// use std::{collections::BTreeMap, error::Error};
    ///
    /// use serde::{Deserialize, Serialize};
    /// use skiff::{At, Client, Consistency, Node, Queries, StateMachine, transport::MemoryNetwork};
    ///
    /// #[derive(Clone, Default, Serialize, Deserialize)]
    /// struct Prices(BTreeMap<String, u32>);
    ///
    /// impl StateMachine for Prices {
    ///     type Command = (String, u32);
    ///     type Response = ();
    ///
    ///     fn apply(&mut self, (product, price): (String, u32), _: At) {
    ///         self.0.insert(product, price);
    ///     }
    /// }
    ///
    /// impl Queries for Prices {
    ///     /// The name of a product.
    ///     type Query = String;
    ///     type Answer = Option<u32>;
    ///
    ///     fn query(&self, product: String) -> Option<u32> {
    ///         self.0.get(&product).copied()
    ///     }
    /// }
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn Error>> {
    ///     let network = MemoryNetwork::new();
    ///     // On a `MemoryNetwork`, a node's name is also its address.
    ///     let names = ["a", "b", "c"];
    ///     let mut nodes = Vec::new();
    ///     for name in names {
    ///         let builder = Node::builder().state_machine(Prices::default()).answer_queries();
    ///         nodes.push(builder.id(name).transport(network.transport()).peers(names).start().await?);
    ///     }
    ///     for node in &nodes {
    ///         node.replayed().await?;
    ///     }
    ///     let client = Client::<Prices>::with_transport(network.transport(), "skiff", names)?;
    ///     client.command_once(("tea".to_owned(), 10)).await?;
    ///
    ///     let price = client.query(Consistency::Linearizable, "tea".into()).await?;
    ///     println!("the cluster answers {price:?}");
    ///     assert_eq!(price, Some(10));
    ///
    ///     for address in names {
    ///         let price = client.query_at(Some(address), Consistency::Linearizable, "tea".into()).await?;
    ///         println!("{address} answers {price:?}");
    ///         assert_eq!(price, Some(10));
    ///     }
    ///     Ok(())
    /// }
    /// ```
    pub async fn query_at(
        &self,
        address: Option<&str>,
        consistency: Consistency,
        query: M::Query,
    ) -> Result<M::Answer, ReadError>
    where
        M: Queries,
    {
        let undecodable = |step: &str, error: Malformed| ReadError::Undecodable {
            reason: format!("cannot {step}: {error}"),
        };
        let query = query.encode().map_err(|error| undecodable("encode it", error))?;
        let deadline = Instant::now() + self.timeout;
        let ask = Ask::Query { query, consistency };
        let route = address.map_or(Route::Hedged, Route::Node);
        let policy = Policy::Idempotent { maybe_applied: &mut false };
        let cluster = self.target(deadline).await;
        match cluster.retry(&ask, route, policy, deadline).await.1 {
            Attempt::Answered(Err(
                Refused::Stopped { .. } | Refused::NotLeader { leader: None },
            ))
            | Attempt::NotSent
            | Attempt::Lost
            | Attempt::TimedOut => match cluster.why_unreachable() {
                Some(reason) => Err(ReadError::Unreachable { reason }),
                None => Err(ReadError::Timeout),
            },
            Attempt::Answered(answer) => {
                M::Answer::decode(&answer?).map_err(|error| undecodable("decode its answer", error))
            }
        }
    }
}
