//! The last step of a start: builds the driver from a node's opened parts, and spawns it.

use std::{net::SocketAddr, sync::Arc};

use skiff_replica::{Replica, storage::Store, transport::Transport};
use tokio::sync::watch;

use super::RunningNode;
use crate::{
    clock::Clock,
    driver::{
        Components, Driver,
        callers::Callers,
        leader_tasks::{LeaderTasks, Runs},
        machine::{Hooks, Initial, MachineLane, MachineSetup},
        mailbox::{Mailbox, Receiver},
        network::Network,
        publisher::Publisher,
        shutdown::{Stopper, stop_timeout},
        storage::{Blocking, Storage},
        wakeups::Wakeups,
    },
    host::hosting::Running,
    options::Options,
    placement::{DriverTask, Placement},
    session_pool::Pool,
    status::Status,
    telemetry::{EventBus, NodeMetrics, Telemetry},
};

/// The opened parts of a node, whose start can no longer fail.
pub(super) struct Parts {
    pub(super) replica: Replica,
    pub(super) store: Store,
    pub(super) blocking: Blocking,
    pub(super) machine: Initial,
    pub(super) hooks: Hooks,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) clock: Clock,
    pub(super) mailbox: Mailbox,
    pub(super) inbox: Receiver,
    /// The address of the listening socket, if it is known.
    pub(super) bound: Option<SocketAddr>,
}

impl Parts {
    /// Builds the driver's components, and spawns the driver. Returns the state for the node's
    /// handles.
    pub(super) fn spawn(
        self,
        options: Options,
        events: &Arc<EventBus>,
        placement: Placement,
    ) -> RunningNode {
        let Self {
            replica,
            store,
            blocking,
            machine,
            hooks,
            transport,
            clock,
            mailbox,
            inbox,
            bound,
        } = self;
        let name = store.identity.name.clone();
        // Timers are commands that the state machine schedules. Turning them off is meant as a
        // temporary remedy for one that stops every node, so each start warns of it.
        if !options.timers {
            tracing::warn!(node = name, "timers are off: none fires while this node leads");
        }
        let metrics = NodeMetrics::scoped(&name, placement.metrics_scope());
        // Only a group has budgets. It shares its host's permits for writing snapshots, the memory
        // for queues, and the `intake` limit on clients' unprocessed messages.
        let budgets = placement.budgets();
        let snapshots = budgets.map(|it| Arc::clone(&it.snapshots));
        let share = placement.share(options.max_queue_bytes);
        let machine_type = machine.machine_type();
        let timeout = stop_timeout(&options, machine_type.is_durable);
        let (status, watched) = watch::channel(Status::of(&replica));
        let calls = metrics.local.clone();
        let intake = budgets.map(|it| it.intake.clone()).unwrap_or_default();
        let network = Network::new(
            transport,
            options.max_client_queue_bytes,
            intake,
            hooks.screen.clone(),
            mailbox.clone(),
            &metrics,
        );
        let hook = options.before_joining.clone();
        let storage =
            Storage::new(store, blocking, snapshots, clock, mailbox.clone(), &metrics, hook);
        // The workers are the background jobs that hold the node's files or run the application's
        // code. A stop waits for them, so that the directory can be reopened at once.
        let workers = storage.workers().watch();
        // The executor is where the state machine runs. If that is a thread of its own, a batch of
        // responses can wake its callers through a relay task on the application's runtime.
        let executor = placement.executor(machine_type.own_thread);
        let callers = Callers::new(calls.clone(), Wakeups::new(executor.relay()));
        let setup = MachineSetup { initial: machine, hooks, options: &options, executor };
        let machine = MachineLane::new(setup, clock, &storage, &mailbox, events.clone(), &metrics);
        // The components move into the driver below, so take what the node's handles use without
        // asking the driver: the state machine, its applied index, the permits for lease reads and
        // reads with bounded staleness, and the leadership.
        let slot = machine.slot();
        let telemetry = Telemetry::new(metrics, events.clone(), status);
        let watches = telemetry.watches();
        let applied = machine.applied_log();
        let publisher = Publisher::new(clock, Arc::clone(&applied));
        let permits = publisher.permits();
        let leadership = publisher.leadership();
        let runs = Runs::new(options.stall_timeout, mailbox.clone());
        let leader_tasks = LeaderTasks::new(runs.clone());
        let components = Components {
            network,
            storage,
            machine,
            callers,
            telemetry,
            publisher,
            leader_tasks,
            share,
        };
        // A tick reports a batch as slow if it has been running for more than
        // `max_election_timeout`.
        let driver =
            Driver::new(replica, components, mailbox.clone(), clock, options.max_election_timeout);
        let (end, ended) = watch::channel(None);
        let driver = Box::pin(Box::new(driver).run(inbox));
        let task = DriverTask { driver, clock, end, workers: workers.clone() };
        let stopper = Stopper { mailbox: mailbox.clone(), ended, workers, runs, timeout };
        let sessions = Pool::new(options.session_timeout);
        placement.spawn(task, Running { status: watched.clone(), stopper: stopper.clone() });
        RunningNode {
            name,
            options,
            mailbox,
            calls,
            machine: slot,
            applied,
            permits,
            leadership,
            // Weak, so that subscriptions end with the node's tasks, even if a handle remains.
            events: Arc::downgrade(events),
            status: watched,
            watches,
            stopper,
            sessions,
            bound,
        }
    }
}
