//! A node's role, its preference for leading, and tasks that run only on the leader.

use std::{
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::pin,
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use skiff_replica::{CommandError, LocalRequest, Notice, Snapshots, Term};
use tokio::sync::{mpsc, watch};

use super::Node;
use crate::{
    driver::{
        leader_calls::LeaderCall,
        leader_tasks::{Registry, Runs},
        mailbox::Message,
    },
    error::NodeError,
    status::Role,
};

/// How often a leader tries to transfer leadership after its task has panicked.
const TRANSFER_ATTEMPTS: usize = 3;

/// One period of leadership, passed to the task of [`Node::while_leader`].
///
/// # Example
///
/// A former leader that [forwards](crate::Builder::forward_commands) commands can send those of its
/// old run to the new leader. The token lets `apply` reject such a command:
///
/// ```
/// use std::error::Error;
///
/// use serde::{Deserialize, Serialize};
/// use skiff::{At, Node, StateMachine};
///
/// #[derive(Clone, Default, Serialize, Deserialize)]
/// struct Cleanups(u64);
///
/// #[derive(Serialize, Deserialize)]
/// struct Clean {
///     token: u64,
/// }
///
/// impl StateMachine for Cleanups {
///     type Command = Clean;
///     /// Whether the command came from the leader that appended it.
///     type Response = bool;
///
///     fn apply(&mut self, Clean { token }: Clean, at: At) -> bool {
///         if token != at.term.0 {
///             return false;
///         }
///         self.0 += 1;
///         true
///     }
/// }
///
/// #[tokio::main]
/// async fn main() -> Result<(), Box<dyn Error>> {
///     let node = Node::builder().state_machine(Cleanups::default()).start().await?;
///     let token = node.while_leader(|leadership| async move { leadership.token }).await?;
///     let current = node.command(Clean { token }).await?;
///     let earlier = node.command(Clean { token: token - 1 }).await?;
///     println!("current token accepted: {current}, earlier token accepted: {earlier}");
///     assert!(current && !earlier);
///     Ok(node.stop().await?)
/// }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leadership {
    /// The fencing token, which is higher for every later leader. It is the leader's term, so it
    /// equals the [`At::term`](crate::At::term) of exactly the commands that this leader appends.
    ///
    /// After a restore or a recovery, the term jumps to the wall clock in microseconds, so tokens
    /// keep rising. They stay below 2^53.
    pub token: u64,
}

/// Asks a run of [`Node::while_leader_graceful`] to finish its current job and return.
#[derive(Clone, Debug)]
pub struct EndSignal {
    /// The request closes this channel, so it cannot be taken back.
    channel: watch::Receiver<()>,
}

impl EndSignal {
    /// Whether the run should end, or has ended.
    #[must_use]
    pub fn is_requested(&self) -> bool {
        self.channel.has_changed().is_err()
    }

    /// Waits until the run should end, or has ended. Cancel safe.
    pub async fn requested(&self) {
        let _closed = self.channel.clone().changed().await;
    }
}

impl<M: Snapshots> Node<M> {
    /// The node's current role. To act only on the leader, use [`while_leader`](Self::while_leader).
    #[must_use]
    pub fn role(&self) -> Role {
        if self.shared.status.has_changed().is_err() {
            return Role::Stopped;
        }
        self.shared.status.borrow().role()
    }

    /// Runs `task` each time this node becomes the leader, until one run completes, and returns that
    /// run's result.
    ///
    /// A run starts once the state machine has applied every entry of earlier leaders. Its future is
    /// dropped when leadership ends, for whatever reason. To let a run finish its job before a
    /// planned change of leader, use [`while_leader_graceful`](Self::while_leader_graceful).
    ///
    /// Runs on two nodes can overlap: a leader that is cut off notices that only after
    /// `max_election_timeout`, and a paused one only when it resumes. So pass the
    /// [token](Leadership::token) with each external effect, and have the receiver reject any token
    /// below the highest that it has seen.
    ///
    /// An old run also continues until its next `.await`, and its requests to other systems may
    /// still be in flight. Tasks that a run has spawned outlive it, unless they are in a `JoinSet`
    /// that the run owns.
    ///
    /// A run that blocks its thread cannot be dropped, so the task cannot start again on this node.
    /// The same holds if the program stops polling this future. If a run still exists a [stall
    /// timeout](crate::Builder::stall_timeout) after its leadership ended, the node reports the
    /// condition `leader-task-stuck`. The node is also [unavailable](Self::set_available) until the
    /// run ends, so that another voter runs the task.
    ///
    /// # Errors
    ///
    /// If the node stops first: [`NodeError::Stopped`], or the error that stopped it. Also if the
    /// node is [removed](NodeError::Removed) or [superseded](NodeError::Superseded).
    ///
    /// # Panics
    ///
    /// If a run panics. The node first transfers leadership, if another voter can take it. It also
    /// withdraws its priority for 100 times `max_election_timeout`, and longer after repeated
    /// panics. It may lead again, so call this again or stop the node.
    ///
    /// # Example
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = skiff::Node::builder().start().await?;
    /// // Every run needs the node, so the task captures a reference to it.
    /// let node = &node;
    /// node.while_leader(|leadership| async move {
    ///     node.command(format!("token {} leads", leadership.token)).await
    /// })
    /// .await??;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The task moves when its leader stops:
    ///
    /// ```
    /// use std::{error::Error, time::Duration};
    ///
    /// use skiff::{Node, transport::MemoryNetwork};
    /// use tokio::sync::mpsc;
    ///
    /// async fn work(node: Node, started: mpsc::UnboundedSender<(Node, u64)>) {
    ///     // Each run needs its own captures, so use references, or clone inside the closure.
    ///     let node = &node;
    ///     let started = &started;
    ///     let stopped = node.while_leader(|leadership| async move {
    ///         println!("{} starts a run with token {}", node.id(), leadership.token);
    ///         let _sent = started.send((node.clone(), leadership.token));
    ///         loop {
    ///             // The periodic work goes here.
    ///             tokio::time::sleep(Duration::from_secs(60)).await;
    ///         }
    ///     });
    ///     // The task never completes, so this returns only when the node stops.
    ///     let _stopped = stopped.await;
    /// }
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn Error>> {
    ///     let network = MemoryNetwork::new();
    ///     let names = ["a", "b", "c"];
    ///     let (started, mut runs) = mpsc::unbounded_channel();
    ///     for name in names {
    ///         let builder = Node::builder().id(name).transport(network.transport());
    ///         tokio::spawn(work(builder.peers(names).start().await?, started.clone()));
    ///     }
    ///
    ///     let (leader, first_token) = runs.recv().await.ok_or("no run started")?;
    ///     println!("{} stops", leader.id());
    ///     leader.stop().await?;
    ///     let (_, second_token) = runs.recv().await.ok_or("no run started")?;
    ///     assert!(second_token > first_token);
    ///     Ok(())
    /// }
    /// ```
    ///
    /// This program restarts a task that has panicked:
    ///
    /// ```
    /// use std::{error::Error, time::Duration};
    ///
    /// use skiff::Node;
    ///
    /// async fn work(node: Node, attempt: u32) {
    ///     let _result = node
    ///         .while_leader(|_| async move {
    ///             assert!(attempt > 1, "a bug in the task");
    ///             println!("attempt {attempt} succeeds");
    ///         })
    ///         .await;
    /// }
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn Error>> {
    ///     let node = Node::builder().start().await?;
    ///     let mut attempt = 1;
    ///     while tokio::spawn(work(node.clone(), attempt)).await.is_err_and(|error| error.is_panic()) {
    ///         println!("attempt {attempt} panicked");
    ///         attempt += 1;
    ///         tokio::time::sleep(Duration::from_secs(1)).await;
    ///     }
    ///     assert_eq!(attempt, 2);
    ///     Ok(node.stop().await?)
    /// }
    /// ```
    #[doc(alias("singleton", "fencing token", "leader election"))]
    pub async fn while_leader<F: Future>(
        &self,
        mut task: impl FnMut(Leadership) -> F,
    ) -> Result<F::Output, NodeError> {
        let mut leadership = self.shared.leadership.clone();
        // A sleeping leader wakes when it sees the new subscriber.
        self.shared.mailbox.input(skiff_replica::Input::Timeout);
        loop {
            let term = self.await_leadership(&mut leadership).await?;
            let run = async {
                let _registered = self.shared.stopper.runs.begin(term, false);
                task(Leadership { token: term.0 }).await
            };
            if let Some(output) = self.run_during(term, &mut leadership, pin!(run)).await {
                return Ok(output);
            }
        }
    }

    /// Like [`while_leader`](Self::while_leader), but a planned change of leader first asks the run
    /// to end, and waits until it has returned. The node leads meanwhile, so commands work.
    ///
    /// The planned changes are a graceful shutdown, a requested transfer, a transfer by priority or
    /// from a last resort, and the leader's removal, demotion or replacement. They wait for at most the
    /// [stall timeout](crate::Builder::stall_timeout), or 5 s if that is off. A request other than
    /// a replacement waits for at most half of its own timeout.
    /// The run is still dropped as soon as leadership ends.
    ///
    /// The result of a run that was asked to end is discarded. If the change fails or is cancelled,
    /// a new run starts with the same token. A run that itself awaits such a change delays it by
    /// the whole wait.
    ///
    /// To avoid that delay, return from the run first. A fault or
    /// [`set_available`](Self::set_available) does not wait at all. A run that waits for its next
    /// job should also wait for [`EndSignal::requested`], in a `select!`.
    ///
    /// # Errors
    ///
    /// As [`while_leader`](Self::while_leader).
    ///
    /// # Panics
    ///
    /// As [`while_leader`](Self::while_leader).
    ///
    /// # Example
    ///
    /// The node records the current job before it stops:
    ///
    /// ```
    /// use std::{error::Error, time::Duration};
    ///
    /// use skiff::Node;
    /// use tokio::{sync::Notify, time::sleep};
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn Error>> {
    ///     let node = &Node::builder().start().await?;
    ///     let started = &Notify::new();
    ///     let work = node.while_leader_graceful(|_, end| async move {
    ///         while !end.is_requested() {
    ///             started.notify_one();
    ///             sleep(Duration::from_millis(500)).await; // The job goes here.
    ///             println!("job recorded: {}", node.command("done").await.is_ok());
    ///         }
    ///     });
    ///     let stop = async {
    ///         started.notified().await;
    ///         node.stop().await
    ///     };
    ///     let (_, stopped) = tokio::join!(work, stop);
    ///     Ok(stopped?)
    /// }
    /// ```
    pub async fn while_leader_graceful<F: Future>(
        &self,
        mut task: impl FnMut(Leadership, EndSignal) -> F,
    ) -> Result<F::Output, NodeError> {
        let runs = &self.shared.stopper.runs;
        let mut leadership = self.shared.leadership.clone();
        let mut registry = runs.subscribe();
        // The driver issues a permit when it sees the new subscriber.
        self.shared.mailbox.input(skiff_replica::Input::Timeout);
        loop {
            let term = self.await_leadership(&mut leadership).await?;
            let run = run_gracefully(&mut task, term, runs, &mut registry);
            if let Some(output) = self.run_during(term, &mut leadership, pin!(run)).await.flatten()
            {
                return Ok(output);
            }
        }
    }

    /// Waits until this node leads, and returns its term.
    async fn await_leadership(
        &self,
        leadership: &mut watch::Receiver<Option<Term>>,
    ) -> Result<Term, NodeError> {
        let leads =
            async { leadership.wait_for(Option::is_some).await.ok().and_then(|term| *term) };
        tokio::select! {
            biased;
            Some(term) = leads => Ok(term),
            Err(error) = self.await_status(|_| false) => Err(error),
        }
    }

    /// Polls `run` while this node leads in `term`; `None` if that ends first. If the run panics,
    /// the node resigns before the panic continues.
    async fn run_during<T>(
        &self,
        term: Term,
        leadership: &mut watch::Receiver<Option<Term>>,
        run: impl Future<Output = T>,
    ) -> Option<T> {
        let ended = async { leadership.wait_for(|now| *now != Some(term)).await.is_ok() };
        let panic = tokio::select! {
            // The task is not polled again once leadership has ended.
            biased;
            _ = ended => return None,
            result = catch_panic(run) => match result {
                Ok(output) => return Some(output),
                Err(panic) => panic,
            },
        };
        self.resign(term).await;
        resume_unwind(panic);
    }

    /// Changes the node's [priority](crate::Builder::priority) until it stops. The
    /// [status](Self::status) shows the new value, and [`options`](Self::options) the initial one.
    ///
    /// This and [`set_last_resort`](Self::set_last_resort) do not block, and work on any thread.
    pub fn set_priority(&self, priority: u32) {
        self.shared.mailbox.notify(Notice::Priority(priority));
    }

    /// Changes whether the node leads only as a [last resort](crate::Builder::last_resort), until
    /// it stops. Set it to keep leadership away from a node during maintenance.
    ///
    /// # Example
    ///
    /// The voter with the highest priority leads until it is marked for maintenance:
    ///
    /// ```
    /// use std::{error::Error, time::Duration};
    ///
    /// use skiff::{Node, Role, transport::MemoryNetwork};
    ///
    /// async fn wait_until_leader(node: &Node) {
    ///     while node.role() != Role::Leader {
    ///         tokio::time::sleep(Duration::from_millis(10)).await;
    ///     }
    ///     println!("{} leads", node.id());
    /// }
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn Error>> {
    ///     let network = MemoryNetwork::new();
    ///     let names = ["a", "b", "c"];
    ///     let mut nodes = Vec::new();
    ///     for (name, priority) in [("a", 0), ("b", 1), ("c", 2)] {
    ///         let builder = Node::builder().id(name).priority(priority);
    ///         nodes.push(builder.transport(network.transport()).peers(names).start().await?);
    ///     }
    ///     wait_until_leader(&nodes[2]).await;
    ///
    ///     println!("c becomes a last resort");
    ///     nodes[2].set_last_resort(true);
    ///     wait_until_leader(&nodes[1]).await;
    ///     Ok(())
    /// }
    /// ```
    pub fn set_last_resort(&self, last_resort: bool) {
        self.shared.mailbox.notify(Notice::LastResort(last_resort));
    }

    /// Reports whether the application can serve, which it can at first. An unavailable leader
    /// transfers leadership to a healthy voter that has applied the log. An unavailable follower is
    /// chosen only if the leader must go and no voter is healthy. The node still votes, replicates
    /// and accepts requests.
    ///
    /// This does not block and needs no runtime, so a watchdog thread can call it.
    ///
    /// The effect lasts until the node stops. Even a [last resort](crate::Builder::last_resort)
    /// leads in place of an unavailable node.
    pub fn set_available(&self, available: bool) {
        self.shared.mailbox.notify(Notice::Available(available));
    }

    /// Sends a request to the application on the leader, which receives it from
    /// [`leader_calls`](Self::leader_calls). It needs a quorum, but no disk and no state machine. Up
    /// to 16 KiB, it also overtakes the entries on the network. Internal; not a stable API.
    #[doc(hidden)]
    pub async fn call_leader(
        &self,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, CommandError> {
        Ok(self.admin_request(LocalRequest::LeaderCall(request), timeout).await?)
    }

    /// The calls that reach this node while it leads. The receiver replaces any earlier one.
    /// Internal; not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn leader_calls(&self) -> mpsc::UnboundedReceiver<LeaderCall> {
        let (sender, calls) = mpsc::unbounded_channel();
        self.shared.mailbox.put(Message::ServeLeaderCalls(sender));
        calls
    }

    /// Reacts to the failure of a leader task in `term`. Shared with the Node.js addon; not a stable
    /// API.
    #[doc(hidden)]
    pub async fn resign(&self, term: Term) {
        self.shared.mailbox.notify(Notice::LeaderTaskFailed);
        for _ in 0..TRANSFER_ATTEMPTS {
            if *self.shared.leadership.borrow() != Some(term) {
                return;
            }
            let Err(error) = self.transfer_leadership(None).await else { return };
            tracing::warn!(node = self.id(), %error,
                "cannot transfer leadership after a leader task panicked");
            tokio::time::sleep(self.options().heartbeat_interval).await;
        }
    }
}

/// Makes one run once `term` has a permit. Returns `None` if the permit was withdrawn meanwhile.
async fn run_gracefully<F: Future>(
    task: impl FnOnce(Leadership, EndSignal) -> F,
    term: Term,
    runs: &Runs,
    registry: &mut watch::Receiver<Registry>,
) -> Option<F::Output> {
    let is_permitted = |registry: &Registry| registry.permit == Some(term);
    drop(registry.wait_for(is_permitted).await);
    let _registered = runs.begin(term, true)?;
    let (request, channel) = watch::channel(());
    let mut run = pin!(task(Leadership { token: term.0 }, EndSignal { channel }));
    tokio::select! {
        biased;
        _ = registry.wait_for(|registry| !is_permitted(registry)) => {}
        output = &mut run => return Some(output),
    }
    drop(request);
    // If the change fails, a run that never returns must not keep the next one from starting. It
    // stays until then, because dropping it would cancel a change that it has requested itself.
    let overdue = async {
        tokio::time::sleep(runs.grace().unwrap_or_default()).await;
        drop(registry.wait_for(is_permitted).await);
    };
    tokio::select! {
        biased;
        _ = run => {}
        () = overdue => {}
    }
    None
}

async fn catch_panic<F: Future>(future: F) -> std::thread::Result<F::Output> {
    let mut future = pin!(future);
    poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context))) {
        Ok(poll) => poll.map(Ok),
        Err(panic) => Poll::Ready(Err(panic)),
    })
    .await
}
