//! Directed tests of faults that need exact control of a disk, a limit or a schedule. Each runs
//! real nodes on the simulated kernel.
//!
//! Each test has its own process, because the threads of other tests could change its schedule.

#![cfg(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"))]

mod access;
mod backups;
mod directories;
mod engines;
mod fields;
mod full_holds;
mod holds;
mod imports;
mod leases;
mod lifecycle;
mod neighbours;
mod shortages;

use std::{sync::mpsc, thread, time::Duration};

use skiff::{Builder, Node};
use skiff_sim_kernel::{Config, Machine, run};

const SECOND: Duration = Duration::from_secs(1);
const DATA_DIR: &str = "/data/node";

/// Runs a test on a new machine, with this seed.
fn simulate<T: Send + 'static>(seed: u64, test: impl FnOnce(Machine) -> T + Send + 'static) -> T {
    let (sender, result) = mpsc::channel();
    let main = move || drop(sender.send(test(Machine::new("a"))));
    assert_eq!(run(Config { seed, ..Config::default() }, main).error, None, "seed {seed}");
    result.try_recv().expect("the test has returned")
}

/// Runs a program, and cuts the power as soon as its main future has completed.
fn until_power_cut<F>(machine: Machine, main: F) -> F::Output
where
    F: Future<Output: Send> + Send + 'static,
{
    try_until_power_cut(machine, main).expect("the program has panicked or crashed")
}

/// Returns `None` if the program has ended earlier.
fn try_until_power_cut<F>(machine: Machine, main: F) -> Option<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    let (sender, result) = mpsc::channel();
    let process = machine.spawn("program", move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(async {
            let _received_below = sender.send(main.await);
            machine.cut_power();
        });
    });
    while process.is_alive() {
        thread::sleep(SECOND);
    }
    result.try_recv().ok()
}

/// A cluster of one node.
fn single() -> Builder {
    Node::builder().id("a").listen("127.0.0.1:7000").data_dir(DATA_DIR).bootstrap()
}

/// Three further machines, and the addresses of their nodes.
fn three_machines() -> ([Machine; 3], [String; 3]) {
    let machines = ["x", "y", "z"].map(Machine::new);
    (machines, machines.map(|machine| format!("{}:7000", machine.ip())))
}

/// Runs a program in the background, until its machine loses power.
fn run_on(machine: Machine, main: impl Future<Output = ()> + Send + 'static) {
    machine.spawn("server", move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(main);
    });
}
