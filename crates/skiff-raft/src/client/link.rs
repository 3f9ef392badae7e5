//! A client's connection to one node, and the requests that wait on it.
//!
//! The transport connects and reconnects in the background. On each new connection, both sides send
//! a *hello*. The node's hello names its cluster and instance, and no command is sent before it has
//! arrived. Requests carry an ID, so many can be in flight.
//!
//! An *instance* is one lifetime of a cluster: a restore or a recovery creates a new one, with
//! separate data. The client keeps to the first instance that it meets. A *group* is one of many
//! clusters whose nodes share processes, called *hosts*.
//!
//! A node that shuts down gracefully says so in a further hello. The link then starts no new
//! request except for the status, and sends a *farewell* once its last request has ended. The node
//! waits a limited time for that, so that the requests in flight can finish.

mod signals;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use skiff_replica::{
    InstanceId, Refused,
    core::NodeId,
    transport::{
        Ask, Body, Connection, ConnectionError, Envelope, Inbox, NotSent, Refusal, Request,
        Transport, TransportError,
    },
};
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};

use super::{balancer::Redials, instances::Instances};

/// A failed attempt to connect sends no signal, so a waiting request checks for one this often.
pub(super) const FAILURE_POLL: Duration = Duration::from_millis(20);

/// How long TLS must keep failing, or a group be absent, before requests fail. The next attempts may
/// reach another node behind a load balancer.
const FAILURE_GRACE: Duration = Duration::from_millis(250);

/// Error codes that have no variant in [`Refused`].
pub(super) const OTHER_INSTANCE: &str = "EOTHERINSTANCE";
pub(super) const TLS_FAILED: &str = "ETLS";
pub(super) const TOO_OLD: &str = "ETOOOLD";

/// The encoded response to a request, or the reason for its rejection.
type Answer = Result<Bytes, Refused>;

/// The result of sending a request once.
#[derive(Clone)]
pub(super) enum Attempt {
    Answered(Answer),
    /// The request was not sent, so it had no effect.
    NotSent,
    /// The request was sent, and the connection broke before the response.
    Lost,
    /// The request was sent, and the deadline passed before the response.
    TimedOut,
}

/// What a link shows about the instance that the client met first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    SameInstance,
    OtherInstance,
    /// The node waits to bootstrap or to join, so it may become part of any instance.
    NoInstanceYet,
    /// The host runs no replica of the group.
    Absent,
    /// The address gives no information.
    Unreachable,
}

pub(super) struct Link {
    connection: Arc<dyn Connection>,
    /// The longest request that can be sent, in bytes.
    limit: usize,
    state: Arc<State>,
    redials: Redials,
}

/// The part of a link that the connection's inbox updates.
struct State {
    address: String,
    cluster: String,
    instances: Arc<Instances>,
    /// The node's state machine version.
    version: AtomicU32,
    /// Whether the transport is connected. The node's hello may still be missing.
    connected: AtomicBool,
    /// Whether the node's latest hello named an instance.
    has_instance: AtomicBool,
    /// Whether that hello showed the node as removed from its cluster.
    is_removed: AtomicBool,
    /// Whether that hello came from a host that accepts replicas.
    accepts_replicas: AtomicBool,
    /// When the current series of TLS or absent-group failures was first noticed.
    fails_since: Mutex<Option<Instant>>,
    node: watch::Sender<Node>,
    /// Notified when the node's hello arrives. All links of a client share it, so that a request
    /// can wait for any node.
    on_hello: watch::Sender<()>,
    waiting: Mutex<InFlight>,
}

/// The state of the remote node.
enum Node {
    /// Not connected, or its hello has not arrived.
    Unknown,
    /// Accepts requests, and advertises this address.
    Up(String),
    /// Belongs to the cluster with this name, which is not the client's.
    OtherCluster(String),
    /// Runs a release that this client does not work with. The text gives the ways to upgrade.
    OldRelease(String),
    /// Shutting down, and accepts only status requests.
    Leaving,
    /// Belongs to this instance of the cluster, which is not the one that the client met first.
    OtherInstance(InstanceId),
}

/// The requests that await a response, by ID.
#[derive(Default)]
struct InFlight {
    last_id: u64,
    requests: BTreeMap<u64, oneshot::Sender<Answer>>,
}

/// Ends a request when dropped, so also after a failed send, a timeout or a cancellation.
struct RequestGuard<'a> {
    link: &'a Link,
    id: u64,
}

impl Drop for RequestGuard<'_> {
    fn drop(&mut self) {
        let state = &self.link.state;
        // A response or a lost connection has removed the request already.
        let was_waiting = state.waiting().requests.remove(&self.id).is_some();
        if was_waiting {
            state.send_farewell(&*self.link.connection);
        }
    }
}

impl Link {
    /// Opens a link, which connects in the background and notifies `on_hello` of each handshake.
    pub(super) fn open(
        transport: &dyn Transport,
        address: &str,
        cluster: &str,
        instances: Arc<Instances>,
        on_hello: watch::Sender<()>,
        redials: Redials,
    ) -> Result<Arc<Self>, TransportError> {
        let connection = transport.connect(address)?;
        let state = Arc::new(State {
            address: address.to_owned(),
            cluster: cluster.to_owned(),
            instances,
            version: AtomicU32::new(0),
            connected: AtomicBool::new(false),
            has_instance: AtomicBool::new(false),
            is_removed: AtomicBool::new(false),
            accepts_replicas: AtomicBool::new(false),
            fails_since: Mutex::default(),
            node: watch::channel(Node::Unknown).0,
            on_hello,
            waiting: Mutex::default(),
        });
        // The connection owns the inbox, so a strong reference would form a cycle.
        let to = Arc::clone(&state);
        let weak = Arc::downgrade(&connection);
        connection.listen(Inbox::new(move |signal| {
            if let Some(connection) = weak.upgrade() {
                to.on_signal(&*connection, signal);
            }
        }));
        Ok(Arc::new(Self { connection, limit: transport.envelope_max(), state, redials }))
    }

    /// Waits for the node's hello. Returns whether the node accepts requests by `until`.
    pub(super) async fn wait_up(&self, until: Instant) -> bool {
        let mut node = self.state.node.subscribe();
        while self.final_failure().is_none() {
            let known = node.wait_for(|node| !matches!(node, Node::Unknown));
            let poll = until.min(Instant::now() + FAILURE_POLL);
            if tokio::time::timeout_at(poll, known).await.is_ok() || poll == until {
                break;
            }
        }
        self.is_up()
    }

    /// The error to report if TLS prevents the connection, or the group does not run there.
    pub(super) fn lasting_failure(&self) -> Option<Refused> {
        self.lasting_error().map(connection_refusal)
    }

    /// Like `lasting_failure`, except for a stored group. That may start at any moment, so requests
    /// wait for it as for a node that is down.
    fn final_failure(&self) -> Option<Refused> {
        self.lasting_error().filter(|error| !error.group_stored).map(connection_refusal)
    }

    /// The cause of such a failure, once it has lasted for [`FAILURE_GRACE`].
    fn lasting_error(&self) -> Option<ConnectionError> {
        let is_down = !self.state.connected.load(Ordering::Relaxed);
        let error =
            self.connection.last_error().filter(|error| (error.tls || error.no_group) && is_down);
        let mut since = self.state.fails_since.lock().unwrap_or_else(PoisonError::into_inner);
        *since = error.is_some().then(|| since.unwrap_or_else(Instant::now));
        error.filter(|_| since.is_some_and(|since| since.elapsed() >= FAILURE_GRACE))
    }

    /// The record for a new link to the same address, if that might reach another node and is due.
    pub(super) fn redial(&self) -> Option<Redials> {
        match &*self.state.node.borrow() {
            Node::Up(advertised) if *advertised != self.state.address => {
                self.redials.next(advertised)
            }
            _ => None,
        }
    }

    /// Whether the address may be that of a load balancer, so that a new link may reach another node.
    pub(super) fn may_be_balanced(&self) -> bool {
        let node = self.state.node.borrow();
        let Node::Up(advertised) = &*node else { return false };
        *advertised != self.state.address && !self.redials.has_just_reached(advertised)
    }

    /// The state machine version in the node's latest hello.
    pub(super) fn machine_version(&self) -> u32 {
        self.state.version.load(Ordering::Relaxed)
    }

    /// Whether the node is connected and accepts requests.
    pub(super) fn is_up(&self) -> bool {
        matches!(*self.state.node.borrow(), Node::Up(_))
    }

    pub(super) fn presence(&self) -> Presence {
        let node = self.state.node.borrow();
        match *node {
            Node::Up(_) | Node::Leaving if self.state.has_instance.load(Ordering::Relaxed) => {
                Presence::SameInstance
            }
            Node::Up(_) | Node::Leaving => Presence::NoInstanceYet,
            Node::OtherInstance(_) => Presence::OtherInstance,
            Node::OtherCluster(_) => Presence::Absent,
            Node::OldRelease(_) => Presence::Unreachable,
            Node::Unknown => {
                drop(node);
                let is_absent = self.connection.last_error().is_some_and(|error| error.no_group);
                if is_absent { Presence::Absent } else { Presence::Unreachable }
            }
        }
    }

    /// Whether a request could reach another instance than the client's. A node without an instance
    /// may keep the request until it has bootstrapped a new one.
    pub(super) fn may_join_another_instance(&self) -> bool {
        self.state.instances.first().is_some() && !self.state.has_instance.load(Ordering::Relaxed)
    }

    /// Whether the node is a replica that was removed from its group.
    pub(super) fn is_removed_replica(&self) -> bool {
        self.state.instances.is_group() && self.state.is_removed.load(Ordering::Relaxed)
    }

    /// Whether the node accepts requests and advertises this address.
    pub(super) fn is_at(&self, address: &str) -> bool {
        matches!(&*self.state.node.borrow(), Node::Up(at) if at == address)
    }

    /// Whether the node accepts only status requests: it is shutting down or in another instance.
    pub(super) fn is_status_only(&self) -> bool {
        matches!(*self.state.node.borrow(), Node::OtherInstance(_) | Node::Leaving)
    }

    /// Whether the node's hello can be expected shortly.
    pub(super) fn is_expected(&self) -> bool {
        matches!(*self.state.node.borrow(), Node::Unknown)
            && (self.state.connected.load(Ordering::Relaxed) || self.connection.is_first_attempt())
    }

    /// Whether the host has a replica that has yet to send its hello, such as a stored one.
    pub(super) fn has_silent_replica(&self) -> bool {
        let is_stored = self.connection.last_error().is_some_and(|error| error.group_stored);
        let has_replica = is_stored || self.state.connected.load(Ordering::Relaxed);
        has_replica && matches!(*self.state.node.borrow(), Node::Unknown)
    }

    /// The error to report if the node belongs to another instance.
    pub(super) fn conflict(&self) -> Option<Refused> {
        let is_other = matches!(*self.state.node.borrow(), Node::OtherInstance(_));
        self.refused().filter(|_| is_other)
    }

    /// Sends a command that requires this state machine version. An older node could not tell, and
    /// might silently ignore the fields that it does not know.
    pub(super) async fn submit(&self, ask: Ask, required: u32, deadline: Instant) -> Attempt {
        let address = &self.state.address;
        let version = self.machine_version();
        if version < required {
            let reason = format!(
                "the command requires state machine version {required}, but the node at {address} \
                 has version {version}: upgrade all members first, to a state machine with that \
                 `VERSION`"
            );
            return Attempt::Answered(Err(Refused::UpgradeRequired { reason }));
        }
        self.ask(ask, deadline).await
    }

    /// The failure to report if the transport has connected, but the node's release is too old.
    pub(super) fn old_release(&self) -> Option<ConnectionError> {
        let Node::OldRelease(reason) = &*self.state.node.borrow() else { return None };
        let mut error = ConnectionError::default();
        error.address.clone_from(&self.state.address);
        error.reason.clone_from(reason);
        Some(error)
    }

    /// The error to report if the node belongs to another cluster or instance, if its release is too
    /// old, or if TLS fails.
    pub(super) fn refused(&self) -> Option<Refused> {
        let address = &self.state.address;
        let ours = &self.state.cluster;
        match &*self.state.node.borrow() {
            Node::OtherCluster(theirs) => Some(refusal(
                "EOTHERCLUSTER",
                format!(
                    "the node at {address} belongs to cluster `{theirs}`, this client to `{ours}`"
                ),
            )),
            Node::OtherInstance(theirs) => Some(refusal(
                OTHER_INSTANCE,
                self.state.instances.describe_conflict(*theirs, address),
            )),
            Node::OldRelease(reason) => {
                Some(refusal(TOO_OLD, format!("cannot use the node at {address}: {reason}")))
            }
            Node::Unknown => self.final_failure(),
            Node::Up(_) | Node::Leaving => None,
        }
    }

    /// The error to report if the request starts a replica, and the node is no host that accepts
    /// one. A standalone node does not know the request.
    fn refuse_replica(&self, ask: &Ask) -> Option<Refused> {
        let starts_replica = matches!(ask, Ask::StartReplica { .. });
        if !starts_replica || self.state.accepts_replicas.load(Ordering::Relaxed) {
            return None;
        }
        let address = &self.state.address;
        let message = format!(
            "{address} does not accept replicas: it must be a host whose program calls \
             `HostBuilder::accept_replicas`"
        );
        Some(refusal("ENOTACCEPTING", message))
    }

    /// Sends a request once, and waits for its response until the deadline.
    pub(super) async fn ask(&self, ask: Ask, deadline: Instant) -> Attempt {
        if let Some(refused) = self.refuse_replica(&ask) {
            return Attempt::Answered(Err(refused));
        }
        let left = deadline.saturating_duration_since(Instant::now()).as_millis();
        let timeout_ms = u64::try_from(left).unwrap_or(u64::MAX);
        let (reply, answer) = oneshot::channel();
        // Register before sending, because the response may arrive before `send` returns.
        let Some(id) = self.state.register(reply, &ask) else { return Attempt::NotSent };
        let _guard = RequestGuard { link: self, id };
        let request = Request { id, timeout_ms, hops: 0, ask };
        let request = envelope(Body::Request(Box::new(request)));
        let size = request.content_len();
        let limit = self.limit;
        if let Err(error) = self.connection.send(request) {
            return match error {
                NotSent::TooLarge => Attempt::Answered(Err(Refused::TooLarge { size, limit })),
                NotSent::Down | NotSent::Full => Attempt::NotSent,
            };
        }
        match tokio::time::timeout_at(deadline, answer).await {
            Ok(Ok(answer)) => Attempt::Answered(answer),
            Ok(Err(_)) => Attempt::Lost,
            Err(_) => Attempt::TimedOut,
        }
    }

    pub(super) fn close(&self) {
        self.connection.close();
    }
}

impl InFlight {
    fn register(&mut self, reply: oneshot::Sender<Answer>) -> u64 {
        self.last_id += 1;
        self.requests.insert(self.last_id, reply);
        self.last_id
    }
}

impl State {
    /// Assigns a request ID, unless the node accepts only status requests and this is none. The
    /// node may have begun to shut down, or have been replaced, since the caller chose it.
    fn register(&self, reply: oneshot::Sender<Answer>, ask: &Ask) -> Option<u64> {
        let mut waiting = self.waiting();
        let is_up = matches!(*self.node.borrow(), Node::Up(_));
        (is_up || matches!(ask, Ask::Status)).then(|| waiting.register(reply))
    }

    fn waiting(&self) -> MutexGuard<'_, InFlight> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn connection_refusal(ConnectionError { address, reason, tls, .. }: ConnectionError) -> Refused {
    let code = if tls { TLS_FAILED } else { "EGROUP" };
    refusal(code, format!("cannot connect to {address}: {reason}"))
}

/// A final rejection of a request that was never sent.
pub(super) fn refusal(code: &str, message: String) -> Refused {
    Refused::Other(Box::new(Refusal { code: code.to_owned(), message, ..Refusal::default() }))
}

/// A client's envelope. Clients have no node ID, and need not know the recipient's.
const fn envelope(body: Body) -> Envelope {
    Envelope { group: 0, from: NodeId(0), to: NodeId(0), boot: 0, body }
}
