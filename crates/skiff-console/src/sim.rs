//! `skiff sim`: deterministic simulation of clusters, with fault injection and checkers.

mod args;
mod campaign;
mod crash_points;
mod explore;
mod failure;
mod mutants;
mod progress;
mod single;

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use signal_hook::consts::{SIGINT, SIGTERM};

pub use self::{args::Sim, failure::Failure};

/// Runs the simulation that `args` select, and prints its results.
pub fn run(args: &Sim) -> Result<(), Failure> {
    // The simulator catches panics and reports them as failures, so silence the default hook.
    std::panic::set_hook(Box::new(|_| {}));
    match (&args.plan, args.seed) {
        _ if args.crash_points => crash_points::run(args),
        _ if args.mutants => mutants::run(args),
        _ if args.explore => explore::run(args),
        (Some(file), _) => single::plan(args, file),
        (None, Some(seed)) => single::seed(args, seed),
        (None, None) => campaign::run(args),
    }
}

/// Catches Ctrl-C and SIGTERM. The closure returns `true` once either has arrived.
fn interrupted() -> Result<impl Fn() -> bool + Sync, Failure> {
    let flag = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&flag))?;
    }
    #[cfg(windows)]
    signal_hook::flag::register(signal_hook::consts::SIGBREAK, Arc::clone(&flag))?;
    Ok(move || flag.load(Ordering::Relaxed))
}
