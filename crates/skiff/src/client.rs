//! For programs that are not members of a cluster: finds the leader, retries what is safe.

mod admin;
mod backup;
mod cluster;
mod commands;
mod hedging;
mod instances;
mod link;
mod pool;
mod retry;

use std::{fmt, marker::PhantomData, sync::Arc, time::Duration};

use skiff_replica::{
    CommandError, Encoded, Malformed, Queries, ReadError, Refused, StateMachine,
    transport::{Ask, Consistency, Transport},
};
use skiff_tcp::TcpTransport;
use tokio::time::Instant;

use self::{
    cluster::Cluster,
    commands::Command,
    link::Attempt,
    pool::Pool,
    retry::{Policy, Route},
};
use crate::{clock::FOREVER, error::StartError, response::decode_response};

/// Talks to a cluster with machine `M` from outside. Cheap to clone.
///
/// Commands go to the leader, wherever the client happens to ask first. A command is sent again only
/// after an explicit refusal, or [in a session](Self::exactly_once): if the connection breaks before the
/// answer, its outcome is [unknown](CommandError::outcome) and the caller decides. Queries and status have no effect and
/// are retried until the deadline.
///
/// A client keeps to the instance of the cluster that it meets first. While one of its addresses
/// leads to another instance, calls fail with the code `EOTHERINSTANCE`, except those that name a
/// node.
pub struct Client<M> {
    cluster: Arc<Cluster>,
    timeout: Duration,
    /// Its sessions, if commands are given in such.
    sessions: Option<Arc<Pool>>,
    machine: PhantomData<fn() -> M>,
}

impl<M> Clone for Client<M> {
    fn clone(&self) -> Self {
        let (cluster, sessions) = (Arc::clone(&self.cluster), self.sessions.clone());
        Self { cluster, sessions, timeout: self.timeout, machine: PhantomData }
    }
}

impl<M> fmt::Debug for Client<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("addresses", &self.cluster.addresses).finish_non_exhaustive()
    }
}

impl<M> Client<M> {
    /// A client of the nodes at these addresses, over TCP. Some of the cluster are enough: the
    /// leader's address is learnt from them. Where the addresses that the nodes tell lead nowhere, as behind a
    /// gateway, name all nodes by those that do. Connects when it is first used.
    ///
    /// # Errors
    ///
    /// If there is no address, no tokio runtime, or the system gives no random numbers.
    pub fn new<A: Into<String>>(
        cluster: impl Into<String>,
        addresses: impl IntoIterator<Item = A>,
    ) -> Result<Self, StartError> {
        if tokio::runtime::Handle::try_current().is_err() {
            return Err(StartError::NoRuntime);
        }
        Self::over(TcpTransport::builder().build()?, cluster, addresses)
    }

    /// As [`new`](Self::new), over another transport.
    ///
    /// # Errors
    ///
    /// If there is no address, or the system gives no random numbers.
    pub fn over<A: Into<String>>(
        transport: impl Transport + 'static,
        cluster: impl Into<String>,
        addresses: impl IntoIterator<Item = A>,
    ) -> Result<Self, StartError> {
        let addresses = addresses.into_iter().map(Into::into).collect();
        let cluster = Cluster::new(Box::new(transport), cluster.into(), addresses)?;
        let timeout = Duration::from_secs(3);
        let cluster = Arc::new(cluster);
        Ok(Self { cluster, sessions: None, timeout, machine: PhantomData })
    }

    /// The same client with sessions, each of which lives for so long without being used. A command is
    /// given in a session that no other has at the moment, so it can be tried until the deadline,
    /// whatever goes wrong, and is still executed once. The first commands take a step more: to begin
    /// their sessions.
    #[must_use]
    pub fn exactly_once(mut self, session_timeout: Duration) -> Self {
        self.sessions = Some(Pool::new(session_timeout));
        self
    }

    /// Ends the sessions that no command has at the moment. Those that are left expire.
    pub async fn end_sessions(&self) {
        if let Some(sessions) = &self.sessions {
            sessions.end(&self.cluster, Instant::now() + self.timeout).await;
        }
    }

    /// The same client with another time limit for each call. Default: 3 s. More than thirty years are
    /// taken for thirty years, so `Duration::MAX` waits for ever.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout.min(FOREVER);
        self
    }
}

impl<M: StateMachine> Client<M> {
    /// Has a command replicated and applied, and returns the machine's response.
    ///
    /// # Errors
    ///
    /// As [`Node::command`](crate::Node::command); if the connection broke, or the time was up,
    /// after it was sent, the outcome is unknown. At once if every address is none, or that of a
    /// node of another cluster.
    pub async fn command(
        &self,
        command: impl Into<M::Command>,
    ) -> Result<M::Response, CommandError> {
        let command = Command::of::<M>(&command.into())?;
        let deadline = Instant::now() + self.timeout;
        let response = match &self.sessions {
            Some(sessions) => {
                let result = sessions.command(&self.cluster, &command, deadline).await;
                self.cluster.or_without_session(result, &command, deadline).await
            }
            None => self.cluster.command(&command, deadline).await,
        };
        decode_response::<M>(&response?)
    }

    /// As [`command`](Self::command), but tried until the deadline, whatever goes wrong, and still executed
    /// once: it is a session by itself, which costs one entry of the log. After the deadline it is not executed
    /// any more, also by a node that stood still, and until then the cluster keeps what it answered: whoever gives many commands has
    /// [sessions](Self::exactly_once) instead.
    ///
    /// # Errors
    ///
    /// As [`command`](Self::command). The outcome is unknown only if the time was up, or if a
    /// command that [frees space](StateMachine::frees_space) had to be sent without a session
    /// because the leader's disk is full.
    pub async fn command_once(
        &self,
        command: impl Into<M::Command>,
    ) -> Result<M::Response, CommandError> {
        let command = Command::of::<M>(&command.into())?;
        let deadline = Instant::now() + self.timeout;
        let result = self.cluster.single(&command, deadline).await;
        decode_response::<M>(&self.cluster.or_without_session(result, &command, deadline).await?)
    }

    /// Puts a question to the machine of the node that leads.
    ///
    /// # Errors
    ///
    /// If no node answers it in time.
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

    /// As [`query`](Self::query), at the node with this address and no other: with
    /// [`Consistency::Local`], what that node has applied.
    ///
    /// # Errors
    ///
    /// If the node does not answer it in time.
    pub async fn query_at(
        &self,
        address: Option<&str>,
        consistency: Consistency,
        query: M::Query,
    ) -> Result<M::Answer, ReadError>
    where
        M: Queries,
    {
        let undecodable = |error: Malformed| ReadError::Undecodable { reason: error.to_string() };
        let query = query.encode().map_err(undecodable)?;
        let deadline = Instant::now() + self.timeout;
        let ask = Ask::Query { query, consistency };
        let route = address.map_or(Route::Hedged, Route::Node);
        let policy = Policy::Idempotent { maybe_applied: &mut false };
        match self.cluster.retry(&ask, route, policy, deadline).await.1 {
            Attempt::Answered(Err(
                Refused::Stopped { .. } | Refused::NotLeader { leader: None },
            ))
            | Attempt::NotSent
            | Attempt::Lost
            | Attempt::TimedOut => Err(ReadError::Timeout),
            Attempt::Answered(answer) => M::Answer::decode(&answer?).map_err(undecodable),
        }
    }
}
