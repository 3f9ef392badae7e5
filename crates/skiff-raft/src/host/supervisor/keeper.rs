//! The task that starts, restarts and deletes one supervised group.

use std::{
    collections::BTreeMap,
    fmt::Display,
    future::pending,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Mutex, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::BoxFuture;
use skiff_replica::{Index, ReplicaError, Snapshots, Standing, StartError as ReplicaStartError};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
    task::{JoinHandle, JoinSet},
    time::{Instant, sleep, sleep_until, timeout},
};

use super::watcher;
use crate::{
    error::{HostError, NodeError, StartError},
    host::{Host, hosting::Supervision, share::Budgets},
    node::{Builder, Node},
    status::NodeStanding,
    threads::lock,
};

/// The delay before the first restart. It doubles with each further failure.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
/// The longest delay. A replica that has run for this long returns to the shortest.
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// How long a removed replica keeps rejecting requests. Stopping it at once would leave the
/// commands in flight to it with an unknown outcome.
const LINGER: Duration = Duration::from_secs(1);
/// How long the program's tasks outlive their node, so that they can see and report its end.
const TASK_GRACE: Duration = Duration::from_secs(1);

type Configure<M> = Box<dyn Fn(u64, Builder) -> Builder<M> + Send + Sync>;
/// Makes the program's task for a started node.
pub(super) type Task<M> = Arc<dyn Fn(u64, Node<M>) -> BoxFuture<'static, ()> + Send + Sync>;

/// The keepers of a host.
pub(super) struct Keepers<M: Snapshots> {
    host: Host,
    /// The application's runtime, on which the keepers run.
    runtime: Handle,
    configure: Configure<M>,
    groups: Mutex<BTreeMap<u64, Entry<M>>>,
    /// Locked after `groups`, so that each node gets each task exactly once.
    tasks: Mutex<Vec<Task<M>>>,
}

struct Entry<M: Snapshots> {
    /// Boxed, because each channel allocates space for many requests.
    requests: mpsc::UnboundedSender<Box<Request<M>>>,
    node: Option<Node<M>>,
    /// The program's tasks for the latest node.
    tasks: JoinSet<()>,
}

enum Request<M: Snapshots> {
    /// Asks for a running replica.
    Start {
        /// The hosts with which to create the group, if the replica may do that.
        founders: Option<Vec<String>>,
        reply: oneshot::Sender<Result<Node<M>, StartError>>,
    },
    /// Asks to delete an empty replica.
    Discard { reply: oneshot::Sender<Result<(), StartError>> },
}

impl<M: Snapshots> Keepers<M> {
    pub(super) fn new(host: Host, runtime: Handle, configure: Configure<M>) -> Arc<Self> {
        Arc::new(Self {
            host,
            runtime,
            configure,
            groups: Mutex::default(),
            tasks: Mutex::default(),
        })
    }

    /// Runs `task` for each node that runs now or starts later.
    pub(super) fn add_task(&self, task: Task<M>) {
        let mut groups = lock(&self.groups);
        for (group, entry) in groups.iter_mut() {
            self.spawn_task(&task, *group, entry);
        }
        lock(&self.tasks).push(task);
    }

    /// Forgets the program's functions, which may own a handle of this supervisor.
    pub(super) fn clear_tasks(&self) {
        let _dropped_unlocked = std::mem::take(&mut *lock(&self.tasks));
    }

    fn spawn_task(&self, task: &Task<M>, group: u64, entry: &mut Entry<M>) {
        let Some(node) = entry.node.clone() else { return };
        let task = Arc::clone(task);
        // The function is called inside the task, so it runs under no lock and its panic stays there.
        entry.tasks.spawn_on(async move { task(group, node).await }, &self.runtime);
    }

    pub(super) fn node(&self, group: u64) -> Option<Node<M>> {
        let node = lock(&self.groups).get(&group)?.node.clone();
        node.filter(is_serving)
    }

    /// Starts a stored group in the background. The group must have no keeper yet.
    pub(super) fn resume(self: &Arc<Self>, group: u64) {
        let mut groups = lock(&self.groups);
        groups.insert(group, self.spawn(group, State::Waiting { until: Instant::now() }));
    }

    pub(super) async fn start(
        self: &Arc<Self>,
        group: u64,
        founders: Option<Vec<String>>,
    ) -> Result<Node<M>, StartError> {
        let (reply, result) = oneshot::channel();
        self.send(group, Request::Start { founders, reply });
        result.await.map_err(|_| HostError::Stopped)?
    }

    pub(super) async fn discard(self: &Arc<Self>, group: u64) -> Result<(), StartError> {
        let (reply, result) = oneshot::channel();
        self.send(group, Request::Discard { reply });
        result.await.map_err(|_| HostError::Stopped)?
    }

    fn send(self: &Arc<Self>, group: u64, request: Request<M>) {
        // Sent under the lock, so that the keeper cannot end without seeing the request.
        _ = lock(&self.groups)
            .entry(group)
            .or_insert_with(|| self.spawn(group, State::Stopped))
            .requests
            .send(Box::new(request));
    }

    fn spawn(self: &Arc<Self>, group: u64, state: State<M>) -> Entry<M> {
        let (requests, received) = mpsc::unbounded_channel();
        let all = Arc::clone(self);
        let keeper = Keeper { all, group, state, backoff: BACKOFF_MIN, needs_stored: true };
        self.runtime.spawn(keeper.run(received));
        Entry { requests, node: None, tasks: JoinSet::new() }
    }
}

struct Keeper<M: Snapshots> {
    all: Arc<Keepers<M>>,
    group: u64,
    state: State<M>,
    /// The delay after the next failure.
    backoff: Duration,
    /// Whether only a replica in the journal may restart, so that a deleted one does not return.
    needs_stored: bool,
}

enum State<M: Snapshots> {
    Stopped,
    /// A restart or a deletion is due at this time.
    Waiting {
        until: Instant,
    },
    Running {
        node: Node<M>,
        since: Instant,
        watcher: JoinHandle<()>,
    },
}

impl<M: Snapshots> State<M> {
    /// Returns once the keeper has to leave this state.
    async fn ended(&mut self) {
        match self {
            Self::Stopped => pending().await,
            Self::Waiting { until } => sleep_until(*until).await,
            Self::Running { watcher, .. } => _ = watcher.await,
        }
    }
}

impl<M: Snapshots> Keeper<M> {
    async fn run(mut self, mut requests: mpsc::UnboundedReceiver<Box<Request<M>>>) {
        loop {
            // The steps are boxed, so that a waiting keeper takes little memory.
            tokio::select! {
                biased;
                Some(request) = requests.recv() => match *request {
                    Request::Start { founders, reply } => {
                        _ = reply.send(Box::pin(self.serve(founders)).await);
                    }
                    Request::Discard { reply } => _ = reply.send(Box::pin(self.discard()).await),
                },
                () = self.state.ended() => match self.state {
                    State::Running { .. } => Box::pin(self.stop()).await,
                    _ => Box::pin(self.resume()).await,
                },
            }
            let mut groups = lock(&self.all.groups);
            if matches!(self.state, State::Stopped) && requests.is_empty() {
                groups.remove(&self.group);
                return;
            }
        }
    }

    /// Returns a running replica. After a failure, a restart that was due remains so.
    async fn serve(&mut self, founders: Option<Vec<String>>) -> Result<Node<M>, StartError> {
        if let State::Running { node, .. } = &self.state {
            // After an interrupted creation, the replica has restarted without the right to create.
            let must_create =
                founders.is_some() && node.instance().is_none() && node.options().peers != founders;
            if is_serving(node) && !must_create {
                return Ok(node.clone());
            }
            self.stop().await;
        }
        if self.stored() == Some(Standing::Removed) {
            self.delete().await?;
        }
        self.start(founders).await
    }

    /// Deletes the replica, unless it has joined its group or may be about to.
    async fn discard(&mut self) -> Result<(), StartError> {
        let group = self.group;
        if let State::Running { node, .. } = &self.state {
            let status = node.status().await;
            // Only a leader's invitation connects an empty replica that is creating no group.
            let is_invited = status.peers.iter().any(|peer| peer.connected);
            let is_founder = node.options().peers.is_some();
            if status.standing() != NodeStanding::Fresh || is_invited || is_founder {
                return Err(HostError::Member { group }.into());
            }
            self.stop().await;
            // An invitation may have arrived meanwhile. The replica must then run again.
            if self.stored().is_some() {
                self.enter(State::Waiting { until: Instant::now() });
            }
        }
        match self.all.host.delete_if(group, |standing| standing == Standing::Fresh).await {
            Ok(()) | Err(HostError::UnknownGroup { .. }) => {
                self.enter(State::Stopped);
                self.forget_failure();
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Restarts or deletes the stored replica.
    async fn resume(&mut self) {
        self.enter(State::Stopped);
        let result = match self.stored() {
            Some(Standing::Removed) => self.delete().await,
            None if self.needs_stored => {
                self.forget_failure();
                Ok(())
            }
            _ => self.start(None).await.map(drop),
        };
        match result {
            // With `Running`, the program itself has started the group, or is replacing its data.
            Ok(()) | Err(StartError::Host(HostError::Stopped | HostError::Running { .. })) => {}
            Err(StartError::Replica(
                error @ (ReplicaStartError::Differs { .. } | ReplicaStartError::Removed { .. }),
            )) => self.stay_stopped(&error),
            Err(error) => self.retry_later(&error, Index::ZERO),
        }
    }

    async fn start(&mut self, founders: Option<Vec<String>>) -> Result<Node<M>, StartError> {
        let group = self.group;
        let host = &self.all.host;
        if lock(&host.0.register).is_stopping {
            return Err(HostError::Stopped.into());
        }
        let configure = AssertUnwindSafe(|| (self.all.configure)(group, host.group(group)));
        let mut builder = catch_unwind(configure).map_err(|_| HostError::Panicked { group })?;
        let options = builder.options_mut();
        options.normalize_addresses()?;
        let mut hosts = options.peers.take().unwrap_or_default();
        hosts.retain(|it| it != host.address());
        options.bootstrap = false;
        options.forbid_bootstrap = founders.is_none();
        options.peers = founders;
        // The invitation decides the role. A replica with this option could replace no member.
        options.learner = false;
        if let Some(group) = builder.group_mut() {
            group.supervision = Some(Supervision { has_peers: !hosts.is_empty() });
        }
        let node = builder.start().await?;

        let transport = host.0.mux.group(group, false);
        let search = watcher::Search { transport, mailbox: node.shared.mailbox.clone(), hosts };
        let watch = watcher::watch(node.shared.status.clone(), search);
        let watcher = host.0.thread(group).runtime.spawn(watch);
        self.needs_stored = self.stored().is_some();
        self.enter(State::Running { node: node.clone(), since: Instant::now(), watcher });
        Ok(node)
    }

    /// Stops the replica unless it has ended, and decides what follows.
    async fn stop(&mut self) {
        let State::Running { node, since, .. } = self.enter(State::Stopped) else { return };
        if since.elapsed() >= BACKOFF_MAX {
            self.backoff = BACKOFF_MIN;
        }
        if is_removed(&node) {
            sleep(LINGER).await;
        }
        // The state machine may use its files until the stop has completed.
        let mut result = node.stop().await;
        while let Err(error @ NodeError::StopTimeout(_)) = &result {
            self.warn(error, "the group is still stopping");
            result = node.stop().await;
        }
        // An error of the driver hides the timeout of its workers.
        node.shared.stopper.workers.clone().all_ended().await;
        // This comes after the stop, which has given graceful leader tasks their time.
        self.cancel_tasks();
        match result {
            // If the removal did not reach the disk, the replica restarts and learns of it again.
            _ if is_removed(&node) => {
                self.needs_stored = true;
                self.enter(State::Waiting { until: Instant::now() });
            }
            Ok(()) => self.forget_failure(),
            Err(error @ NodeError::Fatal(ReplicaError::Differs { .. })) => {
                self.stay_stopped(&error)
            }
            Err(error @ NodeError::Fatal(ReplicaError::Machine { index, .. })) => {
                self.retry_later(&error, index);
            }
            Err(error) => self.retry_later(&error, Index::ZERO),
        }
    }

    async fn delete(&self) -> Result<(), StartError> {
        let host = &self.all.host;
        host.delete_if(self.group, |standing| standing == Standing::Removed).await?;
        tracing::debug!(host = host.id(), group = self.group, "deleted a removed replica");
        Ok(())
    }

    /// `index` is the entry that the state machine could not apply, or zero.
    fn record_failure(&self, error: &dyn Display, index: Index) {
        let error = error.to_string();
        let host = &self.all.host.0;
        let mut register = lock(&host.register);
        let failure = register.failures.entry(self.group).or_default();
        failure.error = error;
        // A later failure to start leaves that entry unapplied too.
        failure.index = index.max(failure.index);
        host.budgets.has_changed.store(true, Relaxed);
    }

    fn forget_failure(&self) {
        lock(&self.all.host.0.register).failures.remove(&self.group);
    }

    fn stay_stopped(&self, error: &dyn Display) {
        self.record_failure(error, Index::ZERO);
        self.warn(error, "the group stays stopped");
    }

    fn retry_later(&mut self, error: &dyn Display, index: Index) {
        self.record_failure(error, index);
        let delay = self.backoff;
        self.warn(error, &format!("the group has failed; retrying in {delay:?}"));
        self.backoff = BACKOFF_MAX.min(2 * delay);
        self.enter(State::Waiting { until: Instant::now() + delay });
    }

    /// Changes the state, publishes its node, and returns the previous state.
    fn enter(&mut self, state: State<M>) -> State<M> {
        if let Some(entry) = lock(&self.all.groups).get_mut(&self.group) {
            entry.node = match &state {
                State::Running { node, .. } => Some(node.clone()),
                _ => None,
            };
            for task in lock(&self.all.tasks).iter() {
                self.all.spawn_task(task, self.group, entry);
            }
        }
        std::mem::replace(&mut self.state, state)
    }

    fn cancel_tasks(&self) {
        let mut groups = lock(&self.all.groups);
        if let Some(entry) = groups.get_mut(&self.group).filter(|it| !it.tasks.is_empty()) {
            let mut tasks = std::mem::take(&mut entry.tasks);
            // Dropping the set cancels the tasks that remain.
            let finish = async move { while tasks.join_next().await.is_some() {} };
            self.all.runtime.spawn(async move { timeout(TASK_GRACE, finish).await });
        }
    }

    /// The standing of the replica in the journal.
    fn stored(&self) -> Option<Standing> {
        self.all.host.0.journal()?.standing(self.group)
    }

    /// Logs within the host's limit, because one fault of the disk can fail every group.
    fn warn(&self, error: &dyn Display, consequence: &str) {
        let host = &self.all.host;
        let error = error.to_string();
        if host.0.budgets.warnings.fetch_add(1, Relaxed) < Budgets::WARNINGS_MAX {
            tracing::warn!(host = host.id(), group = self.group, error, "{consequence}");
        } else {
            tracing::debug!(host = host.id(), group = self.group, error, "{consequence}");
        }
    }
}

fn is_removed<M: Snapshots>(node: &Node<M>) -> bool {
    node.shared.status.borrow().standing() == NodeStanding::Removed
}

/// Whether the replica has neither ended nor been removed. Its keeper may not have noticed yet.
fn is_serving<M: Snapshots>(node: &Node<M>) -> bool {
    let has_ended = node.shared.stopper.ended.borrow().is_some();
    !has_ended && !is_removed(node)
}
