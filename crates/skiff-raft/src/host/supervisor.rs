//! Keeps the groups of a host running, given one function that configures a group.
//!
//! Each supervised group has a task, its *keeper*, which owns the group's `Node` and performs all
//! of that group's starts, stops and deletions in turn. Those operations therefore never overlap,
//! and outlast a caller that is cancelled. A faulty group delays only its own keeper.
//!
//! For example, an administrator moves group 7 to this host. The request creates a keeper, which
//! starts an empty replica. The keeper then waits, without a timer, until the replica fails or is
//! removed. It restarts the replica in the first case, and deletes it in the second. A keeper ends
//! once it has neither a replica nor a restart to wait for.

mod keeper;
mod watcher;

use std::{fmt, sync::Arc};

use skiff_replica::Snapshots;
use tokio::{runtime::Handle, sync::mpsc};

use self::keeper::Keepers;
use super::{
    Host,
    hosting::{RemoteAction, RemoteRequest},
};
use crate::{
    error::{HostError, StartError},
    node::{Builder, Node},
    threads::lock,
};

/// Finds and starts the groups that a host [supervises](Host::supervise). Cheap to clone. The
/// supervision continues without this handle, until the host [stops](Host::stop).
pub struct Supervisor<M: Snapshots>(Arc<Keepers<M>>);

impl<M: Snapshots> Clone for Supervisor<M> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<M: Snapshots> fmt::Debug for Supervisor<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Supervisor").finish_non_exhaustive()
    }
}

impl Host {
    /// Starts the stored groups in the background, and keeps them running until the host stops.
    ///
    /// Before each start, `configure` receives the group's number and its [builder](Self::group),
    /// and adds a new state machine and any options. It must not block, so open files in
    /// [`state_machine_with`](Builder::state_machine_with). Its `peers` are the hosts that a replica
    /// contacts if it finds no leader. Only [`Supervisor::create`] creates a group.
    ///
    /// - A replica that fails is restarted after 1 s. The delay doubles up to a minute.
    /// - A replica that has diverged, or that the program [stops](Node::stop), stays stopped.
    /// - A replica that was removed from its group is [deleted](Self::delete). So is an empty one
    ///   that a [drain](crate::Client::drain_host) finds outside its group.
    /// - A replica that the program has started with [`group`](Self::group) is not supervised.
    ///
    /// A stopped replica runs again after [`Supervisor::start`], or when the host restarts. The
    /// host logs each failure, and shows the last one as
    /// [`GroupStatus::last_error`](crate::GroupStatus::last_error). The other groups are
    /// unaffected, even if `configure` panics. The options `bootstrap` and `learner` are ignored.
    ///
    /// Set `peers` to the current addresses of all hosts. After 5 s without a leader, a replica
    /// contacts those of them that run its group. For example, suppose that a group moves from `a`,
    /// `b` and `c` to `d`, `e` and `f` while `c` is down. Without `peers`, the replica on `c` knows
    /// only `a` and `b`, never learns of its removal, and stays an unready member. With `peers`, a
    /// replica whose corrupt log names no other member also waits for a repair, instead of failing
    /// to start.
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let host = skiff::Host::builder().listen("127.0.0.1:0").in_memory().start().await?;
    /// let groups = host.supervise(|_, builder| builder.state_machine(skiff::Stateless))?;
    /// groups.create(7, [host.address()]).await?.ready().await?;
    /// assert!(groups.get(7).is_some());
    /// host.stop().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Groups of another type
    ///
    /// All supervised groups have one type of state machine. To run another type, start that group
    /// with [`group`](Self::group) before this call. Keep its `Node`, because an unsupervised
    /// replica stops when its `Node` is dropped. Restart the replica with
    /// [`forbid_bootstrap`](Builder::forbid_bootstrap) and the current `peers`.
    ///
    /// The host's status marks such a replica as
    /// [`outside_supervisor`](crate::GroupStatus::outside_supervisor), and a drain refuses its
    /// group. To move the replica, start the new one in your program, because
    /// [`start_replica`](crate::Client::start_replica) would give it the supervisor's state
    /// machine.
    ///
    /// # Errors
    ///
    /// If the host has stopped or is supervised already, or there is no tokio runtime.
    pub fn supervise<M: Snapshots>(
        &self,
        configure: impl Fn(u64, Builder) -> Builder<M> + Send + Sync + 'static,
    ) -> Result<Supervisor<M>, StartError> {
        let runtime = Handle::try_current().map_err(|_| StartError::NoRuntime)?;
        let (sender, remote_requests) = mpsc::unbounded_channel();
        let mut register = lock(&self.0.register);
        if register.is_stopping {
            return Err(HostError::Stopped.into());
        } else if register.supervisor.is_some() {
            return Err(HostError::Supervised.into());
        }
        register.supervisor = Some(sender);
        drop(register);

        let keepers = Keepers::new(self.clone(), runtime.clone(), Box::new(configure));
        for stored in self.status().groups {
            if !stored.running {
                keepers.resume(stored.group);
            }
        }
        let supervisor = Supervisor(keepers);
        runtime.spawn(supervisor.clone().serve(remote_requests));
        Ok(supervisor)
    }
}

impl<M: Snapshots> Supervisor<M> {
    /// The node of a supervised group, if it runs now. A restart makes a new node, so call this for
    /// each request instead of keeping the result.
    #[must_use]
    pub fn get(&self, group: u64) -> Option<Node<M>> {
        self.0.node(group)
    }

    /// Runs `task` with each node that the supervisor has started or starts later. Use it for a
    /// group's [leader tasks](Node::while_leader) and [feeds](Node::feed_from).
    ///
    /// The function receives the group's number and its node. Its future is spawned on the runtime
    /// that called [`Host::supervise`], and is dropped 1 s after that node has stopped.
    /// [`Host::stop`] does not wait for that. A restart of the replica calls the function again with
    /// the new node. A task that ends or panics is not repeated before then.
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let host = skiff::Host::builder().listen("127.0.0.1:0").in_memory().start().await?;
    /// let groups = host.supervise(|_, builder| builder.state_machine(skiff::Stateless))?;
    /// groups.on_start(|group, node| async move {
    ///     let mut watch = node.watch();
    ///     while let Some(status) = watch.next().await {
    ///         println!("the leader of group {group} is {:?}", status.leader);
    ///     }
    /// });
    /// # host.stop().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// A drain and [`Host::stop`] let a [`while_leader_graceful`](Node::while_leader_graceful) task
    /// finish its current job first. This program runs a leader task in each group:
    ///
    /// ```
    /// use skiff::{Host, Stateless};
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let host = Host::builder().id("a").listen("127.0.0.1:0").in_memory().start().await?;
    ///     let groups = host.supervise(|_, builder| builder.state_machine(Stateless))?;
    ///     let (sender, mut leaders) = tokio::sync::mpsc::unbounded_channel();
    ///     groups.on_start(move |group, node| {
    ///         let sender = sender.clone();
    ///         async move {
    ///             let report = |_| {
    ///                 let _ = sender.send(group);
    ///                 std::future::pending::<()>()
    ///             };
    ///             // This ends with an error once the replica stops or is removed.
    ///             let _ = node.while_leader(report).await;
    ///         }
    ///     });
    ///
    ///     groups.create(7, [host.address()]).await?;
    ///     assert_eq!(leaders.recv().await, Some(7));
    ///     Ok(host.stop().await?)
    /// }
    /// ```
    pub fn on_start<F>(&self, task: impl Fn(u64, Node<M>) -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.0.add_task(Arc::new(move |group, node| Box::pin(task(group, node))));
    }

    /// Creates a group whose voters are the hosts at these addresses, which include this host's.
    /// Call it on each of those hosts with the same list. The group is [ready](Node::ready) once all
    /// have done so. If this host is a member already, the call equals [`start`](Self::start).
    ///
    /// Do not call it at every start of a host: that would bring back a deleted or moved group.
    ///
    /// While one listed host is down, the other replicas stay fresh, and [`Node::ready_within`]
    /// names that host.
    ///
    /// # Errors
    ///
    /// As [`start`](Self::start).
    pub async fn create<A: Into<String>>(
        &self,
        group: u64,
        hosts: impl IntoIterator<Item = A>,
    ) -> Result<Node<M>, StartError> {
        let founders = hosts.into_iter().map(Into::into).collect();
        self.0.start(group, Some(founders)).await
    }

    /// Returns the group's node, and starts it first if it does not run. If the host has no replica
    /// or a removed one, this starts an empty replica that waits for an invitation.
    ///
    /// # Errors
    ///
    /// As [`Builder::start`], or if the function that configures the group panics.
    pub async fn start(&self, group: u64) -> Result<Node<M>, StartError> {
        self.0.start(group, None).await
    }

    /// Serves administrators' requests until the host stops.
    async fn serve(self, mut requests: mpsc::UnboundedReceiver<RemoteRequest>) {
        while let Some(RemoteRequest { group, action, reply }) = requests.recv().await {
            let keepers = Arc::clone(&self.0);
            tokio::spawn(async move {
                reply(match action {
                    RemoteAction::Start => keepers.start(group, None).await.map(drop),
                    RemoteAction::Discard => keepers.discard(group).await,
                });
            });
        }
        self.0.clear_tasks();
    }
}
