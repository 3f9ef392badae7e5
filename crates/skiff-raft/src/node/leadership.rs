//! A node's role, its preference for leading, and tasks that run only on the leader.

use std::{
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::pin,
    task::Poll,
};

use skiff_replica::{Notice, Snapshots, Term};

use super::Node;
use crate::{error::NodeError, status::Role};

/// How often a leader tries to transfer leadership after its task has panicked.
const TRANSFER_ATTEMPTS: usize = 3;

/// One period of leadership, passed to the task of [`Node::while_leader`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leadership {
    /// The fencing token, which is higher for every later leader. It is the leader's term, so it
    /// equals the [`At::term`](crate::At::term) of exactly the commands that this leader appends.
    ///
    /// A restore or recovery creates a new [instance](Node::instance), whose tokens may be lower.
    pub token: u64,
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
    /// dropped when leadership ends, for whatever reason.
    ///
    /// Runs on two nodes can overlap: a leader that is cut off notices that only after
    /// `max_election_timeout`, and a paused one only when it resumes. So pass the
    /// [token](Leadership::token) with each external effect, and have the receiver reject any token
    /// below the highest that it has seen.
    ///
    /// # Errors
    ///
    /// If the node stops first: [`NodeError::Stopped`], or the error that stopped it.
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
            let leads = leadership.wait_for(Option::is_some).await.map(|term| *term);
            let Ok(Some(term)) = leads else { return Err(self.stop_error().await) };
            let ended = async { leadership.wait_for(|now| *now != Some(term)).await.is_ok() };
            let run = async { task(Leadership { token: term.0 }).await };
            let panic = tokio::select! {
                // The task is not polled again once leadership has ended.
                biased;
                _ = ended => continue,
                result = catch_panic(run) => match result {
                    Ok(output) => return Ok(output),
                    Err(panic) => panic,
                },
            };
            self.resign(term).await;
            resume_unwind(panic);
        }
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

async fn catch_panic<F: Future>(future: F) -> std::thread::Result<F::Output> {
    let mut future = pin!(future);
    poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context))) {
        Ok(poll) => poll.map(Ok),
        Err(panic) => Poll::Ready(Err(panic)),
    })
    .await
}
