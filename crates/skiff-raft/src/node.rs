//! The handle to a running node.

mod address;
mod backup;
mod builder;
mod events;
mod leadership;
mod membership;
mod once;
mod reads;
mod run;
mod session;
mod submitted;

use std::{fmt, marker::PhantomData, net::SocketAddr, sync::Arc, time::Duration};

use skiff_replica::{
    CommandError, CommandMode, CommitStatus, Comparison, EntryPosition, Index, Input, InstanceId,
    Leader, LocalRequest, Outcome, Refused, SnapshotError, Snapshots, Stateless, TakenSnapshot,
    TransferError, core::NodeId, encode_command,
};
use tokio::sync::{broadcast, oneshot};

pub use self::{
    address::IntoAddress,
    builder::{Builder, Idle},
    events::{Events, Watch},
    leadership::{EndSignal, Leadership},
    session::Session,
    submitted::Submitted,
};
use crate::{
    Condition, Consistency, Impact, IntoCommand,
    driver::{
        mailbox::{Message, Request},
        reply,
    },
    error::{NodeError, ReadinessError},
    options::Options,
    response::{decode_commit_status, decode_comparison, decode_taken},
    startup::RunningNode,
    status::{PeerStatus, Status},
};

/// A handle to a running node. Cheap to clone. The node stops when the last handle is dropped.
///
/// # Threads
///
/// A node starts inside a tokio runtime of either flavor. An [isolated](Builder::isolated) node,
/// which is the default except on an in-process transport, has threads of its own:
///
/// | Work | Isolated node | Other node |
/// |---|---|---|
/// | Raft, timers and sockets | The thread `skiff-node` | Tasks on your runtime |
/// | `apply`, queries, the clone for a snapshot | The thread `skiff-machine` | A task on your runtime; a thread for your own [`Snapshots`] |
/// | [Deferred queries](crate::Queries::defer_query) | Your runtime's blocking pool | The same |
/// | Read closures; encoding commands and decoding responses | The calling task | The same |
/// | Log and snapshot files | The threads `skiff-log`, `skiff-segments`, `skiff-monitor` and `skiff-blocking` | The same, with your runtime's blocking pool |
///
/// On an isolated node, a blocked runtime, a slow `apply`, a long read closure or a large clone
/// delays commands, but causes no election. Isolation costs three thread switches for a local
/// command that is not batched with others. The following code still runs on `skiff-node`, and must
/// not block:
///
/// - a custom transport or `LogStore::write`;
/// - the `tracing` subscriber and the `metrics` recorder;
/// - the validation of a command: its decoding, `required_version` and `frees_space`.
///
/// `apply` runs in the context of your runtime, so it can call `tokio::spawn`. Shutting that
/// runtime down ends the node as a crash would, and waits up to 10 s for the node to release its
/// files and its port. Call [`stop`](Self::stop) first to shut down gracefully.
///
/// # Logs
///
/// A node emits `tracing` spans and events, and prints nothing until the program installs a
/// subscriber. Its own events have the target `skiff::story`, and carry its name, term and last log
/// index. The default subscriber of `tracing-subscriber` prints the level `info` and above; its
/// `with_max_level` can limit that to warnings and errors.
///
/// # Blocking calls and async engines
///
/// On the state machine's own thread, tokio's calls for synchronous code work, such as
/// `blocking_send` and `Handle::block_on`. These calls panic if the state machine runs as a task,
/// as a serde state machine does on an in-process transport. In such a test, build the node with
/// `.isolated(true)`.
///
/// To use an async storage engine, keep a `Handle` in the state machine, clone it into snapshot
/// writers, and block on each call:
///
/// ```
/// # struct Database;
/// # impl Database { async fn add(&self, by: u64) -> std::io::Result<u64> { Ok(by) } }
/// struct Engine {
///     runtime: tokio::runtime::Handle,
///     database: Database,
/// }
///
/// impl skiff::StateMachine for Engine {
///     type Command = u64;
///     type Response = u64;
///
///     fn apply(&mut self, by: u64, _: skiff::At) -> u64 {
///         // A local failure must stop this node. As a response, it would make the node diverge.
///         self.runtime.block_on(self.database.add(by)).expect("the database failed")
///     }
/// }
/// ```
///
/// Inside `apply`, do not block on a command or a read of the same node: that request waits for
/// `apply`, so neither would finish. A read closure runs on the calling task and cannot block on
/// the engine. Return a view from the closure, and await the engine outside it.
///
/// # Tests with a paused clock
///
/// An in-process cluster uses tokio's clock, so with `tokio::time::pause` it runs as fast as it can
/// compute. A jump with `advance` looks like a pause of all nodes, and can cause an election. Log
/// time does not count such a pause, so use `sleep` to reach a timer. The clock does not advance by
/// itself while the disk or the state machine's thread is working, for up to 10 s of real time per
/// job.
///
/// A node that starts under a paused clock is not isolated by default. Do not combine a paused
/// clock with `.isolated(true)`: an isolated node uses real time, so the timeouts of `stop` and
/// `ready_within` would expire at once.
///
/// ```
/// use skiff::{Node, Role, transport::MemoryNetwork};
/// use std::time::Duration;
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// // In a #[tokio::test(start_paused = true)], with tokio's `test-util` feature:
/// let (network, names) = (MemoryNetwork::new(), ["a", "b", "c"]);
/// let mut nodes = Vec::new();
/// for name in names {
///     nodes.push(Node::builder().id(name).transport(network.transport()).peers(names).start().await?);
/// }
/// tokio::time::sleep(Duration::from_secs(60)).await;
/// assert!(nodes.iter().any(|node| node.role() == Role::Leader));
/// # Ok(())
/// # }
/// ```
pub struct Node<M: Snapshots = Stateless> {
    pub(crate) shared: Arc<RunningNode>,
    typed: PhantomData<fn() -> M>,
}

impl<M: Snapshots> Clone for Node<M> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), typed: PhantomData }
    }
}

impl<M: Snapshots> fmt::Debug for Node<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("id", &self.shared.name).finish_non_exhaustive()
    }
}

impl Node {
    /// Returns a builder with the default options.
    pub fn builder() -> Builder {
        Builder::new()
    }
}

impl<M: Snapshots> Node<M> {
    fn new(shared: RunningNode) -> Self {
        Self { shared: Arc::new(shared), typed: PhantomData }
    }

    /// The node's name.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.shared.name
    }

    /// The cluster's name.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.shared.options.cluster
    }

    /// The options that the node was started with.
    #[must_use]
    pub fn options(&self) -> &Options {
        &self.shared.options
    }

    /// The address at which other nodes reach this one, if it listens.
    #[must_use]
    pub fn address(&self) -> Option<String> {
        let address = self.shared.status.borrow().address.clone();
        (!address.is_empty()).then_some(address)
    }

    /// The address of the listening socket, if the node has created its own TCP transport.
    /// Internal: it is not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub fn bound_address(&self) -> Option<SocketAddr> {
        self.shared.bound
    }

    /// The node's ID. A node that rejoins gets a new one.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.shared.status.borrow().node_id()
    }

    /// The cluster's instance, once the node is a member.
    #[must_use]
    pub fn instance(&self) -> Option<InstanceId> {
        self.shared.status.borrow().instance()
    }

    /// The current term.
    #[doc(alias = "currentTerm")]
    #[must_use]
    pub fn term(&self) -> u64 {
        self.shared.status.borrow().term
    }

    /// The current leader, if known.
    #[must_use]
    pub fn leader(&self) -> Option<Leader> {
        self.shared.status.borrow().leader()
    }

    /// The other nodes that this node knows of.
    #[must_use]
    pub fn peers(&self) -> Vec<PeerStatus> {
        self.shared.status.borrow().peers.clone()
    }

    /// Adds a peer to bootstrap the cluster with, and returns at once. Each node of a new cluster
    /// must be given all the others before its list closes, which is 10 times
    /// `max_election_timeout` after the last call. On a member, this only supplies an address.
    pub fn join(&self, peer: impl Into<String>) {
        self.shared.mailbox.control(Input::Join { address: peer.into() });
    }

    /// Waits until this node is a member of a cluster and knows its leader. There is no timeout,
    /// because bootstrap waits for the other nodes to be started; see
    /// [`ready_within`](Self::ready_within). [`Status::waiting_for`] and the events show the cause
    /// of a wait.
    ///
    /// Requests also wait for the replay of the log, and so may time out. To wait for a current
    /// state, await [`replayed`](Self::replayed) instead.
    ///
    /// The membership and the leader may change at any time after this returns.
    ///
    /// # Errors
    ///
    /// If the node stops first, or is [removed](NodeError::Removed) or
    /// [superseded](NodeError::Superseded).
    pub async fn ready(&self) -> Result<(), NodeError> {
        self.await_status(Status::is_ready).await
    }

    /// Waits for a status that only a member can reach.
    async fn await_status(&self, is_reached: impl Fn(&Status) -> bool) -> Result<(), NodeError> {
        let mut status = self.shared.status.clone();
        let has_ended = |status: &Status| is_reached(status) || status.exclusion().is_some();
        let ended = async { status.wait_for(has_ended).await.ok().map(|it| it.exclusion()) };
        tokio::select! {
            biased;
            Some(exclusion) = ended => exclusion.map_or(Ok(()), |exclusion| Err(exclusion.into())),
            error = self.stop_error() => Err(error),
        }
    }

    /// Like [`ready`](Self::ready), with a timeout.
    ///
    /// # Errors
    ///
    /// [`NodeError::NotReady`] on timeout; the node keeps trying. Otherwise as
    /// [`ready`](Self::ready).
    pub async fn ready_within(&self, timeout: Duration) -> Result<(), NodeError> {
        match tokio::time::timeout(timeout, self.ready()).await {
            Ok(ready) => ready,
            Err(_) => {
                let Status { mut waiting_for, unready, .. } = self.status().await;
                waiting_for.extend(unready);
                Err(NodeError::NotReady { timeout, waiting_for })
            }
        }
    }

    /// Replicates and applies a command, and returns the state machine's response. On `Ok`, the
    /// command is durable on a majority of the voters.
    ///
    /// Takes at most the [command timeout](crate::Options::command_timeout). If the future is
    /// dropped or times out before the node has appended or forwarded the command, the command has
    /// no effect. Afterwards it may still take effect. A command whose outcome is unknown is never
    /// retried.
    ///
    /// Concurrent calls have no defined order. They share one log write and one message to each
    /// follower, but a single caller does not wait for a batch to fill.
    ///
    /// # Errors
    ///
    /// [`CommandError::outcome`] tells whether the command may have taken effect. A follower
    /// returns [`CommandError::NotLeader`], unless it [forwards](crate::Builder::forward_commands)
    /// commands. [`command_once`](Self::command_once) works on any member, and retries safely.
    ///
    /// The outcome is [`NotApplied`](Outcome::NotApplied) for codes such as `ENOTLEADER`, `EBUSY`,
    /// `ENOSPC`, `ETOOLARGE`, `EUPGRADE`, `EDENIED` and `ETLS`. A call that times out while the
    /// state machine is busy with its committed command has the outcome
    /// [`AppliedResponseLost`](Outcome::AppliedResponseLost), and must not be sent again.
    ///
    /// # Example
    ///
    /// The default state machine responds with the index of the command:
    ///
    /// ```
    /// use skiff::{Node, Outcome};
    ///
    /// #[tokio::main(flavor = "current_thread")]
    /// async fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let node = Node::builder().start().await?;
    ///     node.replayed().await?;
    ///     match node.command("pay 5").await {
    ///         Ok(index) => println!("paid in entry {index}"),
    ///         Err(error) if error.outcome() == Outcome::NotApplied => println!("not paid: {error}"),
    ///         Err(error) => println!("check before retrying: {error}, {:?}", error.position()),
    ///     }
    ///     node.stop().await?;
    ///     Ok(())
    /// }
    /// ```
    #[doc(alias = "ENOTLEADER")]
    pub async fn command<By>(
        &self,
        command: impl IntoCommand<M::Command, By>,
    ) -> Result<M::Response, CommandError> {
        self.command_within(command, self.shared.options.command_timeout).await
    }

    /// Like [`command`](Self::command), with a different timeout.
    ///
    /// # Errors
    ///
    /// As [`command`](Self::command).
    pub async fn command_within<By>(
        &self,
        command: impl IntoCommand<M::Command, By>,
        timeout: Duration,
    ) -> Result<M::Response, CommandError> {
        let submitted = self.enqueue(command.into_command()?, CommandMode::Plain, timeout)?;
        submitted.await
    }

    /// Like [`command`](Self::command), and also returns the command's log index. A read with
    /// [`Consistency::AtLeast`](crate::Consistency::AtLeast) that index sees the command on any node.
    ///
    /// Neither a [`Client`](crate::Client) nor a [`Session`] returns the index of a command. With
    /// those, let `apply` put [`At::index`](crate::At::index) into its response.
    ///
    /// # Errors
    ///
    /// As [`command`](Self::command).
    ///
    /// # Example
    ///
    /// Each node reads the name that was just written:
    ///
    /// ```
    /// use std::error::Error;
    ///
    /// use serde::{Deserialize, Serialize};
    /// use skiff::{At, Consistency, Node, StateMachine, transport::MemoryNetwork};
    ///
    /// #[derive(Clone, Default, Serialize, Deserialize)]
    /// struct Name(String);
    ///
    /// impl StateMachine for Name {
    ///     type Command = String;
    ///     type Response = ();
    ///
    ///     fn apply(&mut self, name: String, _: At) {
    ///         self.0 = name;
    ///     }
    /// }
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn Error>> {
    ///     let network = MemoryNetwork::new();
    ///     let names = ["a", "b", "c"];
    ///     let mut nodes = Vec::new();
    ///     for name in names {
    ///         let builder = Node::builder().state_machine(Name::default()).forward_commands(true);
    ///         nodes.push(builder.id(name).transport(network.transport()).peers(names).start().await?);
    ///     }
    ///     nodes[0].replayed().await?;
    ///
    ///     let ((), index) = nodes[0].command_indexed("Ann").await?;
    ///     for node in &nodes {
    ///         let name = node.read(Consistency::AtLeast(index), |name| name.0.clone()).await?;
    ///         println!("{} reads {name}", node.id());
    ///         assert_eq!(name, "Ann");
    ///     }
    ///     Ok(())
    /// }
    /// ```
    #[doc(alias = "read-your-writes")]
    pub async fn command_indexed<By>(
        &self,
        command: impl IntoCommand<M::Command, By>,
    ) -> Result<(M::Response, Index), CommandError> {
        let submitted = self.enqueue(
            command.into_command()?,
            CommandMode::Indexed,
            self.options().command_timeout,
        )?;
        submitted.indexed().await
    }

    /// Queues a command and returns at once, so that one task can keep thousands of commands in
    /// flight. The returned future yields the result of [`command`](Self::command). Dropping it
    /// does not cancel the command.
    ///
    /// Commands that succeed take effect in the order in which they were submitted to this node,
    /// also if it [forwards](crate::Builder::forward_commands) them. A command that fails does not
    /// stop later ones, and is not retried with another leader. One whose
    /// [outcome](CommandError::outcome) is unknown may take effect at any later time.
    ///
    /// Any change of leader can fail the commands in flight. On a follower that forwards commands,
    /// each switch between commands above and below 16 KiB waits for a round trip.
    ///
    /// # Errors
    ///
    /// If the command cannot be encoded, the node has stopped, or its
    /// [queue](crate::Builder::max_queue_bytes) is full. The command then has no effect. All
    /// other errors come from the future, including [`CommandError::Busy`] if too many earlier
    /// commands are unfinished.
    ///
    /// # Example
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = skiff::Node::builder().start().await?;
    /// let pending = ["a", "b", "c"].map(|command| node.submit(command));
    /// for result in pending {
    ///     println!("{:?}", result?.await?);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Bound the commands in flight, or those that would outlast the command timeout fail as busy:
    ///
    /// ```
    /// use std::collections::VecDeque;
    ///
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = skiff::Node::builder().start().await?;
    /// let mut window = VecDeque::new();
    /// for number in 0..10_000 {
    ///     window.push_back(node.submit(format!("command {number}"))?);
    ///     if window.len() == 1_000 {
    ///         window.pop_front().unwrap().await?;
    ///     }
    /// }
    /// for result in window {
    ///     result.await?;
    /// }
    /// # node.stop().await?;
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "pipeline")]
    pub fn submit<By>(
        &self,
        command: impl IntoCommand<M::Command, By>,
    ) -> Result<Submitted<M::Response>, CommandError> {
        let timeout = self.shared.options.command_timeout;
        let mut submitted = self.enqueue(command.into_command()?, CommandMode::Ordered, timeout)?;
        submitted.0.detach();
        Ok(submitted)
    }

    fn enqueue(
        &self,
        command: M::Command,
        mode: CommandMode,
        timeout: Duration,
    ) -> Result<Submitted<M::Response>, CommandError> {
        self.enqueue_encoded(encode_command::<M>(command)?, mode, timeout)
    }

    #[inline]
    fn enqueue_encoded(
        &self,
        command: bytes::Bytes,
        mode: CommandMode,
        timeout: Duration,
    ) -> Result<Submitted<M::Response>, CommandError> {
        let (reply, answer) = reply::channel();
        let put = self.shared.mailbox.command(command, mode, timeout, reply.erase());
        put.inspect_err(|error| self.shared.calls.refused(error.outcome()))?;
        Ok(Submitted(answer))
    }

    /// Opens a session, in which a command executes once however often it is retried.
    ///
    /// Opening a session costs one log entry, so a session suits a caller that sends many commands.
    ///
    /// # Errors
    ///
    /// As [`command`](Self::command), or [`CommandError::SessionsFull`] at the session limit.
    pub async fn session(&self) -> Result<Session<M>, CommandError> {
        Session::begin(self.clone()).await
    }

    fn shared(&self) -> &RunningNode {
        &self.shared
    }

    /// The node's current status, or its last status if it has stopped.
    ///
    /// The status is the node's own view. For example, a leader that is cut off from the majority
    /// reports itself as leader for up to an election timeout. During that time it commits no
    /// commands and serves no linearizable reads.
    pub async fn status(&self) -> Status {
        let (reply, status) = oneshot::channel();
        let _ended = self.shared.mailbox.request(Request::Status(reply));
        match status.await {
            Ok(status) => status,
            Err(_) => self.shared.status.borrow().clone(),
        }
    }

    /// Adds the application's conditions to the [status](Status::conditions), and so to the probes,
    /// the metrics and `skiff doctor`. They replace the earlier ones from the same `source`.
    pub fn report(&self, source: &'static str, conditions: Vec<Condition>) {
        self.shared.mailbox.put(Message::Conditions(source.to_owned(), conditions));
    }

    /// Sets [`Status::server`]. Internal; not a stable API.
    #[doc(hidden)]
    pub fn report_server(&self) {
        self.shared.mailbox.put(Message::RunByServer);
    }

    /// Sets when the node's own port serves only members. Internal; not a stable API.
    #[doc(hidden)]
    pub fn serve_only_members(&self, rule: skiff_replica::MembersOnly) {
        self.shared.mailbox.notify(skiff_replica::Notice::MembersOnly(rule));
    }

    /// The readiness probe: makes a linearizable read, and returns the node's conditions.
    ///
    /// The probe fails while the node replays its log or has no quorum. Do not restart a node
    /// because it is not ready.
    ///
    /// # Errors
    ///
    /// If a condition is [unready](Impact::Unready), or the read does not succeed within `timeout`.
    #[doc(alias = "health check")]
    pub async fn readiness(&self, timeout: Duration) -> Result<Vec<Condition>, ReadinessError> {
        let check = async {
            let conditions = self.status().await.conditions;
            // The conditions are sorted, with the most severe first.
            if let Some(first) = conditions.first().filter(|one| one.impact == Impact::Unready) {
                return Err(ReadinessError::Condition(first.clone()));
            }
            let read = self.read_within(Consistency::Linearizable, timeout, |_| ()).await;
            read.map_err(ReadinessError::Read)?;
            Ok(conditions)
        };
        let checked = tokio::time::timeout(timeout, check).await;
        checked.unwrap_or(Err(ReadinessError::Timeout(timeout)))
    }

    /// Watches the status. The watch yields the current status at once, then every change of state,
    /// leader or peers, and the log's progress every 50 ms.
    ///
    /// A group reports its progress every second. On a host with many busy groups, the log's progress
    /// in the first status can be 10 s old.
    #[must_use]
    pub fn watch(&self) -> Watch {
        Watch::new(self.shared.status.clone(), &self.shared.watches)
    }

    /// Subscribes to future events. To receive all events from the start, subscribe to an [`Idle`]
    /// node.
    #[must_use]
    pub fn events(&self) -> Events {
        let closed = || broadcast::channel(1).1;
        let receiver =
            self.shared.events.upgrade().map_or_else(closed, |events| events.subscribe());
        Events::new(receiver)
    }

    /// Transfers leadership to the named member, or to the best voter by health, apply backlog and
    /// priority, and returns once it leads. Once the target is chosen, commands wait, and are then
    /// handled as on any follower. The target has `max_election_timeout` to catch up, and as long
    /// again to be elected. Otherwise this node remains the leader.
    ///
    /// The transfer first waits for [graceful leader tasks](Self::while_leader_graceful), for at
    /// most half of the [command timeout](crate::Options::command_timeout): 1.5 s by default.
    ///
    /// Only the leader can start a transfer. Does nothing if the named member already leads.
    ///
    /// On `Ok`, no command is left with an unknown outcome. A failure or a
    /// [priority](Builder::priority) can move the leadership again at any time.
    ///
    /// # Errors
    ///
    /// If the transfer fails. [`TransferError::NotLeader`] names the node to ask instead.
    pub async fn transfer_leadership(&self, to: Option<&str>) -> Result<(), TransferError> {
        let to = to.map(str::to_owned);
        self.admin_request(LocalRequest::Transfer(to), self.options().command_timeout)
            .await
            .map(drop)
            .map_err(Into::into)
    }

    /// Returns the commit status of a command whose outcome was [unknown](Outcome::Unknown), given
    /// the [position](CommandError::position) from its error. Any member can answer at any later
    /// time, from its local state. While a majority is up, an [undecided](CommitStatus::Undecided)
    /// entry is decided as soon as a leader commits any entry.
    ///
    /// A node may have [forgotten](CommitStatus::Forgotten) an old position, or belong to
    /// [another instance](CommitStatus::OtherInstance).
    ///
    /// A leader that crashes before it replies reports no position. Only a retry in a
    /// [session](Self::session) can resolve such a command.
    ///
    /// # Errors
    ///
    /// If the node stops.
    ///
    /// # Example
    ///
    /// ```
    /// # use skiff::{CommandError, CommitStatus, Node};
    /// # async fn check(node: Node, error: CommandError) -> Result<(), CommandError> {
    /// if let Some(position) = error.position() {
    ///     match node.outcome(position).await? {
    ///         CommitStatus::Applied => println!("it took effect"),
    ///         CommitStatus::Never => println!("it had no effect: try again"),
    ///         status => println!("{status}: ask again later"),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn outcome(&self, position: EntryPosition) -> Result<CommitStatus, CommandError> {
        let word = self
            .admin_request(LocalRequest::Fate(position), self.options().command_timeout)
            .await?;
        decode_commit_status(&word)
    }

    /// Takes a snapshot of all entries that this node has applied, and waits until it is durable.
    /// Returns the newest snapshot if nothing was applied since. If a snapshot is in progress,
    /// waits for it and takes another if needed. Only one is taken at a time, and none while it
    /// would remove an older one that is being sent to another node.
    ///
    /// Waits for at most the [change timeout](crate::Options::change_timeout). The snapshot
    /// continues after a timeout.
    ///
    /// The snapshot is on this node's disk only. Taking it does not involve the leader, so it works
    /// on a partitioned node. With [snapshots on demand](Builder::snapshots_on_demand), a stub soon
    /// replaces it.
    ///
    /// # Errors
    ///
    /// If the node is not a member of a cluster, or the snapshot cannot be written. The stored data
    /// is then unchanged.
    pub async fn snapshot(&self) -> Result<TakenSnapshot, SnapshotError> {
        let bytes =
            self.admin_request(LocalRequest::Snapshot, self.options().change_timeout).await?;
        decode_taken(&bytes)
    }

    /// Appends a comparison entry, and compares the members' state machine digests at that entry.
    /// Call it on the leader or on a node that [forwards](crate::Builder::forward_commands)
    /// commands. Waits half the [command timeout](crate::Options::command_timeout) for members that
    /// lag or do not respond.
    ///
    /// A node that has diverged from a majority of the voters stops, and reports the index.
    ///
    /// Different states with equal digests go unnoticed.
    ///
    /// # Errors
    ///
    /// As [`command`](Self::command), or [`CommandError::Unsupported`] if the state machine has no
    /// [digest](crate::StateMachine::digest), or a member has been absent since an upgrade from a
    /// release without comparison.
    pub async fn compare(&self) -> Result<Comparison, CommandError> {
        let bytes =
            self.admin_request(LocalRequest::Compare, self.options().command_timeout).await?;
        decode_comparison(&bytes)
    }

    /// Sends a request for the node itself rather than its state machine.
    async fn admin_request(
        &self,
        request: LocalRequest,
        timeout: Duration,
    ) -> Result<bytes::Bytes, Refused> {
        let (reply, answer) = reply::channel();
        let _ended = self.shared.mailbox.request(Request::Admin {
            request: Box::new(request),
            timeout,
            reply,
        });
        let gone = Refused::Stopped { outcome: Outcome::Unknown, position: None };
        answer.await.unwrap_or(Err(gone))
    }

    /// Shuts the node down gracefully and waits until it has stopped. Every pending request is
    /// answered. Stopping a stopped node is harmless. Ending the runtime without this call has the
    /// effect of a crash.
    ///
    /// The node first transfers leadership if it leads, finishes the requests in flight, and
    /// redirects its clients. This takes at most 5 times `max_election_timeout`. Closing its files
    /// may then take 10 s, and a durable state machine has another 30 s for its final checkpoint.
    /// Before all that, a leader waits for its [graceful tasks](Self::while_leader_graceful).
    ///
    /// On `Ok`, the data directory is free, and the node runs no more code of the state machine.
    ///
    /// A stopping node checks its log, its snapshot and its state machine's files once more, and
    /// saves its state in a snapshot if they are corrupt or displaced. That snapshot counts towards
    /// the time above, so with a large state, wait for the condition `data-unsaved` to end before
    /// the call.
    ///
    /// # Errors
    ///
    /// If the node stops or has stopped because of an error. [`NodeError::StopTimeout`] if the disk or
    /// the state machine, such as its snapshot writer, is still busy. Call `stop` again to wait
    /// longer, or end the process: no acknowledged command is lost.
    ///
    /// [`ReplicaError::Unsaved`](crate::ReplicaError::Unsaved) is the cause if the state had to be
    /// saved, and that failed. A node whose whole directory was deleted, moved or replaced only
    /// logs that failure.
    pub async fn stop(&self) -> Result<(), NodeError> {
        self.shared.stopper.clone().stop().await
    }

    /// The error for a wait that the node's end has interrupted.
    async fn stop_error(&self) -> NodeError {
        self.stopped().await.err().unwrap_or(NodeError::Stopped)
    }

    /// Waits until the node has stopped. A slow state machine may still be running then, so call
    /// [`stop`](Self::stop) before the data directory is used again.
    ///
    /// # Errors
    ///
    /// The error that stopped the node, if any.
    pub async fn stopped(&self) -> Result<(), NodeError> {
        self.shared.stopper.stopped().await
    }
}
