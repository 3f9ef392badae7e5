//! A client's connection to one node, and the requests that wait on it.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
};

use bytes::Bytes;
use skiff_replica::{
    InstanceId, Refused,
    core::NodeId,
    transport::{
        Ask, Body, Connection, Envelope, Hello, Inbox, NotSent, Refusal, Request, Signal, Standing,
        Transport, TransportError,
    },
};
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};

use super::instances::Instances;

/// The encoded response to a request, or the reason for its rejection.
type Answer = Result<Bytes, Refused>;

/// What came of asking a node.
#[derive(Clone)]
pub(super) enum Attempt {
    Answered(Answer),
    /// It was not sent: it had no effect.
    NotSent,
    /// It was sent, and the connection broke before the answer.
    Lost,
    /// It was sent, and the time was up before the answer.
    TimedOut,
}

pub(super) struct Link {
    connection: Arc<dyn Connection>,
    /// The longest request that can be sent, in bytes.
    limit: usize,
    state: Arc<State>,
}

struct State {
    address: String,
    cluster: String,
    instances: Arc<Instances>,
    /// The node's state machine version.
    version: AtomicU32,
    connected: AtomicBool,
    node: watch::Sender<Node>,
    /// Told when the node has said who it is.
    on_hello: watch::Sender<()>,
    waiting: Mutex<InFlight>,
}

/// What is known of the node at the other end.
enum Node {
    /// It is not connected, or has not said who it is.
    Unknown,
    /// It can be asked, and says that it is at this address.
    Up(String),
    /// It belongs to the cluster of this name, which is not the client's.
    OtherCluster(String),
    /// It is about to stop, and is asked nothing any more but how it is.
    Leaving,
    /// It belongs to this instance of the cluster, which is not the one that the client met first.
    OtherInstance(InstanceId),
}

#[derive(Default)]
struct InFlight {
    last_id: u64,
    requests: HashMap<u64, oneshot::Sender<Answer>>,
}

impl Link {
    /// Opens a link. It establishes itself in the background, and tells `told` each time it has.
    pub(super) fn open(
        transport: &dyn Transport,
        address: &str,
        cluster: &str,
        instances: Arc<Instances>,
        on_hello: watch::Sender<()>,
    ) -> Result<Arc<Self>, TransportError> {
        let connection = transport.connect(address)?;
        let state = Arc::new(State {
            address: address.to_owned(),
            cluster: cluster.to_owned(),
            instances,
            version: AtomicU32::new(0),
            connected: AtomicBool::new(false),
            node: watch::channel(Node::Unknown).0,
            on_hello,
            waiting: Mutex::default(),
        });
        // The connection holds the inbox: a strong reference back would keep both for ever.
        let (to, weak) = (Arc::clone(&state), Arc::downgrade(&connection));
        connection.listen(Inbox::new(move |signal| {
            if let Some(connection) = weak.upgrade() {
                to.on_signal(&*connection, signal);
            }
        }));
        Ok(Arc::new(Self { connection, limit: transport.envelope_max(), state }))
    }

    /// Waits until the node has said who it is. `false` if it has not by then, or is of another
    /// cluster, or of another instance of it.
    pub(super) async fn wait_up(&self, until: Instant) -> bool {
        let mut node = self.state.node.subscribe();
        let known = node.wait_for(|node| !matches!(node, Node::Unknown));
        tokio::time::timeout_at(until, known).await.is_ok() && self.is_up()
    }

    /// Whether the node has said who it is, and the connection still holds.
    pub(super) fn is_up(&self) -> bool {
        matches!(*self.state.node.borrow(), Node::Up(_))
    }

    /// Whether the node can be asked, and says that it is at this address.
    pub(super) fn is_at(&self, address: &str) -> bool {
        matches!(&*self.state.node.borrow(), Node::Up(at) if at == address)
    }

    /// Whether the node is about to stop, or of another instance of the cluster: it can be asked how it
    /// is, no more.
    pub(super) fn is_status_only(&self) -> bool {
        matches!(*self.state.node.borrow(), Node::OtherInstance(_) | Node::Leaving)
    }

    /// Whether the node's hello can be expected shortly.
    pub(super) fn is_expected(&self) -> bool {
        matches!(*self.state.node.borrow(), Node::Unknown)
            && (self.state.connected.load(Ordering::Relaxed) || self.connection.is_first_attempt())
    }

    /// The error to report if the node belongs to another instance.
    pub(super) fn conflict(&self) -> Option<Refused> {
        let is_other = matches!(*self.state.node.borrow(), Node::OtherInstance(_));
        self.refused().filter(|_| is_other)
    }

    /// Sends a command that requires this state machine version. An older node could not tell, and
    /// might silently ignore the fields that it does not know.
    pub(super) async fn submit(&self, ask: Ask, required: u32, deadline: Instant) -> Attempt {
        let (address, version) = (&self.state.address, self.state.version.load(Ordering::Relaxed));
        if version < required {
            let reason = format!(
                "the command requires state machine version {required}, but the node at {address} \
                 has version {version}: upgrade all members first"
            );
            return Attempt::Answered(Err(Refused::UpgradeRequired { reason }));
        }
        self.ask(ask, deadline).await
    }

    /// Why this node is not to be asked, if that is so.
    pub(super) fn refused(&self) -> Option<Refused> {
        let (address, ours) = (&self.state.address, &self.state.cluster);
        match &*self.state.node.borrow() {
            Node::OtherCluster(theirs) => Some(refusal(
                "EOTHERCLUSTER",
                format!(
                    "the node at {address} belongs to cluster `{theirs}`, this client to `{ours}`"
                ),
            )),
            Node::OtherInstance(theirs) => Some(refusal(
                "EOTHERINSTANCE",
                self.state.instances.describe_conflict(*theirs, address),
            )),
            Node::Unknown | Node::Up(_) | Node::Leaving => None,
        }
    }

    pub(super) async fn ask(&self, ask: Ask, deadline: Instant) -> Attempt {
        let left = deadline.saturating_duration_since(Instant::now()).as_millis();
        let timeout_ms = u64::try_from(left).unwrap_or(u64::MAX);
        let (reply, answer) = oneshot::channel();
        let Some(id) = self.state.register(reply, &ask) else { return Attempt::NotSent };
        let request = Request { id, timeout_ms, hops: 0, ask };
        let request = envelope(Body::Request(Box::new(request)));
        let (size, limit) = (request.content_len(), self.limit);
        if let Err(error) = self.connection.send(request) {
            self.state.waiting().requests.remove(&id);
            return match error {
                NotSent::TooLarge => Attempt::Answered(Err(Refused::TooLarge { size, limit })),
                NotSent::Down | NotSent::Full => Attempt::NotSent,
            };
        }
        match tokio::time::timeout_at(deadline, answer).await {
            Ok(Ok(answer)) => Attempt::Answered(answer),
            Ok(Err(_)) => Attempt::Lost,
            Err(_) => {
                self.state.waiting().requests.remove(&id);
                Attempt::TimedOut
            }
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
    /// Numbers a request, unless the node is not to be asked that any more.
    fn register(&self, reply: oneshot::Sender<Answer>, ask: &Ask) -> Option<u64> {
        let mut waiting = self.waiting();
        let leaves = matches!(*self.node.borrow(), Node::Leaving);
        (!leaves || matches!(ask, Ask::Status)).then(|| waiting.register(reply))
    }

    fn waiting(&self) -> MutexGuard<'_, InFlight> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Who said this. The first member met says which instance of the cluster it is about.
    fn classify(&self, hello: Hello) -> Node {
        if hello.cluster != self.cluster {
            return Node::OtherCluster(hello.cluster);
        }
        // A node that has lost its data may not know which it belonged to.
        match hello.instance.map(InstanceId).filter(|one| *one != InstanceId::UNKNOWN) {
            Some(theirs) if self.instances.is_other(theirs, &self.address) => {
                Node::OtherInstance(theirs)
            }
            _ if hello.leaving => Node::Leaving,
            _ => Node::Up(hello.address),
        }
    }

    fn send_hello(&self, connection: &dyn Connection, farewell: bool) {
        let hello = Hello {
            cluster: self.cluster.clone(),
            standing: Standing::Client,
            farewell,
            ..Hello::default()
        };
        // If it cannot be sent the connection is down, and says so.
        let _down = connection.send(envelope(Body::Hello(Box::new(hello))));
    }

    /// Tells a node that is about to stop that nobody here waits for it any more, once that is so.
    fn send_farewell(&self, connection: &dyn Connection) {
        // Whoever asks now must see that it leaves, or be seen here.
        let waiting = self.waiting();
        let leaves = matches!(*self.node.borrow(), Node::Leaving);
        if leaves && waiting.requests.is_empty() {
            self.send_hello(connection, true);
        }
    }

    fn on_signal(&self, connection: &dyn Connection, signal: Signal) {
        match signal {
            Signal::Up => {
                self.connected.store(true, Ordering::Relaxed);
                self.send_hello(connection, false);
            }
            Signal::Received(Envelope { body: Body::Hello(hello), .. }) => {
                self.version.store(hello.machine_version, Ordering::Relaxed);
                self.node.send_replace(self.classify(*hello));
                self.on_hello.send_replace(());
                self.send_farewell(connection);
            }
            Signal::Received(Envelope { body: Body::Answer(answer), .. }) => {
                let mut waiting = self.waiting();
                let reply = waiting.requests.remove(&answer.id);
                let was_last = waiting.requests.is_empty();
                drop(waiting);
                if let Some(reply) = reply {
                    let _gone = reply.send(answer.result.map_err(Into::into));
                }
                if was_last {
                    self.send_farewell(connection);
                }
            }
            Signal::Received(_) => {}
            Signal::Down(_) => {
                self.connected.store(false, Ordering::Relaxed);
                // One of another cluster hangs up: it is still known who it is.
                self.node.send_if_modified(|node| {
                    let was_up =
                        matches!(node, Node::Up(_) | Node::OtherInstance(_) | Node::Leaving);
                    if was_up {
                        *node = Node::Unknown;
                    }
                    was_up
                });
                // Whoever waits notices that its answer will not come.
                self.waiting().requests.clear();
            }
        }
    }
}

/// Nothing was sent, and nothing will be.
pub(super) fn refusal(code: &str, message: String) -> Refused {
    Refused::Other(Box::new(Refusal { code: code.to_owned(), message, ..Refusal::default() }))
}

/// What a client says: it has no incarnation, and need not know that of the other side.
const fn envelope(body: Body) -> Envelope {
    Envelope { group: 0, from: NodeId(0), to: NodeId(0), boot: 0, body }
}
