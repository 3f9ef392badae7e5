//! Where a node runs. `startup` decides that once, and the placement supplies all that depends on it.
//!
//! | Placement | Driver and sockets | State machine | Budgets and metrics |
//! |---|---|---|---|
//! | `Inline` | Tasks of the application | A task too, unless it asks for a thread | The node's own |
//! | `Isolated` | A thread of the node | A second thread | The node's own |
//! | `Hosted` | A thread of the host | The host's pool | The host's |
//!
//! A node is isolated by default, so that a busy application cannot delay its heartbeats. It is
//! inline by default if it runs in virtual time or has an in-process transport, as in tests.

use std::{pin::Pin, sync::Arc};

use tokio::{runtime::Handle, sync::watch};

use crate::{
    clock::Clock,
    driver::{machine::Executor, wakeups::Relay, workers::WorkersWatch},
    error::{NodeError, StartError},
    host::{
        hosting::{Reservation, Running},
        share::{Budgets, Share},
    },
    telemetry::Scope,
    threads::NodeThread,
};

pub(crate) struct Placement {
    /// The runtime of the node's callers. Its shutdown ends the node.
    application: Handle,
    kind: Kind,
}

enum Kind {
    Inline,
    Isolated(NodeThread),
    Hosted(Arc<Reservation>),
}

/// A driver that is ready to run, and the steps that follow its end.
pub(crate) struct DriverTask {
    /// Boxed, because each enclosing future would otherwise reserve space for a copy.
    pub(crate) driver: Pin<Box<dyn Future<Output = Result<(), NodeError>> + Send>>,
    pub(crate) clock: Clock,
    /// Announces the driver's result. If the task panics or is dropped, waiters see it close.
    pub(crate) end: watch::Sender<Option<Result<(), NodeError>>>,
    pub(crate) workers: WorkersWatch,
}

impl Placement {
    /// Places a group on the host of its `reservation`, and any other node as `is_isolated` says.
    pub(crate) fn new(
        application: Handle,
        reservation: Option<Arc<Reservation>>,
        is_isolated: bool,
    ) -> Result<Self, StartError> {
        let kind = match reservation {
            Some(reservation) => Kind::Hosted(reservation),
            None if is_isolated => {
                let failed =
                    |error: std::io::Error| StartError::Thread { reason: error.to_string() };
                Kind::Isolated(NodeThread::spawn().map_err(failed)?)
            }
            None => Kind::Inline,
        };
        Ok(Self { application, kind })
    }

    /// The runtime of the driver, its sockets and its clock.
    pub(crate) fn runtime(&self) -> &Handle {
        match &self.kind {
            Kind::Inline => &self.application,
            Kind::Isolated(thread) => thread.runtime(),
            Kind::Hosted(reservation) => &reservation.thread().runtime,
        }
    }

    /// Starts the node's clock. Only an inline node can follow the application's virtual time.
    pub(crate) fn start_clock(&self, is_real_time: bool) -> Clock {
        match self.kind {
            Kind::Inline if !is_real_time => Clock::start(),
            _ => Clock::start_system(),
        }
    }

    /// Where the state machine runs. `wants_thread` if it asks for a thread of its own.
    pub(crate) fn executor(&self, wants_thread: bool) -> Executor {
        let application = self.application.clone();
        match &self.kind {
            Kind::Inline if !wants_thread => Executor::Task,
            Kind::Inline | Kind::Isolated(_) => {
                Executor::Thread { relay: Relay::spawn(&application), application }
            }
            Kind::Hosted(reservation) => {
                Executor::Pool { pool: Arc::clone(&reservation.host.budgets.pool), application }
            }
        }
    }

    pub(crate) fn metrics_scope(&self) -> Scope {
        match &self.kind {
            Kind::Inline | Kind::Isolated(_) => Scope::Node,
            Kind::Hosted(it) if it.host.own.group_metrics => Scope::Group(it.group),
            Kind::Hosted(_) => Scope::Summed,
        }
    }

    /// The budgets that the node shares with others, if it does.
    pub(crate) fn budgets(&self) -> Option<&Arc<Budgets>> {
        match &self.kind {
            Kind::Inline | Kind::Isolated(_) => None,
            Kind::Hosted(reservation) => Some(&reservation.host.budgets),
        }
    }

    /// A group's part of those budgets. `memory` is the group's own limit for its queues.
    pub(crate) fn share(&self, memory: usize) -> Option<Share> {
        let Kind::Hosted(reservation) = &self.kind else { return None };
        Some(Share::new(Arc::clone(&reservation.host.budgets), reservation.group, memory))
    }

    /// Spawns the driver. A host keeps `running` to observe and stop its group.
    pub(crate) fn spawn(self, task: DriverTask, running: Running) {
        let runtime = self.runtime().clone();
        match self.kind {
            Kind::Inline => drop(runtime.spawn(task.run(None))),
            Kind::Isolated(thread) => {
                let task = runtime.spawn(task.run(None));
                // This ties the thread to the application's runtime, whose shutdown ends the node.
                let _entered = self.application.enter();
                thread.run_until(task);
            }
            Kind::Hosted(reservation) => {
                reservation.occupy(running);
                let host = Arc::clone(&reservation.host);
                // The host's `stop` waits for this subscription, and the host's threads last as long
                // as the host. Both must outlive the group's workers.
                let working = host.working.subscribe();
                runtime.spawn(async move {
                    task.run(Some(reservation)).await;
                    drop(working);
                    drop(host);
                });
            }
        }
    }
}

impl DriverTask {
    /// Runs the driver, and returns once its background workers have ended too.
    async fn run(self, reservation: Option<Arc<Reservation>>) {
        let result = match &reservation {
            Some(reservation) => reservation.thread().clone().run(self.driver).await,
            None => self.driver.await,
        };
        // The workers run on other threads. A paused clock would skip to the timeout of
        // `Node::stop` while this task waits for them.
        let _hold = self.clock.hold(self.clock.now());
        // Free the group's number before announcing the end, so that a caller of `stop` can start
        // the group again at once.
        drop(reservation);
        self.end.send_replace(Some(result));
        // An isolated node's runtime ends with this task, and must outlive the workers.
        self.workers.all_ended().await;
    }
}
