//! Runs one plan: starts the machines, performs each step at its time, and ends the run.

use std::{io, sync::Arc, time::Duration};

use fastrand::Rng;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use skiff_sim_kernel::{self as kernel, RunError, now};
use tokio::time::{sleep, timeout};
use tracing::level_filters::LevelFilter;

use crate::{
    client::{self, ClientProgram},
    ending,
    failure::{self, Check, Failure},
    faults,
    operator::Operator,
    plan::{Action, Plan, Step},
    server::{ServerProgram, manage_services},
    workload::{self, Caller},
    world::{World, block_on},
};

/// How much of a run is printed. It does not affect the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum Trace {
    /// Nothing
    None,
    /// The steps, their results, and the nodes' logs
    Steps,
    /// Also the system calls for files and connections
    Calls,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) hash: u64,
    pub(crate) simulated_ms: u128,
    pub(crate) system_calls: u64,
    pub(crate) failure: Option<Failure>,
}

/// A process may call this only once.
pub(crate) fn run(plan: Plan, trace: Trace) -> Report {
    failure::fail_on_panic(trace >= Trace::Steps);
    // The subscriber exists without a trace too, so that the nodes do the same work in both cases.
    let subscriber = tracing_subscriber::fmt().with_max_level(LevelFilter::INFO).without_time();
    subscriber.with_target(false).with_ansi(false).with_writer(|| TraceWriter).init();

    let mut config = plan.hardware.kernel_config(plan.seed);
    config.print_log = trace >= Trace::Steps;
    config.print_calls = trace >= Trace::Calls;
    let summary = kernel::run(config, || block_on(0, direct(World::create(plan))));

    let kernel_failure = summary.error.map(|error| {
        let is_hang = matches!(error, RunError::Deadlock | RunError::BusyLoop { .. });
        let check = if is_hang { Check::NoHang } else { Check::Simulator };
        Failure { check, message: error.to_string() }
    });
    Report {
        hash: summary.hash,
        simulated_ms: summary.elapsed.as_millis(),
        system_calls: summary.calls,
        failure: failure::recorded().or(kernel_failure),
    }
}

struct TraceWriter;

impl io::Write for TraceWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        note!("{}", String::from_utf8_lossy(line).trim());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

async fn direct(world: &'static World) {
    crate::trials::slow_down(world);
    for machine in world.clients.iter().chain([&world.console]) {
        client::spawn(world, machine);
    }
    let mut long_tasks = Vec::new();
    for group in world.groups.values() {
        let operator = Operator { world, group, rng: Rng::with_seed(world.plan.seed ^ group.id) };
        long_tasks.push(tokio::spawn(operator.create_first_instance()));
    }
    tokio::spawn(manage_services(world));
    tokio::spawn(crate::etcd::audit(world));

    let mut faults = Vec::new();
    let mut calls = Vec::new();
    for (number, step) in world.plan.steps.iter().enumerate() {
        let at = Duration::from_millis(step.at_ms);
        if at > now() {
            sleep(at.saturating_sub(now())).await;
        }
        let task = tokio::spawn(perform(world, number, step));
        match step.action {
            Action::Fault(..) => faults.push(task),
            Action::Procedure(_) => long_tasks.push(task),
            _ => calls.push(task),
        }
    }
    join_all(faults).await;
    for server in &world.servers {
        server.machine.cancel_disk_faults();
    }
    note!("all faults have ended");
    let consume = async {
        join_all(calls).await;
        ending::consume_during_procedures(world).await;
    };
    tokio::select! {
        biased;
        _ = join_all(long_tasks) => {}
        () = consume => {}
    }
    crate::trials::run(world).await;
    ending::check(world).await;
    // Returning would shut the runtime down, which is of no interest.
    kernel::stop();
}

async fn perform(world: &'static World, number: usize, step: &'static Step) {
    let group = &world.groups[&step.group];
    let mut rng = Rng::with_seed(step.seed);
    let description = format!("step {number}, {:?} in group {}", step.action, group.id);
    note!("{description}");
    world.calls.begin(number, &description);
    let caller = |rng: &mut Rng| Caller { world, group, rng: rng.fork() };
    match step.action {
        Action::Node(who, call) => {
            for server in world.resolve(who, group) {
                let caller = caller(&mut rng);
                let call = move |program: Arc<ServerProgram>| async move {
                    cancellable(step, workload::node::call(caller, &program, call)).await;
                };
                server.program.run(call).await;
            }
        }
        Action::Host(who, call) => {
            for server in world.resolve(who, group) {
                let caller = caller(&mut rng);
                let call = move |program: Arc<ServerProgram>| async move {
                    cancellable(step, workload::host::call(caller, &program, call)).await;
                };
                server.program.run(call).await;
            }
        }
        Action::Client(call) => {
            let client = &world.clients[rng.usize(..world.clients.len())];
            let caller = caller(&mut rng);
            let call = move |program: Arc<ClientProgram>| async move {
                cancellable(step, workload::client::call(caller, &program, call)).await;
            };
            client.program.run(call).await;
        }
        Action::Etcd(call) => {
            let client = &world.clients[rng.usize(..world.clients.len())];
            let call = move |program| cancellable(step, crate::etcd::call(program, rng, call));
            client.program.run(call).await;
        }
        Action::Fault(who, fault) => {
            let servers = world.resolve(who, group).iter();
            join_all(servers.map(|it| faults::inject(world, it, group.id, fault, rng.fork())))
                .await;
        }
        Action::Procedure(procedure) => Operator { world, group, rng }.follow(procedure).await,
    }
    world.calls.end(number);
}

/// Boxes the call, whose future is too large for a thread's stack in an unoptimised build.
async fn cancellable(step: &Step, call: impl Future<Output = ()>) {
    let call = Box::pin(call);
    match step.cancel_after_us {
        Some(micros) => drop(timeout(Duration::from_micros(micros), call).await),
        None => call.await,
    }
}
