//! The event loop of a run.
//!
//! # The problem
//!
//! A consensus bug may need a rare order of messages, disk writes and crashes. Real threads,
//! sockets and clocks seldom produce that order, and cannot reproduce it for debugging.
//!
//! # The design
//!
//! Every node runs the real replica and log. The replica performs no I/O: it takes *inputs*, and
//! emits *jobs* such as a write or a message. The world executes such a job by scheduling an event
//! on one queue. It is single-threaded, time jumps from one event to the next, and all randomness
//! comes from the plan's seed, so a plan always produces the same run.
//!
//! ```text
//! queue --event--> driver --input--> replica --job--> network, disk, state machine
//!   ^                                                        |
//!   +------------ the arrival or completion, after a delay --+
//! ```
//!
//! The checkers watch each of these steps, and the first violation ends the run. Otherwise a run
//! has three parts:
//!
//! 1. In the *fault phase*, `faults` injects the plan's actions and `clients` sends its requests.
//! 2. At `Event::Heal` the faults end, and `liveness` requires the cluster to make progress.
//! 3. The final checks compare the nodes' states, and test the clients' history for
//!    linearizability. Most seeds also run a check in the [`lab`], on replicas of its own.
//!
//! A module imports only those to its right:
//!
//! `liveness`, `faults`, `clients`, `driver`, `cluster`, `node`, `context`, `network`, `queue`
//!
//! # An example
//!
//! A follower loses power while it stores an entry:
//!
//! 1. A `Message` event delivers an Append, and the replica emits `Job::Write`. The node queues the
//!    job, and schedules `LogJobDone` after the disk's latency.
//! 2. An `Action` event cuts the power first. A random part of the write reaches the disk, the
//!    node's *incarnation* (the count of its ended processes) grows, and `Start` is scheduled.
//! 3. `LogJobDone` is dropped, because it belongs to the previous incarnation.
//! 4. `Start` recovers the log, and the checkers compare the result with what was durable.

mod clients;
mod clock;
pub(crate) mod cluster;
pub(crate) mod context;
mod driver;
mod faults;
mod liveness;
mod network;
pub(crate) mod node;
mod queue;
mod trace;

use std::panic::{AssertUnwindSafe, catch_unwind};

use self::{
    clients::Clients,
    cluster::Cluster,
    context::{Context, Step},
    driver::{Callers, Driver},
    faults::Faults,
    liveness::Liveness,
    node::Tripwire,
    queue::{ClientEvent, Event, Item},
};
pub(crate) use self::{liveness::REPLACE_TIMEOUT, trace::Tracer};
use crate::{
    erased::AnyWorkload,
    failure::panic_message,
    lab,
    plan::{Feature, MS, SimPlan},
    power_cut::{CrashRanges, DiskAtCut, PowerCut},
    report::Report,
    totals::Totals,
    workload::Workload,
};

impl SimPlan {
    /// Runs the plan on a workload.
    pub fn run<W: Workload>(&self, workload: &W) -> Report {
        World::new(self, workload, None).run().0
    }

    /// Runs the plan on a workload and passes each trace line to `tracer`.
    pub fn run_with_trace(&self, workload: &impl Workload, tracer: &mut dyn FnMut(&str)) -> Report {
        World::new(self, workload, Some(tracer)).run().0
    }
}

pub(crate) struct World<'w> {
    cluster: Cluster<'w>,
    clients: Clients,
    faults: Faults,
    /// Present after the fault phase.
    liveness: Option<Liveness>,
    events: u64,
}

impl<'w> World<'w> {
    pub(crate) fn new<'t: 'w>(
        plan: &'w SimPlan,
        workload: &'w dyn AnyWorkload,
        tracer: Option<Tracer<'t>>,
    ) -> Self {
        let cluster = Cluster::new(Context::new(plan, workload, tracer.map(|it| it as Tracer<'w>)));
        let clients = Clients::new(plan);
        let faults = Faults::default();
        Self { cluster, clients, faults, liveness: None, events: 0 }
    }

    /// Runs the plan to its end or to the first failure. The totals have only their
    /// [coverage](Totals::coverage) filled in.
    pub(crate) fn run(&mut self) -> (Report, Totals) {
        // A panic is a failure. Only counters are read afterwards, so unwinding is safe.
        let result = catch_unwind(AssertUnwindSafe(|| self.run_events()));
        let cx = &self.cluster.cx;
        let result = cx.check("no_panic", result.map_err(|panic| panic_message(panic.as_ref())));
        let failure = result.and_then(|result| result).err();
        let mut reached = cx.reached;
        let mut coverage = cx.coverage.clone();
        let messages = cx.network.counters();
        reached.messages_lost = messages.lost;
        reached.messages_doubled = messages.duplicated;
        reached.messages_overtaken = messages.reordered;
        coverage.bulk_requests = messages.bulk;
        coverage.relaxed_seeds = u64::from(cx.checkers.is_relaxed);
        coverage.strict_seeds = 1 - coverage.relaxed_seeds;
        coverage.timers_fired = cx.checkers.timers.fired;
        let events = self.events;
        let simulated = cx.now();
        let hash = cx.hash.value();
        (Report { failure, events, simulated, hash, reached }, coverage)
    }

    /// Runs with an optional power cut, and finds each node's crash points from `since` on.
    pub(crate) fn run_crash_point(
        mut self,
        since: u64,
        cut: Option<&PowerCut>,
    ) -> (Report, Vec<CrashRanges>, Option<DiskAtCut>) {
        for (number, node) in self.cluster.nodes.iter_mut().enumerate() {
            node.tripwire = Some(Tripwire::new(number, since, cut));
        }
        let (report, _) = self.run();
        let tripwires = self.cluster.nodes.into_iter().filter_map(|node| node.tripwire);
        let (ranges, at_cut): (_, Vec<_>) = tripwires.map(Tripwire::into_result).unzip();
        (report, ranges, at_cut.into_iter().flatten().next())
    }

    /// Handles events until the liveness check ends the run, and then runs the final checks.
    fn run_events(&mut self) -> Step {
        self.schedule_plan();
        while let Some(item) = self.cluster.cx.queue.pop() {
            let cx = &mut self.cluster.cx;
            self.events += 1;
            cx.checkers.event(cx.now(), cx.queue.len())?;
            // The hash summarises the run, so that two runs of a plan can be checked for
            // determinism.
            cx.hash.number(item.at);
            cx.hash.number(item.node as u64);
            let is_over = self.handle(item)?;
            self.clients.collect(&mut self.cluster)?;
            let Some(liveness) = &mut self.liveness else { continue };
            liveness.allow_for_rejoins(&mut self.cluster.cx);
            if is_over {
                self.clients.finish(&mut self.cluster)?;
                liveness.finish(&self.cluster, &self.clients)?;
                if let Some(healthy) = liveness.recovered_nodes() {
                    lab::check(&self.cluster, healthy)?;
                }
                return self.clients.check_history(&self.cluster.cx);
            }
        }
        self.cluster.cx.check("liveness", Err("no events remain, but the run has not finished"))
    }

    /// Schedules the start of each node, and everything to which the plan gives a time. An event
    /// that concerns no particular node is scheduled for node 0.
    fn schedule_plan(&mut self) {
        let Context { plan, queue, random, .. } = &mut self.cluster.cx;
        for node in 0..plan.node_count() {
            queue.at(random.process.u64(0..500 * MS), node, Event::Start);
        }
        for (number, call) in plan.calls.iter().enumerate() {
            queue.at(call.at, 0, ClientEvent::Call(number));
        }
        for (client, session) in plan.sessions.iter().enumerate() {
            queue.at(session.at, 0, ClientEvent::Session(client));
        }
        for (number, (at, _)) in plan.actions.iter().enumerate() {
            queue.at(*at, 0, Event::Action(number));
        }
        if plan.has(Feature::Sleep) {
            queue.at(0, 0, Event::Keepalive);
        }
        queue.at(plan.nanos, 0, Event::Heal);
    }

    /// Passes an event to its component. Returns whether the run is over.
    fn handle(&mut self, Item { node, incarnation, event, .. }: Item) -> Step<bool> {
        let Self { cluster, clients, faults, liveness, .. } = self;
        let has_ended = incarnation != cluster.cx.queue.incarnation(node);
        match event {
            // A crash leaves the events of its process in the queue. They must not reach the next
            // process.
            Event::Process(_) | Event::Turn | Event::RecordSynced if has_ended => {}
            Event::Process(event) => Driver::new(cluster, clients, node).deliver(event)?,
            Event::Turn => Driver::new(cluster, clients, node).turn()?,
            Event::Resume => Driver::new(cluster, clients, node).resume()?,
            Event::RecordSynced => cluster.nodes[node].record_synced(&mut cluster.cx),
            Event::Client(event) => clients.handle(cluster, node, event)?,
            Event::Start => faults.start(cluster, clients, node)?,
            Event::Action(number) => faults.begin(cluster, clients, number)?,
            Event::ActionEnds(number) => Faults::end(cluster, node, number),
            Event::Keepalive => {
                let Cluster { cx, nodes, .. } = cluster;
                cx.network.keepalive(&mut cx.queue, |node| nodes[node].is_responsive());
            }
            Event::Heal => *liveness = Some(Liveness::begin(cluster, clients)?),
            Event::Probe => {
                return liveness.as_mut().map_or(Ok(false), |it| it.probe(cluster, clients));
            }
        }
        Ok(false)
    }
}
