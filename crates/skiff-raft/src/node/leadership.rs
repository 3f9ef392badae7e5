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
    /// # Errors
    ///
    /// As [`while_leader`](Self::while_leader).
    ///
    /// # Panics
    ///
    /// As [`while_leader`](Self::while_leader).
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
    pub fn set_priority(&self, priority: u32) {
        self.shared.mailbox.notify(Notice::Priority(priority));
    }

    /// Changes whether the node leads only as a [last resort](crate::Builder::last_resort), until
    /// it stops. Set it to keep leadership away from a node during maintenance.
    pub fn set_last_resort(&self, last_resort: bool) {
        self.shared.mailbox.notify(Notice::LastResort(last_resort));
    }

    /// Reports whether the application can serve, which it can at first. An unavailable leader
    /// transfers leadership to a healthy voter that has applied the log. An unavailable follower is
    /// chosen only if the leader must go and no voter is healthy. The node still votes, replicates
    /// and accepts requests.
    ///
    /// This does not block and needs no runtime, so a watchdog thread can call it.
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
